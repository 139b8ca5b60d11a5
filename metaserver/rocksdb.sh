#!/usr/bin/env bash
# Compiles RocksDB, out of the sources that the crate librocksdb-sys brings, into a static library for the crate to link, in a
# fraction of the time of the crate's own build. Most of that goes into the same headers and templates for each of some 350 sources,
# so many sources are compiled as one. rocksdb-sources.txt names those that Bixi does not link or never runs.
#
#   rocksdb.sh DIR      makes DIR/VERSION/librocksdb.a, if it is not there, and tells cargo of it in .cargo/machine.toml
#   rocksdb.sh DIR MACHINE    the same for another processor, such as aarch64. It prints the library's folder, and tells cargo nothing
#
# Without that file cargo compiles RocksDB by itself, which takes longer and gives the same program. The file is written first, so
# that cargo can compile what needs no RocksDB at the same time (see the Makefile).
set -euo pipefail
cd "$(dirname "$0")/.."
cross=${2:+$2-linux-gnu}

version_of() { grep -A1 "^name = \"$1\"" Cargo.lock | sed -n 's/^version = "\(.*\)"/\1/p'; }
source_of() { # PACKAGE: where cargo has unpacked it
  find "${CARGO_HOME:-$HOME/.cargo}/registry/src" -mindepth 2 -maxdepth 2 -type d -name "$1-$(version_of "$1")" 2>/dev/null | head -n 1
}

use() { # DIR: written only when it differs, for cargo runs a build script again whose variables have changed
  local text
  if [ -n "$cross" ]; then echo "$1" && return; fi
  text=$(printf '# Written by metaserver/rocksdb.sh. If the library is gone: make build, or remove this file.\n[env]\nROCKSDB_LIB_DIR = "%s"\nROCKSDB_STATIC = "1"\n' "$1")
  if [ "$text" != "$(cat .cargo/machine.toml 2>/dev/null)" ]; then printf '%s\n' "$text" >.cargo/machine.toml; fi
}

# As the crate's build script has them. With a section for each function, the linker drops those that call unused sources.
flags=(-std=c++20 -O2 -fPIC -ffunction-sections -fdata-sections -w -include cstdint -DNDEBUG=1 -DLZ4=1 -DHAVE_ALIGNED_NEW -DHAVE_UINT128_EXTENSION
  -DOS_LINUX -DROCKSDB_PLATFORM_POSIX -DROCKSDB_LIB_IO_POSIX -DROCKSDB_SCHED_GETCPU_PRESENT -DROCKSDB_AUXV_GETAUXVAL_PRESENT
  -DROCKSDB_FALLOCATE_PRESENT -DROCKSDB_RANGESYNC_PRESENT)
case ${2:-$(uname -m)} in
  x86_64) flags+=(-msse4.2 -mpclmul) ;;
  aarch64) flags+=(-march=armv8-a+crc+crypto) ;;
esac

mkdir -p "$1"
rules=$(grep -E '^(optimised|plain|unused) ' metaserver/rocksdb-sources.txt)
# Other flags or rules make another library.
out=$(cd "$1" && pwd)/$(version_of librocksdb-sys)-$(echo "${flags[@]}" "$rules" | sha256sum | head -c 8)
if [ -f "$out/librocksdb.a" ]; then
  use "$out"
  exit
fi

compiler=$(command -v clang++ || command -v g++) || { echo "rocksdb: no C++ compiler; cargo will say more" >&2; exit 0; }
if [ -n "$cross" ]; then
  if [[ $compiler == *clang++ ]]; then flags+=("--target=$cross"); else compiler=$cross-g++; fi
fi
cargo fetch --quiet --locked
rocksdb=$(source_of librocksdb-sys) lz4=$(source_of lz4-sys)
if [ ! -f "$rocksdb/rocksdb_lib_sources.txt" ] || [ ! -d "$lz4/liblz4/lib" ]; then
  echo "rocksdb: cargo keeps its sources elsewhere, so it compiles RocksDB by itself, which takes several times as long" >&2
  exit 0
fi

flags+=("-I$rocksdb/rocksdb/include" "-I$rocksdb/rocksdb" "-I$rocksdb" "-I$lz4/liblz4/lib")

# A compiler takes up to 1.5 GB for one of these units, so a machine of little memory runs fewer at a time.
jobs=$(nproc) by_memory=$(awk '/^MemAvailable/ { print int($2 / 1600000) }' /proc/meminfo)
if [ "$by_memory" -lt "$jobs" ]; then jobs=$((by_memory > 0 ? by_memory : 1)); fi
units=$((jobs > 2 ? 2 * jobs : 2))

echo "rocksdb: compiling it once, $jobs at a time" >&2
work=$(mktemp -d "$1/work.XXXXXX")
trap 'rm -rf -- "$work"; [ -f "$out/librocksdb.a" ] || [ -n "$cross" ] || rm -f .cargo/machine.toml' EXIT
use "$out"
kind_of() { # SOURCE
  local kind pattern
  while read -r kind pattern; do
    if [[ $1 == $pattern ]]; then echo "$kind" && return; fi
  done <<<"$rules"
  echo optimised
}
for source in $(cat "$rocksdb/rocksdb_lib_sources.txt"); do
  echo "#include \"$rocksdb/rocksdb/$source\"" >>"$work/$(kind_of "$source")"
done
echo "#include \"$rocksdb/build_version.cc\"" >>"$work/plain"
(
  cd "$work"
  split --number="l/$units" --numeric-suffixes --suffix-length=3 --additional-suffix=.cc optimised optimised
  mv plain plain.cc
  printf '%s\n' optimised*.cc '-O0 plain.cc' | xargs -L 1 -P "$jobs" "$compiler" "${flags[@]}" -c
  # Of an inline function that several units have, the first copy is kept. That must be an optimised one.
  "${cross:+$cross-}ld" --relocatable --output=rocksdb.o optimised*.o plain.o
  "${cross:+$cross-}ar" crs librocksdb.a rocksdb.o
)
mkdir -p "$out"
mv "$work/librocksdb.a" "$out/"
