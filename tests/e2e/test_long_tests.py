"""`make test-long` and `make release-check`: their runners on a tiny project, and the real table of parts."""

import os
import pathlib
import re
import subprocess
import sys
import tomllib

import pytest

CHECKOUT = pathlib.Path(__file__).parents[2]
sys.path.insert(0, str(CHECKOUT / "xtask"))

from jobs import with_own_mounts
from parts import read_parts, touched, with_importers

PROJECT = {
    "tests/parts.toml": """
        short = { about = "", make = ["short"], sources = ["*.md"], always = true }
        seeds = { about = "", make = ["seeds", "FROM={seed}"], sources = ["simulator/*"] }
        files = { about = "", tests = ["files/test_*.py"], sources = ["gateway/*"] }
    """,
    # A file `during-GOAL` beside the project holds what happens while that goal runs.
    "Makefile": "short seeds e2e-long:\n\t@echo ran $@ $(FROM) $(TEST) $(KIND) $(SEED); [ ! -e ../during-$@ ] || sh ../during-$@\n"
    f"test-long:\n\t@{sys.executable} {CHECKOUT}/xtask/long_tests.py ../notes $(FLAGS)\n"
    f"release-check:\n\t@{sys.executable} {CHECKOUT}/xtask/release_check.py ../notes $(FLAGS)\n",
    "tests/files/test_one.py": "",
    "gateway/mount.rs": "fn mount() {}",
    ".gitignore": "ignored",
}
ALL = ["short", "seeds", "e2e-long"]


class Project:
    def __init__(self, folder):
        self.root = folder / "checkout"
        for name, text in PROJECT.items():
            self.write(name, text)
        self.git("init")
        self.commit()

    def write(self, name, text="changed"):
        (self.root / name).parent.mkdir(parents=True, exist_ok=True)
        (self.root / name).write_text(text)

    def git(self, *arguments):
        subprocess.run(["git", "-c", "user.name=t", "-c", "user.email=t@example.com", *arguments], cwd=self.root, check=True)

    def commit(self):
        self.git("add", "--all")
        self.git("commit", "--message=t")

    def ran(self, flags="", *variables, good=True, goal="test-long"):
        argv = ["make", goal, f"FLAGS={flags}", *variables]
        done = subprocess.run(argv, cwd=self.root, capture_output=True, text=True, check=False, start_new_session=True)
        self.said = done.stdout + done.stderr
        assert (done.returncode == 0) == good, self.said
        return re.findall(r"^ran (\S+)", done.stdout, re.MULTILINE)

    def checked(self, flags="", good=True):
        return self.ran(flags, good=good, goal="release-check")

    def files_that_ran(self):
        return re.findall(r"^ran e2e-long tests/files/test_(\w+)\.py (\w+)", self.said, re.MULTILINE)


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


def test_a_run_goes_on_with_the_parts_that_have_not_passed(project):
    assert project.ran("--part files") == ["e2e-long"]
    assert "ran e2e-long tests/files/test_one.py" in project.said and "1 of 3 parts" in project.said
    project.write("../during-short", "false")
    assert project.ran(good=False) == ["short", "seeds"] and "NOT PASSED: short" in project.said
    project.write("../during-short", "true")
    assert project.ran("--list") == [] and project.said.count("due") == 1
    assert project.ran() == ["short"]
    assert project.ran() == [] and "3 of 3 parts" in project.said


def test_a_killed_run_keeps_what_has_passed(project):
    project.write("../during-seeds", "kill -KILL 0")
    assert project.ran(good=False) == ["short", "seeds"]
    project.write("../during-seeds", "true")
    assert project.ran() == ["seeds", "e2e-long"]


def test_a_pass_belongs_to_the_content_of_the_files(project):
    assert project.ran() == ALL
    project.write("new file")
    assert project.ran() == ALL
    project.commit()
    project.write("ignored")
    assert project.ran() == []


def test_a_file_of_tests_runs_again_only_if_it_or_what_it_imports_or_the_product_has_changed(project):
    project.write("tests/files/test_two.py", "from test_one import helper")
    project.ran()
    for changed, files in [("README.md", []), ("tests/files/test_one.py", ["one", "two"]), ("tests/files/test_two.py", ["two"]), ("x.rs", ["one", "two"])]:
        project.write(changed)
        assert ("seeds" in project.ran()) == (changed == "x.rs")
        assert sorted(name for name, _ in project.files_that_ran()) == files


