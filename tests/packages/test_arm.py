"""The program for ARM, which `make arm-programs` builds, under qemu-user with small and with large pages."""

import json
import os
import pathlib
import platform
import re
import subprocess
import sys
import tarfile

import pytest

from harness import program, target_dir, wait_for
from machines import Machine, Objects, joined

REPOSITORY = pathlib.Path(__file__).parents[2]
PROGRAM = target_dir() / "arm64/aarch64-unknown-linux-gnu/release/bixi"
STATIC = PROGRAM.with_name("bixi-static")
LARGE_PAGE = 65_536

pytestmark = [pytest.mark.long, pytest.mark.timeout(1800), pytest.mark.skipif(platform.machine() != "x86_64", reason="needs x86-64")]
with_both_pages = pytest.mark.parametrize("page", [4096, LARGE_PAGE])


def run(*argv, **environment) -> str:
    environment = os.environ | {"CARGO_TARGET_DIR": str(target_dir())} | environment
    done = subprocess.run(argv, cwd=REPOSITORY, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout[-4000:] + done.stderr[-4000:]
    return done.stdout


def emulated(folder: pathlib.Path, page: int, binary: pathlib.Path = STATIC) -> str:
    """The path of a script that stands for the program."""
    (script := folder / "emulated").write_text(f'#!/bin/sh\nexec qemu-aarch64 -L /usr/aarch64-linux-gnu -p {page} "{binary}" "$@"\n')
    script.chmod(0o755)
    return str(script)


@with_both_pages
def test_the_unit_tests_pass_with_the_vector_kernels(page):
    crates = [f"--package=bixi-{name}" for name in ("erasure", "crypto", "types", "proto")]
    output = run("deploy/cross-arm64.sh", "test", "--release", "--lib", *crates, QEMU_PAGESIZE=str(page))
    assert len(re.findall(r"test result: ok\. [1-9]", output)) == len(crates)
    assert "the_machine_has_a_kernel_and_it_is_named ... ok" in output


@with_both_pages
def test_the_released_stores_open(tmp_path, page):
    """Only the server is emulated, because the emulator would translate the program anew for each of the many commands."""
    (script := tmp_path / "program").write_text(f'#!/bin/sh\n[ "$1" != server ] || exec "{emulated(tmp_path, page)}" "$@"\nexec "{program()}" "$@"\n')
    script.chmod(0o755)
    released = "every_landed_version and (v8. or v12. or v23- or v37-)"
    corpus = ("-c", "tests/pytest.ini", "--basetemp", tmp_path / "stores", "-k", released, "tests/e2e/test_corpus.py")
    assert "4 passed" in run(sys.executable, "-m", "pytest", *corpus, BIXI_TEST_PROGRAM=str(script))


class ArmMachine(Machine):
    def __init__(self, *arguments):
        super().__init__(*arguments)
        self.program = emulated(self.folder, LARGE_PAGE)

    def argv(self) -> list:
        return [self.program, *super().argv()[1:]]


def compared_index(machine: Machine) -> int:
    """The last entry of the log at which the machine has compared its state hash with both others."""
    return int(re.search(r"compared at log index (\d+)", json.dumps(machine.ask("task", "list")))[1])


def test_an_arm_node_serves_beside_two_x86_nodes_and_has_the_same_state(tmp_path):
    kinds = {"a": Machine, "b": Machine, "arm": ArmMachine}
    with joined([kind(tmp_path, name, 2, ("--state-hash-seconds", "15")) for name, kind in kinds.items()], "ec:4+2") as machines:
        a, b, arm = machines
        b.key_file = arm.key_file = a.credentials_path
        buckets = [Objects(machine, f"by-{machine.name}").put("plain").put("secret", ServerSideEncryption="AES256") for machine in (a, arm)]
        run(arm.program, "bucket", "create", "tree", "--kind", "tree", BIXI_ADMIN_ADDR=a.admin, BIXI_CREDENTIALS=str(a.credentials_path))
        buckets.append(Objects(arm, "tree").put("deep/照片"))

        def has_compared(before: list) -> bool:
            a.client().create_bucket(Bucket=f"tick-{os.urandom(4).hex()}")
            return min(map(compared_index, machines)) > max(before)

        # The first hash may have been taken before the writes.
        for _ in range(2):
            before = list(map(compared_index, machines))
            wait_for("all have compared their states", lambda before=before: has_compared(before), pause=2)
        for machine in machines:
            assert not re.search("different state|differs from the others|panicked", machine.log.read_text())

        # Each processor decodes the parity that the other has computed.
        b.kill()
        for bucket in buckets:
            bucket.check(a)
            bucket.check(arm)


def test_the_packages_name_their_processor_and_hold_a_program_that_runs(tmp_path):
    deb = run("deploy/package.sh", "deb", PROGRAM, tmp_path).strip()
    assert deb.endswith("_arm64.deb") and run("dpkg-deb", "--field", deb, "Architecture") == "arm64\n"
    depends = run("dpkg-deb", "--field", deb, "Depends")
    assert "libc6 (>= " in depends and "libstdc++6 (>= " in depends and "cross" not in depends
    run("dpkg-deb", "--extract", deb, tmp_path / "deb")
    with tarfile.open(run("deploy/package.sh", "tarball", STATIC, tmp_path).strip()) as tarball:
        tarball.extractall(tmp_path)
    (unpacked,) = tmp_path.glob("bixi-*-linux-aarch64")
    for prefix in tmp_path / "deb/usr", unpacked:
        assert run(emulated(tmp_path, LARGE_PAGE, prefix / "bin/bixi"), "--version").startswith("bixi 0.")
        assert (prefix / "share/man/man1/bixi.1.gz").exists()
