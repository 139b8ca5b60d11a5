#!/usr/bin/env bash
# Runs tests of Rust for the Makefile: by cargo-nextest if it is installed, and else by `cargo test`.
#
#   rust_tests.sh build|usual|long CARGO_FLAGS...
#
# `long` runs the tests of tests/long-rust.txt, and `usual` the others. TEST selects tests of either kind by a part of their name.
# CRATE adds the flags for one crate, by its name or its folder. With REPORT, nextest's JUnit report is moved there.
set -euo pipefail
kind=$1
shift
flags=("$@")

if [ -n "${CRATE:-}" ]; then
  name=${CRATE#bixi-}
  case ${name%/} in bixi | src) name=. ;; esac
  for folder in "$name" "lib/$name" "admin/${name#admin-}" "tests/$name" ""; do
    [ -n "$folder" ] || { echo "unit: there is no crate $CRATE; the members of Cargo.toml are their folders" >&2; exit 2; }
    [ ! -f "$folder/Cargo.toml" ] || break
  done
  package=$(sed -n 's/^name = "\(.*\)"/\1/p' "$folder/Cargo.toml" | head -n 1)
  flags+=(--package "$package")
  if [ -f "$folder/src/lib.rs" ]; then flags+=(--lib); else flags+=(--bin "$package"); fi
  if compgen -G "$folder/tests/*.rs" >/dev/null; then flags+=(--test '*'); fi
fi

mapfile -t long < <(awk '/^bixi/ { print $2 }' tests/long-rust.txt)
profile=default
case $kind in
  build) exec cargo test --no-run "${flags[@]}" ;;
  usual) filter=() && for name in "${long[@]}"; do filter+=(--skip "$name"); done ;;
  long) filter=("${long[@]}") profile=long ;;
esac
[ -z "${TEST:-}" ] || filter=("$TEST") profile=long

# `tidy` refuses `#[ignore]`; a test that is ignored in another way runs all the same.
if ! cargo nextest --version >/dev/null 2>&1; then
  exec cargo test "${flags[@]}" --no-fail-fast -- --include-ignored "${filter[@]}"
fi
store=$(mktemp -d)
trap 'rm -rf -- "$store"' EXIT
printf '[store]\ndir = "%s"\n[profile.default.junit]\npath = "report.xml"\n' "$store" >"$store/config.toml"
cargo nextest run "${flags[@]}" --profile "$profile" --tool-config-file "bixi:$store/config.toml" \
  --status-level slow --run-ignored all -- "${filter[@]}"
[ -z "${REPORT:-}" ] || install -D -m 644 "$store/$profile/report.xml" "$REPORT"
