#!/bin/bash
# Unpacks Debian's Prometheus and promtool into the given directory. Installing them would start a service.
set -euo pipefail
mkdir -p "$1"
cd "$1"
for program in prometheus promtool; do
  # Older releases have both programs in the first package.
  if [ ! -x "usr/bin/$program" ]; then
    apt-get -qq download "$program"
    dpkg-deb --extract "$program"_*.deb .
    rm "$program"_*.deb
  fi
done
