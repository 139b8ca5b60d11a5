"""`cargo install`, on a system that has no checkout. It compiles everything, so it is a part of `make test-long` by itself."""

import re
import subprocess

import pytest

from fresh_root import CHECKOUT, ENVIRONMENT, fresh_root, shell
from test_install import MAIN_JOB, isolated


@pytest.mark.long
@pytest.mark.alone
@pytest.mark.timeout(3600)
def test_cargo_installs_from_a_clone(tmp_path):
    """The root gets the packages that docs/start/install.md names, and this machine's Rust and downloaded crates.

    RocksDB and most crates are not optimised here: that needs no other package, and would take most of the time."""
    manual = (CHECKOUT / "docs/start/install.md").read_text()
    needed = re.search(r"apt install (.*libclang-dev.*)", manual)[1]
    root = fresh_root(tmp_path, "bookworm", needed.replace(" ", ","))
    subprocess.run(["git", "clone", "--quiet", "--no-checkout", CHECKOUT, root / "clone"], check=True)
    # The files as they are now, also those that are not committed.
    names = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=CHECKOUT)
    copy = ["rsync", "--archive", "--from0", "--files-from=-", "--ignore-missing-args", CHECKOUT, root / "clone"]
    subprocess.run(copy, input=names, check=True)
    sources = subprocess.check_output(["cargo", "vendor", "--locked", "--respect-source-config", root / "vendor"], cwd=CHECKOUT)
    (root / "cargo").mkdir()
    (root / "cargo/config.toml").write_bytes(sources.replace(bytes(root), b""))
    toolchain = subprocess.check_output(["rustc", "--print", "sysroot"], text=True).strip()
    subprocess.run(["cp", "-a", f"{toolchain}/bin", f"{toolchain}/lib", root / "usr/local"], check=True)
    install = re.search(r"cargo install .*", manual)[0].replace("/path/to", "") + " --root /usr/local; rm -r /clone /cargo /vendor"
    settings = {"CARGO_HOME": "/cargo", "CARGO_PROFILE_DIST_OPT_LEVEL": "0", "CARGO_PROFILE_DIST_LTO": "off"}
    shell(isolated(root), install + MAIN_JOB, ENVIRONMENT | settings)
