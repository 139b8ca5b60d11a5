#!/usr/bin/env bash
# Builds `bixi-sim-mixed` in $CARGO_TARGET_DIR/mixed: the present crates and those of the newest release above one
# `platform` and one `types`, to whose current names renames.sed adapts the older sources.
set -euo pipefail
cd "$(dirname "$0")/../.."
here=$PWD
revision=$(head -n 1 tests/previous-revision)
home=${CARGO_TARGET_DIR:-$HOME/.cache/bixi-target}/mixed
if ! git cat-file -e "$revision^{commit}" 2>/dev/null; then
  echo "the history here does not reach back to $revision" >&2
  exit 1
fi
rm -rf "$home/unpacked"
mkdir -p "$home/unpacked"
git archive "$revision" | tar -x -C "$home/unpacked"
find "$home/unpacked" -name '*.rs' -exec sed -i -E -f tests/mixed/renames.sed {} +
# Two packages of one name must differ by their version.
sed -i -e 's/^version = "[0-9.]*"$/version = "0.0.1"/' \
  -e "s|^platform = { path = \"lib/platform\"|platform = { path = \"$here/lib/platform\"|" \
  -e "s|^types = { path = \"lib/types\"|types = { path = \"$here/lib/types\"|" "$home/unpacked/Cargo.toml"
# Files that have not changed keep their times, so a new rename builds only the crates that it touches.
rsync --recursive --links --checksum --delete "$home/unpacked/" "$home/before"
sed -e "s|\.\./\.\./|$here/|" -e "s|^path = \"src/|path = \"$here/tests/mixed/src/|" tests/mixed/Cargo.toml >"$home/Cargo.toml"
[ -f "$home/Cargo.lock" ] || cp Cargo.lock "$home/Cargo.lock"
cargo build --release --keep-going --manifest-path "$home/Cargo.toml" --target-dir "$home/target"
