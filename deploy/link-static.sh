#!/usr/bin/env bash
# The linker for `make tarball`. Some crates ask for shared libraries by name (RocksDB for libstdc++), which
# `+crt-static` alone does not override.
exec "${CROSS_COMPILE:+${CROSS_COMPILE}g}cc" "${@/#-Wl,-Bdynamic/-Wl,-Bstatic}" -Wl,--start-group -lstdc++ -lm -lgcc_eh -lgcc -lc -Wl,--end-group
