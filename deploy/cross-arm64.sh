#!/usr/bin/env bash
# Runs cargo on an x86-64 machine so that it builds for ARM, and runs what it has built under qemu-user.
#
#   cross-arm64.sh build --release ...    the programs appear in $CARGO_TARGET_DIR/arm64/aarch64-unknown-linux-gnu
#
# It takes the installed Rust if that has the standard library for ARM. Otherwise it installs conda-forge's Rust, which may be
# older than ours.
set -euo pipefail
cd "$(dirname "$0")/.."
target=aarch64-unknown-linux-gnu
base=${CARGO_TARGET_DIR:?run this through make}/arm64

if [ ! -d "$(rustc --print target-libdir --target $target)" ]; then
  if [ ! -d "$base/rust/lib/rustlib/$target" ]; then
    command -v micromamba >/dev/null || { echo "Rust's library for ARM is lacking. Run: rustup target add $target" >&2; exit 1; }
    micromamba create --quiet --yes --prefix "$base/rust" --override-channels --channel conda-forge --no-deps \
      rust{,-std-$target,-std-x86_64-unknown-linux-gnu}=1.94 >&2
  fi
  PATH=$base/rust/bin:$PATH
fi

ROCKSDB_LIB_DIR=$(metaserver/rocksdb.sh "$base/rocksdb" aarch64)
[ -n "$ROCKSDB_LIB_DIR" ] || { echo "RocksDB was not compiled for ARM" >&2; exit 1; }
export ROCKSDB_LIB_DIR ROCKSDB_STATIC=1 CARGO_TARGET_DIR=$base CARGO_BUILD_TARGET=$target QEMU_LD_PREFIX=/usr/aarch64-linux-gnu
export CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_LINKER=aarch64-linux-gnu-gcc CARGO_TARGET_AARCH64_UNKNOWN_LINUX_GNU_RUNNER=qemu-aarch64
# deploy/link-static.sh reads this.
export CROSS_COMPILE=aarch64-linux-gnu-
exec cargo "$1" --ignore-rust-version "${@:2}"