def test_files_run_side_by_side_the_longest_first_and_those_marked_alone_afterwards(project):
    for name in ("two", "three", "new"):
        project.write(f"tests/files/test_{name}.py")
    project.write("tests/times.txt", "".join(f"long-parallel {seconds} 1 files.test_{name}::test 1\n" for name, seconds in [("one", 5), ("two", 50), ("three", 9)]))
    project.write("../during-e2e-long", '[ "$TEST" != tests/files/test_two.py ] || touch "$REPORTS/has-alone"')
    project.ran("--part files --workers 1")
    assert project.files_that_ran() == [*((name, "parallel") for name in ("new", "two", "three", "one")), ("two", "alone")]
    # Each waits until three have begun.
    project.write("../during-e2e-long", 'touch ../begun-$$; until [ "$(ls ../begun-* | wc -l)" -ge 3 ]; do sleep 0.02; done')
    assert len(project.ran("--part files --again")) == 4


@pytest.mark.parametrize("key", ["waiting", pytest.param("one_core", marks=pytest.mark.skipif(len(os.sched_getaffinity(0)) < 2, reason="needs two cores"))])
def test_of_the_files_that_run_alone_only_those_that_need_little_run_beside_each_other(project, key):
    for name in ("two", "busy"):
        project.write(f"tests/files/test_{name}.py")
    project.write("tests/parts.toml", f'files = {{ about = "", tests = ["files/test_*.py"], {key} = ["files/test_one.py", "files/test_two.py"] }}')
    project.write("../during-e2e-long", """
        [ "$KIND" = alone ] || exec touch "$REPORTS/has-alone"
        [ "$TEST" != tests/files/test_busy.py ] || exec test "$(ls ../ended-* | wc -l)" = 2
        touch ../begun-$$; until [ "$(ls ../begun-* | wc -l)" = 2 ]; do sleep 0.02; done; sleep 0.2; touch ../ended-$$
    """)
    assert len(project.ran()) == 6


@pytest.mark.skipif(not with_own_mounts(), reason="needs the right to make a mount namespace")
def test_what_one_file_of_tests_mounts_is_hidden_from_the_others(project):
    project.write("tests/files/test_two.py")
    project.write("../during-e2e-long", """
        mkdir -p ../mounted; mount -t tmpfs none ../mounted; touch ../mounted/$$ ../begun-$$
        until [ "$(ls ../begun-* | wc -l)" = 2 ]; do sleep 0.02; done
        [ "$(ls ../mounted)" = $$ ]
    """)
    assert len(project.ran("--part files")) == 2 and not list((project.root / "../mounted").iterdir())


def test_the_check_of_a_release_goes_on_after_a_kill_and_ends_with_one_record(project):
    project.write("tests/parts.toml", PROJECT["tests/parts.toml"] + 'slow = { about = "", make = ["seeds", "FROM=slow"], endurance = true }')
    assert project.checked(good=False) == [] and "differs from its commit" in project.said
    project.commit()
    project.write("../during-seeds", "kill -KILL 0")
    assert project.checked(good=False) == ["short", "seeds"]
    project.write("../during-seeds", "true")
    assert project.checked() == ["seeds", "e2e-long"] and "its part slow on no commit" in project.said
    assert project.ran("--endurance") == ["seeds"]
    commit = subprocess.check_output(["git", "rev-parse", "HEAD"], cwd=project.root, text=True).strip()
    assert project.checked() == []
    record = (project.root / "../notes/releases" / commit / "record.txt").read_text()
    assert all(text in record for text in (f"commit   {commit}", f"its part slow on {commit}", "long tests in one queue", ": PASSED"))
    project.write("README.md")
    project.commit()
    assert project.checked() == ALL


def test_the_check_of_a_release_does_not_repeat_a_goal_that_has_run_its_own_tests_alone(project):
    project.write("../during-short", 'touch "$REPORTS/has-alone"')
    assert project.checked() == ALL


def test_a_failure_stays_in_the_record_of_its_commit_and_a_skip_does_not(project):
    report = 'echo "<a><testcase classname=\'files.test_one\' name=\'test_it\'>{}</testcase></a>" >"$REPORTS/long-parallel.xml"'
    project.write("../during-e2e-long", report.format("<skipped/>"))
    assert project.checked(good=False) == ALL and "SKIPPED 1" in project.said
    project.write("../during-e2e-long", report.format("<failure/>") + "; false")
    assert project.checked(good=False) == ["e2e-long"]
    project.write("../during-e2e-long", report.format(""))
    assert project.checked(good=False) == [] and "files.test_one::test_it" in project.said and "NOT PASSED" in project.said
    assert project.checked("--again") == ALL


def test_a_promise_whose_test_has_not_run_fails_the_check_of_a_release(project):
    project.write("../during-e2e-long", 'echo "<a><testcase classname=\'files.test_one\' name=\'test_it[1]\'/></a>" >"$REPORTS/long-parallel.xml"')
    project.write("docs/internals/semantics.md", "| first | `test_it` |\n| second | `test_one.py`, `test_other` |\n| third | `test_other` |\n")
    project.commit()
    project.checked(good=False)
    assert re.findall(r"shows the promise: (\w+)", project.said) == ["third"]
    project.write("../during-short", 'echo "<a><testcase classname=\'bixi\' name=\'log::tests::it_has_run\'/></a>" >"$REPORTS/unit.xml"')
    project.write("docs/internals/semantics.md", "| first | `it_has_run`, `test_other` |\n| second | `it_has_not_run` |\n")
    project.commit()
    project.checked(good=False)
    assert re.findall(r"shows the promise: (\w+)", project.said) == ["second"]


