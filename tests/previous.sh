#!/usr/bin/env bash
# Builds the released programs (tests/previous-revision, newest first), which the upgrade tests run beside the present one. Once for
# each revision; what the present build has compiled of others' packages is used again, which takes the same flags for them. Most of
# the program's own crates are not optimised: its tests ask what it does, not how fast.
#
# With `--optimised` it builds only the newest, as it was released, and prints its folder, for the benchmarks.
set -euo pipefail
cd "$(dirname "$0")/.."
target=${CARGO_TARGET_DIR:-$HOME/.cache/bixi-target}

flags=(--config 'profile.release.debug-assertions=false')
mapfile -t revisions <tests/previous-revision
if [ "${1:-}" = --optimised ]; then
  revisions=("${revisions[0]}")
  folder=$target/previous-optimised
else
  folder=$target/previous
  flags+=(--config 'profile.release.codegen-units=1')
  if [ -f .cargo/machine.toml ]; then flags+=(--config "$PWD/.cargo/machine.toml"); fi
  for crate in bixi bixi-client bixi-metaserver bixi-chunkserver bixi-s3-gateway bixi-block-gateway; do
    flags+=(--config "profile.release.package.$crate.opt-level=0")
  done
fi

build() {
  local revision=$1 home=$2
  rm -rf "$home"
  mkdir -p "$home/tree" "$home/build/release"
  git archive "$revision" | tar -x -C "$home/tree"
  # A program that is measured links RocksDB as its release compiled it.
  if [ "$folder" = "$target/previous-optimised" ]; then "$home/tree/metaserver/rocksdb.sh" "$target/rocksdb" >&2; fi
  if [ -d "$target/release/build" ]; then cp -a "$target/release/build" "$home/build/release/"; fi
  (cd "$home/tree" && find . -name '*.rs' -exec touch {} + && CARGO_TARGET_DIR="$home/build" cargo build "${flags[@]}" --release --locked --package bixi)
  mv "$home/build/release/bixi" "$home/bixi"
  rm -rf "$home/build" "$home/tree"
}

for revision in "${revisions[@]}"; do
  home=$folder/${revision:0:7}
  if [ ! -x "$home/bixi" ]; then
    if ! git cat-file -e "$revision^{commit}" 2>/dev/null; then
      echo "the history here does not reach back to $revision: nothing is run beside it" >&2
      continue
    fi
    build "$revision" "$home"
  fi
  if [ "${1:-}" = --optimised ]; then echo "$home"; fi
done
