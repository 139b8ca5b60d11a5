"""The parts of the long tests, which tests/parts.toml defines, and the files on which each depends."""

import dataclasses
import fnmatch
import hashlib
import os
import pathlib
import re
import subprocess
import sys
import tomllib

PARTS = pathlib.Path("tests/parts.toml")
# These are no sources of the product, so they matter only to the parts that name them.
NOT_COMPILED = ["*.md", "docs/*", "tests/times.txt", "tests/*test_*.py"]


@dataclasses.dataclass(frozen=True)
class Part:
    """A table of tests/parts.toml, whose head explains the keys."""

    name: str
    about: str
    waiting: list[str] = dataclasses.field(default_factory=list)
    one_core: list[str] = dataclasses.field(default_factory=list)
    needs: list[str] = dataclasses.field(default_factory=list)
    make: list[str] = dataclasses.field(default_factory=list)
    tests: list[str] = dataclasses.field(default_factory=list)
    sources: list[str] = dataclasses.field(default_factory=list)
    always: bool = False
    stage: str = ""
    endurance: bool = False

    def test_files(self) -> list[str]:
        return sorted({str(path) for pattern in self.tests for path in pathlib.Path("tests").glob(pattern)})

    def covers(self, path: str) -> bool:
        return matches(path, self.sources + [f"tests/{pattern}" for pattern in self.tests])


class Tree:
    """The content of all files that git does not ignore."""

    def __init__(self) -> None:
        self.known: dict[tuple[str, int, int], bytes] = {}
        self.imports = imports_of_tests()

    def digest(self, part: Part, file: str = "") -> str:
        """Of all that a part's goal, or one of its files of tests, depends on."""
        tests = self.with_imported(file)
        digest = hashlib.sha256()
        for name in sorted(set(git_paths("ls-files", "--cached", "--others", "--exclude-standard"))):
            if part.always or name in tests or matches(name, part.sources) or not matches(name, NOT_COMPILED):
                digest.update(self.digest_of_file(name))
        return digest.hexdigest()[:16]

    def with_imported(self, file: str) -> set[str]:
        files = {file}
        while True:
            modules = {module for one in files for module in self.imports.get(one, ())}
            imported = {path for path in self.imports if pathlib.Path(path).stem in modules}
            if imported <= files:
                return files
            files |= imported

    def digest_of_file(self, name: str) -> bytes:
        if not os.path.isfile(name):
            return b""
        status = os.stat(name)
        key = (name, status.st_ctime_ns, status.st_size)
        if key not in self.known:
            mode = b"x" if os.access(name, os.X_OK) else b"-"
            self.known[key] = os.fsencode(name) + b"\0" + mode + hashlib.sha256(pathlib.Path(name).read_bytes()).digest()
        return self.known[key]


def matches(path: str, patterns: list[str]) -> bool:
    return any(fnmatch.fnmatchcase(path, pattern) for pattern in patterns)


def read_parts() -> list[Part]:
    return [Part(name, **table) for name, table in tomllib.loads(PARTS.read_text()).items()]


def git_paths(command: str, *arguments: str) -> list[str]:
    done = subprocess.run(["git", command, "-z", *arguments], capture_output=True, check=False)
    if done.returncode != 0:
        sys.exit(f"test-long: git {command}: {os.fsdecode(done.stderr).strip()}")
    return [name for name in os.fsdecode(done.stdout).split("\0") if name]


def changed_since(revision: str) -> set[str]:
    """Committed, uncommitted and new files. A file that was moved counts at both places."""
    tracked = git_paths("diff", "--name-only", "--no-renames", "--end-of-options", revision, "--")
    return {*tracked, *git_paths("ls-files", "--others", "--exclude-standard")}


def imports_of_tests() -> dict[str, set[str]]:
    """The files of tests that each Python file imports, by the names of their modules."""
    return {
        str(path): set(re.findall(r"^\s*(?:from|import) (?:\w+\.)?(test_\w+)", path.read_text(), re.MULTILINE))
        for path in pathlib.Path("tests").rglob("*.py")
    }


def with_importers(paths: set[str]) -> set[str]:
    """Adds the test files that import one of the test files among `paths`, directly or through others."""
    imports = imports_of_tests()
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
