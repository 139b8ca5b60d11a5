#!/usr/bin/env bash
# Packs a built program with its units, manual and completions, and prints the package's path.
#
#   package.sh deb PROGRAM DIR        DIR/bixi_VERSION_ARCHITECTURE.deb; DEBFULLNAME and DEBEMAIL name its maintainer
#   package.sh tarball PROGRAM DIR    DIR/bixi-VERSION-linux-MACHINE.tar.gz, laid out like /usr/local
set -euo pipefail
umask 022

if [ $# != 3 ] || [[ $1 != deb && $1 != tarball ]] || [ ! -x "$2" ]; then
  echo "usage: package.sh deb|tarball PROGRAM DIR" >&2
  exit 2
fi
deploy=$(dirname "$(realpath "$0")")
program=$(realpath "$2")
out=$(realpath -m "$3")
machine=$(uname -m)
cross=
run=("$program")
# Byte 18 of an ELF file names its processor. A program for ARM writes its manual and its completions under qemu-user.
if [ "$machine" != aarch64 ] && [ "$(od -An -j18 -N1 -tx1 "$program")" = " b7" ]; then
  machine=aarch64
  cross=aarch64-linux-gnu
  run=(qemu-aarch64 -L "/usr/$cross" "$program")
fi
version=$("${run[@]}" --version | cut -d' ' -f2)
work=$(mktemp -d)
trap 'rm -rf -- "$work"' EXIT
mkdir -p "$out"

stage() { # PREFIX: what both packages hold
  install -D --strip --strip-program="${cross:+$cross-}strip" "$program" "$1/bin/bixi"
  install -D "$deploy/encrypt-disk" "$1/sbin/bixi-encrypt-disk"
  install -D -m 644 -t "$1/lib/systemd/system" "$deploy"/*.service
  install -D -m 644 "$deploy/bixi.sysusers" "$1/lib/sysusers.d/bixi.conf"
  "${run[@]}" manual "$1/share/man/man1"
  gzip -9n "$1"/share/man/man1/*
  mkdir -p "$1"/share/{bash-completion/completions,zsh/vendor-completions,fish/vendor_completions.d,doc/bixi}
  "${run[@]}" completions bash >"$1/share/bash-completion/completions/bixi"
  "${run[@]}" completions zsh >"$1/share/zsh/vendor-completions/_bixi"
  "${run[@]}" completions fish >"$1/share/fish/vendor_completions.d/bixi.fish"
  cp -r --no-preserve=mode "$deploy"/../{README.md,CHANGELOG.md,docs} "$deploy" "$1/share/doc/bixi/"
  install -m 644 "$deploy/../LICENSE" "$1/share/doc/bixi/copyright"
}

libraries() { # PROGRAM ARCHITECTURE: the packages that it links to, each followed by a comma
  mkdir "$work/debian"
  touch "$work/debian/control"
  # The cross compiler's copies of the libraries name themselves as the package, or name no version.
  [ -z "$cross" ] || echo "libstdc++ 6 libstdc++6 (>= $("$cross-g++" -dumpversion))" >"$work/debian/shlibs.local"
  (cd "$work" && DEB_HOST_ARCH=$2 dpkg-shlibdeps ${cross:+"-l/usr/$cross/lib"} -O "$1") |
    sed -n -e "s/:$2\\b//g" -e "s/-$2-cross\\b//g" -e 's/^shlibs:Depends=\(..*\)/\1, /p'
}

deb() {
  local root=$work/root architecture depends control
  architecture=$(dpkg --print-architecture)
  [ -z "$cross" ] || architecture=arm64
  stage "$root/usr"
  install -D "$deploy/mount.bixi" "$root/usr/sbin/mount.bixi"
  install -D "$deploy/umount.fuse.bixi" "$root/usr/sbin/umount.fuse.bixi"
  ln -s mount.bixi "$root/usr/sbin/mount.fuse.bixi"
  install -D -m 644 "$deploy/bixi.default" "$root/etc/default/bixi"
  install -D -t "$root/DEBIAN" "$deploy"/debian/{postinst,prerm,postrm}
  echo /etc/default/bixi >"$root/DEBIAN/conffiles"
  (cd "$root" && find usr -type f -print0 | sort -z | xargs -0 md5sum >DEBIAN/md5sums)
  depends=$(libraries "$root/usr/bin/bixi" "$architecture")
  control=$(<"$deploy/debian/control")
  control=${control/@VERSION@/$version}
  control=${control/@ARCHITECTURE@/$architecture}
  control=${control/@MAINTAINER@/"${DEBFULLNAME:-Local build} <${DEBEMAIL:-root@localhost}>"}
  control=${control/@SIZE@/$(du -sk "$root" | cut -f1)}
  echo "${control/@LIBRARIES@/$depends}" >"$root/DEBIAN/control"
  dpkg-deb --root-owner-group -Zgzip -z3 --build "$root" "$out/bixi_${version}_$architecture.deb" >/dev/null
  echo "$out/bixi_${version}_$architecture.deb"
}

tarball() {
  local name=bixi-$version-linux-$machine
  stage "$work/$name"
  mv "$work/$name"/share/zsh/{vendor-completions,site-functions}
  install -D "$deploy/mount.bixi" "$work/$name/sbin/mount.bixi"
  install -D "$deploy/umount.fuse.bixi" "$work/$name/sbin/umount.fuse.bixi"
  ln -s share/doc/bixi/docs/start/install.md "$work/$name/INSTALL.md"
  tar -C "$work" --sort=name --owner=0 --group=0 -czf "$out/$name.tar.gz" "$name"
  echo "$out/$name.tar.gz"
}

"$1"
