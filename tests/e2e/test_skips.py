"""A skipped test fails `make test`, unless tests/skips.toml allows it."""

import os
import pathlib
import shutil
import subprocess
import sys
import xml.etree.ElementTree

import skips

TESTS = pathlib.Path(__file__).parents[1]
SAMPLE = """
import pytest

@pytest.fixture
def client():
    pytest.skip("no client")

def test_runs(): pass
def test_in_the_body(): pytest.skip("no tool")
def test_in_a_fixture(client): pass
def test_by_import(): pytest.importorskip("absent_package")
@pytest.mark.skipif(True, reason="no tool")
def test_by_mark(): pass
@pytest.mark.xfail(reason="flaky")
def test_expected_to_fail(): assert False
def test_without_root(): pytest.skip("needs root")
@pytest.mark.long
def test_long(): pytest.skip("needs `make clients`")
"""


def test_a_skip_that_is_not_listed_fails_the_run(tmp_path):
    for name in ("conftest.py", "pytest.ini"):
        shutil.copy(TESTS / name, tmp_path)
    (tmp_path / "test_sample.py").write_text(SAMPLE)
    (tmp_path / "test_file.py").write_text("import pytest\npytest.importorskip('absent_package')\n")
    argv = [sys.executable, "-m", "pytest", "--continue-on-collection-errors", "--junitxml=report.xml", "--basetemp=tmp"]
    done = subprocess.run(argv, cwd=tmp_path, env=os.environ | {"PYTHONPATH": str(TESTS)}, capture_output=True, text=True, check=False)
    assert done.returncode == 1, done.stdout + done.stderr
    cases = list(xml.etree.ElementTree.parse(tmp_path / "report.xml").iter("testcase"))
    not_failed = {case.get("name") for case in cases if case.find("failure") is None and case.find("error") is None}
    assert len(cases) == 9
    assert not_failed == {"test_runs", "test_long"} | ({"test_without_root"} if os.geteuid() else set())


def test_each_allowed_skip_has_tests_a_condition_and_a_reason():
    for entry in skips.ALLOWED:
        assert list(TESTS.glob(entry["tests"].split("::")[0])), entry
        assert entry["when"] in skips.CONDITIONS and entry["reason"], entry
