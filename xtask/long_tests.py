"""Runs the parts of `make test-long` that have not yet passed on this tree. tests/parts.toml defines them.

A tree is the content of all files that git does not ignore, so a commit forgets nothing and any edit forgets everything.
A part that fails does not stop the others. One that has skipped a long test has not passed, and runs again the next time.
"""

import argparse
import dataclasses
import fnmatch
import hashlib
import os
import pathlib
import re
import secrets
import shutil
import subprocess
import sys
import time
import tomllib
import xml.etree.ElementTree

PARTS = pathlib.Path("tests/parts.toml")
MINUTES_MAX = 20
# With one of these in its environment, or with a variable of make's command line, a part could pass after less than its work.
NARROWING = {
    *("MAKEFLAGS", "MAKEOVERRIDES", "PYTEST_ADDOPTS", "NEXTEST_PROFILE", "NEXTEST_RETRIES"),
    *("BIXI_TEST_PROGRAM", "BIXI_TEST_PROGRAMS", "BIXI_PREVIOUS_PROGRAM", "BIXI_TEST_S3"),
    *("ARGS", "SEED", "SEEDS", "FIRST_SEED", "SIM_SECONDS", "FUZZ_SMOKE_SECONDS"),
    *("VOLUMES", "FILES", "VERSIONS", "REACTORS", "NODES", "RECOVERY", "HOSTS", "SITES", "REMOTES"),
}
# These only say where things lie.
PLACES = {"CARGO_TARGET_DIR", "VENV", "CLIENTS", "PYTHON"}


@dataclasses.dataclass(frozen=True)
class Part:
    """A table of tests/parts.toml, whose head explains the keys."""

    name: str
    about: str
    needs: list[str] = dataclasses.field(default_factory=list)
    make: list[str] = dataclasses.field(default_factory=list)
    tests: list[str] = dataclasses.field(default_factory=list)
    sources: list[str] = dataclasses.field(default_factory=list)
    always: bool = False

    def test_files(self) -> list[str]:
        return sorted({str(path) for pattern in self.tests for path in pathlib.Path("tests").glob(pattern)})

    def covers(self, path: str) -> bool:
        patterns = self.sources + [f"tests/{pattern}" for pattern in self.tests]
        return any(fnmatch.fnmatchcase(path, pattern) for pattern in patterns)


class NotPassed(Exception):
    """Its text is the state of the part."""


def read_parts() -> list[Part]:
    return [Part(name, **table) for name, table in tomllib.loads(PARTS.read_text()).items()]


def git_paths(command: str, *arguments: str) -> list[str]:
    done = subprocess.run(["git", command, "-z", *arguments], capture_output=True, check=False)
    if done.returncode != 0:
        sys.exit(f"test-long: git {command}: {os.fsdecode(done.stderr).strip()}")
    return [name for name in os.fsdecode(done.stdout).split("\0") if name]


def tree_digest() -> str:
    digest = hashlib.sha256()
    for name in sorted(set(git_paths("ls-files", "--cached", "--others", "--exclude-standard"))):
        path = pathlib.Path(name)
        if path.is_file():
            mode = b"x" if os.access(path, os.X_OK) else b"-"
            digest.update(os.fsencode(name) + b"\0" + mode + hashlib.sha256(path.read_bytes()).digest())
    return digest.hexdigest()[:16]


def changed_since(revision: str) -> set[str]:
    """Committed, uncommitted and new files. A file that was moved counts at both places."""
    tracked = git_paths("diff", "--name-only", "--no-renames", "--end-of-options", revision, "--")
    return {*tracked, *git_paths("ls-files", "--others", "--exclude-standard")}


def with_importers(paths: set[str]) -> set[str]:
    """Adds the test files that import one of the test files among `paths`, directly or through others."""
    imports = {
        str(path): set(re.findall(r"^\s*(?:from|import) (?:\w+\.)?(test_\w+)", path.read_text(), re.MULTILINE))
        for path in pathlib.Path("tests").rglob("*.py")
    }
    while True:
        modules = {pathlib.Path(path).stem for path in paths if path.endswith(".py")}
        importers = {path for path, imported in imports.items() if imported & modules}
        if importers <= paths:
            return paths
        paths = paths | importers


def touched(parts: list[Part], paths: set[str]) -> list[Part]:
    """A file that no part names may matter to any of them."""
    if not all(any(part.covers(path) for part in parts) for path in paths):
        return parts
    return [part for part in parts if any(part.always or part.covers(path) for path in paths)]