def test_a_part_during_which_files_change_has_not_passed(project):
    project.write("../during-short", "touch edited")
    assert project.ran(good=False) == ["short"]
    (project.root / "edited").unlink()
    project.write("../during-short", "true")
    assert project.ran() == ALL


def test_a_repeated_part_has_new_seeds_and_loses_its_pass_if_it_fails(project):
    project.ran("--part seeds")
    first = re.search(r"ran seeds \d+", project.said)[0]
    project.write("../during-seeds", "false")
    assert project.ran("--part seeds --again", good=False) == ["seeds"]
    assert first not in project.said and "0 of 3 parts" in project.said


def test_a_variable_that_would_narrow_a_part_does_not_reach_it(project, monkeypatch):
    monkeypatch.setenv("SEED", "narrow")
    assert project.ran("--part short", "TEST=narrow", "FROM:=narrow") == ["short"] and "narrow" not in project.said


def test_a_part_that_has_skipped_a_test_has_not_passed(project):
    project.write("../during-e2e-long", 'mkdir -p "$REPORTS"; echo "<testcase><skipped/></testcase>" >"$REPORTS/long-alone.xml"')
    assert project.ran(good=False) == ALL and "SKIPPED 1" in project.said
    project.write("../during-e2e-long", "true")
    assert project.ran() == ["e2e-long"]


def test_only_the_parts_that_a_change_touches_run(project):
    assert project.ran("--changed HEAD") == []
    project.write("README.md")
    assert project.ran("--changed HEAD") == ["short"]
    project.git("mv", "gateway/mount.rs", "mount.md")
    project.commit()
    assert project.ran("--changed HEAD~") == ["short", "e2e-long"]
    project.write("named by no part.rs")
    assert project.ran("--changed HEAD") == ALL


@pytest.mark.parametrize(("flags", "said"), [("--part file", "short, seeds, files"), ("--changed nothing", "bad revision")])
def test_a_misspelt_name_runs_nothing_and_fails(project, flags, said):
    assert project.ran(flags, good=False) == [] and said in project.said


@pytest.fixture
def parts(monkeypatch):
    monkeypatch.chdir(CHECKOUT)
    return read_parts()


def test_every_file_of_tests_belongs_to_exactly_one_part(parts):
    files = sorted(str(path) for path in pathlib.Path("tests").rglob("test_*.py"))
    assert sorted(file for part in parts for file in part.test_files()) == files


def test_the_parts_name_files_and_targets_that_exist(parts):
    makefile = pathlib.Path("Makefile").read_text()
    for part in parts:
        assert bool(part.tests) != bool(part.make), part.name
        assert {f"tests/{file}" for file in part.waiting + part.one_core} <= set(part.test_files()), part.name
        assert set(part.waiting).isdisjoint(part.one_core), part.name
        for pattern in part.sources + [f"tests/{pattern}" for pattern in part.tests]:
            assert list(CHECKOUT.glob(pattern)), pattern
        for target in part.needs + part.make[:1]:
            assert f"\n{target}:" in makefile, target


def test_a_part_whose_tests_run_a_released_program_has_it_built(parts):
    for part in parts:
        users = [file for file in part.test_files() if re.search(r"previous_program\(", pathlib.Path(file).read_text())]
        assert not users or "previous" in part.needs, (part.name, users)


def test_each_long_test_of_rust_is_in_the_package_that_the_list_names():
    """In another package, `make test` would skip it and `make test-long` would not build it."""
    members = tomllib.loads((CHECKOUT / "Cargo.toml").read_text())["workspace"]["members"]
    folders = {tomllib.loads((CHECKOUT / folder / "Cargo.toml").read_text())["package"]["name"]: folder for folder in members}
    found = subprocess.check_output(["grep", "-rIoE", "--include=*.rs", r"fn \w+\(", "src", *members], cwd=CHECKOUT, text=True)
    files = {}
    for path, function in re.findall(r"(.*):fn (\w+)", found):
        files.setdefault(function, []).append(path)
    for package, test in re.findall(r"^(\w\S*) (.*)", (CHECKOUT / "tests/long-rust.txt").read_text(), re.MULTILINE):
        assert all(path.startswith(f"{folders[package]}/") for path in files[test.split("::")[-1]]), test


def test_a_changed_test_touches_the_parts_that_import_it(parts):
    chosen = touched(parts, with_importers({"tests/files/test_one_mount.py"}))
    assert {"short", "files", "file-suites"} <= {part.name for part in chosen} and chosen != parts
