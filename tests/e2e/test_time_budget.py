"""The budget of `make test` notices tests that are added, and does not notice a slow machine."""

import pathlib
import subprocess
import sys

import pytest

CHECKOUT = pathlib.Path(__file__).parents[2]
sys.path.insert(0, str(CHECKOUT / "xtask"))

from time_budget import AT_ONCE, BUDGET_SECONDS


def budget(folder, action, **stages):
    """Runs the script after a run whose stages had these tests and seconds."""
    for stage, tests in stages.items():
        cases = "".join(f'<testcase classname="file" name="{name}" time="{seconds}"/>' for name, seconds in tests.items())
        (folder / f"{stage}.xml").write_text(f"<testsuite>{cases}</testsuite>")
    argv = [sys.executable, CHECKOUT / "xtask/time_budget.py", action, folder]
    return subprocess.run(argv, cwd=folder, capture_output=True, text=True, check=False)


@pytest.fixture
def nearly_full(tmp_path):
    """Ten seconds are left. The unit tests are recorded and leave no report."""
    (tmp_path / "tests").mkdir()
    (tmp_path / "tests/times.txt").write_text(f"unit {(BUDGET_SECONDS - 30) * AT_ONCE['unit']} 1 crate::test\n")
    assert budget(tmp_path, "record", alone={"old[a b]": 5, "old[c]": 15}).returncode == 0
    return tmp_path


@pytest.mark.parametrize(
    ("tests", "is_within"),
    [
        ({"old[a b]": 500, "old[c]": 1500}, True),
        ({"old[a b]": 5, "old[c]": 15, "new": 9}, True),
        ({"old[a b]": 5, "old[c]": 15, "new": 11}, False),
        ({"old[a b]": 5, "old[c]": 15, "old[d]": 11}, False),
        ({"old[a b]": 50, "old[c]": 150, "new": 90}, True),
        ({"old[a b]": 1, "old[c]": 3, "new": 3}, False),
        ({"old[a b]": 5, "new": 20}, True),
        ({"renamed": 20}, True),
    ],
    ids=["slow machine", "new test fits", "new test", "new case", "new on a slow one", "new on a fast one", "case moved", "renamed"],
)
def test_recorded_tests_count_as_recorded_and_others_as_measured(nearly_full, tests, is_within):
    done = budget(nearly_full, "check", alone=tests)
    assert (done.returncode == 0) == is_within and ("too much" in done.stdout) != is_within, done


def test_a_test_that_has_become_slow_is_pointed_out_and_fails_once_it_is_recorded(nearly_full):
    tests = {"old[a b]": 5, "old[c]": 15, "second": 1, "third": 1}
    assert budget(nearly_full, "record", alone=tests).returncode == 0
    assert "file::old took 105 s" in budget(nearly_full, "check", alone=tests | {"old[c]": 100}).stdout
    assert budget(nearly_full, "record").returncode == 1
    assert budget(nearly_full, "check").returncode == 1


def test_recording_on_a_quicker_machine_makes_no_room(nearly_full):
    before = (nearly_full / "tests/times.txt").read_text()
    assert budget(nearly_full, "record", alone={"old[a b]": 1, "old[c]": 3}).returncode == 0
    assert (nearly_full / "tests/times.txt").read_text() == before


@pytest.mark.parametrize("line", ["<<<<<<< HEAD", "other 1 1 test", "unit -9 1 test", "unit nan 1 test"])
def test_a_damaged_record_names_its_line(nearly_full, line):
    (nearly_full / "tests/times.txt").write_text(f"# head\n{line}\n")
    done = budget(nearly_full, "check")
    assert done.returncode == 1 and "tests/times.txt:2" in done.stderr


def test_the_budget_reckons_with_the_workers_of_the_makefile():
    assert f"\nTEST_WORKERS ?= {AT_ONCE['parallel']}\n" in (CHECKOUT / "Makefile").read_text()


def test_long_tests_are_recorded_with_their_processor_time_and_take_nothing_of_the_budget(nearly_full):
    (nearly_full / "tests/test_file.py").touch()
    case = '<testcase classname="{}" name="slow[{}]" time="900"><properties><property name="processor_seconds" value="2.5"/></properties></testcase>'
    (nearly_full / "long-alone.xml").write_text(f"<a>{case.format('test_file', 1)}{case.format('test_file', 2)}{case.format('test_gone', 1)}</a>")
    assert [budget(nearly_full, action).returncode for action in ("record-long", "record", "check")] == [0, 0, 0]
    lines = (nearly_full / "tests/times.txt").read_text().splitlines()
    assert [line for line in lines if line.startswith("long")] == ["long-alone 1800.0 2 test_file::slow 5.0"]
