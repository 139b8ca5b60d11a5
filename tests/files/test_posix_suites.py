"""pjdfstest and fsx on a mount. `make posix-suites` builds them."""

import re
import subprocess

import pytest

from harness import target_dir
from mounts import in_both_modes, race
from posix_suites import FSX, PJDFSTEST

pytestmark = [pytest.mark.long, in_both_modes]


def suite(name, *argv):
    return subprocess.run([target_dir() / "suites" / "bin" / name, *map(str, argv)], capture_output=True, text=True, check=False)


@pytest.mark.timeout(900)
def test_pjdfstest_gives_what_it_gives_on_the_local_file_system(tree):
    (config := tree.folder / "pjdfstest.toml").write_text(PJDFSTEST)
    (local := tree.folder / "local").mkdir()
    passed = []
    for place in local, tree.mount("suid", "dev").path:
        done = suite("pjdfstest", "-c", config, "-p", place)
        print(*(line for line in done.stdout.splitlines() if not line.endswith("ok")), done.stderr, sep="\n")
        passed.append(set(re.findall(r"^(\S+)\s+ok$", done.stdout, re.MULTILINE)))
    assert len(passed[0]) > 300
    # It skips this case where the C library does not know LINK_MAX, as for every FUSE file system.
    assert passed[0] - passed[1] <= {"link::link_count_max"}


@pytest.mark.parametrize("profile", FSX)
def test_fsx_reads_what_it_wrote(tree, tmp_path, profile):
    operations, settings = FSX[profile]
    (config := tmp_path / "fsx.toml").write_text(settings)
    done = suite("fsx", "-f", config, "-N", operations, "-S", 7, "-P", tmp_path, tree.mount().path / "file")
    assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]


@pytest.mark.timeout(900)
def test_two_mounts_of_one_tree_pass_the_suites_at_once(tree, tmp_path):
    """Each mount runs 10,000 operations of fsx in a directory of its own, and then pjdfstest in that of the other."""
    (fsx := tmp_path / "fsx.toml").write_text(FSX["holes"][1])
    (pjdfstest := tree.folder / "pjdfstest.toml").write_text(PJDFSTEST)
    places = [tree.mount("suid", "dev").path for _ in range(2)]
    for name in "01":
        (places[0] / name).mkdir()
    for done in race(places, lambda own, top: suite("fsx", "-f", fsx, "-N", 10_000, "-S", own, "-P", tmp_path, top / f"{own}/file{own}")):
        assert done.returncode == 0, done.stdout[-2000:] + done.stderr[-2000:]
    for name in "0/file0", "1/file1":
        assert (places[0] / name).read_bytes() == (places[1] / name).read_bytes()
    (local := tree.folder / "local").mkdir()
    runs = race([local, places[0] / "1", places[1] / "0"], lambda _, place: suite("pjdfstest", "-c", pjdfstest, "-p", place))
    expected, *found = (set(re.findall(r"^(\S+)\s+ok$", done.stdout, re.MULTILINE)) for done in runs)
    assert len(expected) > 300 and all(expected - passed <= {"link::link_count_max"} for passed in found)
    tree.fsck()
