"""`make compare-sites` and `make compare-backups` start their servers in one way, which nothing else uses. This asserts no speed."""

import pathlib
import subprocess
import sys

import pytest

from harness import program

SCRIPT = pathlib.Path(__file__).parents[2] / "benches/sites.py"


@pytest.mark.long
@pytest.mark.alone
def test_the_benchmark_starts_a_site_and_loads_its_bucket_and_its_volume(tmp_path):
    """It runs alone, because the benchmark chooses its ports itself."""
    flags = [f"--program={program()}", "--only=snapshot_cost", "--rounds=1", "--seconds=1", f"--in={tmp_path}"]
    done = subprocess.run([sys.executable, SCRIPT, *flags], capture_output=True, text=True, timeout=300, check=False)
    assert done.returncode == 0, done.stderr
    rows = [line.split("|")[1:3] for line in done.stdout.splitlines()[2:]]
    assert [title.split(" with ")[0].strip() for title, _ in rows] == ["4 KiB PUTs", "4 KiB volume writes"]
    assert all(float(ratio) > 0 for _, ratio in rows)