def named(parts: list[Part], names: list[str]) -> list[Part]:
    known = [part.name for part in parts]
    if unknown := [name for name in names if name not in known]:
        sys.exit(f"test-long: there is no part {', '.join(unknown)}; the parts are {', '.join(known)}")
    return [part for part in parts if part.name in names]


def make(*arguments: str) -> bool:
    given = re.findall(r"(?:^| )(\w+)[:+?]*=", os.environ.get("MAKEFLAGS", ""))
    dropped = {*NARROWING, *given} - PLACES
    environment = {name: value for name, value in os.environ.items() if name not in dropped}
    return subprocess.run(["make", "--no-print-directory", *arguments], env=environment, check=False).returncode == 0


def run(part: Part, reports: pathlib.Path) -> str:
    """Returns the note of a part that has passed."""
    if part.needs and not make(*part.needs):
        raise NotPassed("FAILED")
    shutil.rmtree(reports, ignore_errors=True)
    goal = ["e2e-long", f"TEST={' '.join(part.test_files())}"] if part.tests else part.make
    arguments = [argument.replace("{seed}", str(secrets.randbelow(10**12))) for argument in goal]
    print(f"test-long: make {' '.join(arguments)}", flush=True)
    began = time.monotonic()
    if not make(*arguments, f"REPORTS={reports}"):
        raise NotPassed("FAILED")
    if skipped := sum(len(xml.etree.ElementTree.parse(report).findall(".//skipped")) for report in reports.glob("long-*.xml")):
        raise NotPassed(f"SKIPPED {skipped} tests")
    minutes = (time.monotonic() - began) / 60
    note = f"passed in {minutes:.1f} minutes"
    if minutes > MINUTES_MAX:
        note += f", which is more than the {MINUTES_MAX} that a part should take"
    return note


def run_all(parts: list[Part], notes: pathlib.Path, tree: str) -> dict[str, str]:
    """Runs the parts that have no note. Returns the states of those that did not pass."""
    failed = {}
    for part in parts:
        if (notes / part.name).exists():
            continue
        print(f"test-long: part {part.name}: {part.about}", flush=True)
        try:
            note = run(part, notes / f"{part.name}.reports")
        except NotPassed as state:
            failed[part.name] = str(state)
        if tree_digest() != tree:
            sys.exit(f"test-long: files changed while part {part.name} ran, so its result counts for no tree; run it again")
        if part.name not in failed:
            notes.mkdir(parents=True, exist_ok=True)
            (notes / part.name).write_text(note)
    return failed


def show(parts: list[Part], notes: pathlib.Path, failed: dict[str, str]) -> None:
    for part in parts:
        note = notes / part.name
        state = note.read_text() if note.exists() else failed.get(part.name, "due")
        print(f"{part.name:<16}{state:<24} {part.about}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("notes", type=pathlib.Path, help="the folder that remembers what has passed")
    parser.add_argument("--part", default="", help="only these parts, separated by commas or spaces")
    parser.add_argument("--changed", default="", help="only the parts that the changes since this revision touch")
    parser.add_argument("--again", action="store_true", help="also run the parts that have passed")
    parser.add_argument("--list", action="store_true", help="show the parts and their state, and run nothing")
    arguments = parser.parse_args()

    every_part = read_parts()
    parts = every_part
    if arguments.changed:
        parts = touched(every_part, with_importers(changed_since(arguments.changed)))
    if names := arguments.part.replace(",", " ").split():
        parts = [part for part in named(every_part, names) if part in parts]
    tree = tree_digest()
    notes = arguments.notes.absolute() / tree
    if arguments.list:
        show(parts, notes, {})
        return 0

    if arguments.again:
        for part in parts:
            (notes / part.name).unlink(missing_ok=True)
    failed = run_all(parts, notes, tree)
    show(parts, notes, failed)
    passed_count = sum((notes / part.name).exists() for part in every_part)
    print(f"test-long: {passed_count} of {len(every_part)} parts have passed on this tree; AGAIN=1 repeats those")
    if failed:
        print(f"test-long: NOT PASSED: {', '.join(failed)}; their output above names each failure, and what a skipped test lacks")
    return 1 if failed else 0


if __name__ == "__main__":
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("test-long: interrupted; `make test-long` goes on with the part that was running")
