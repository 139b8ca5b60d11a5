"""The Makefile and the scripts in .ci, on a tiny project that stands in for the workspace."""

import os
import pathlib
import re
import shutil
import subprocess
import sys
import tomllib

import pytest

CHECKOUT = pathlib.Path(__file__).parents[2]

# The program links only once the stand-in for RocksDB is there, which appears after cargo has compiled the library.
PROJECT = {
    "Cargo.toml": """
        [package]
        name = "bixi"
        version = "1.2.3"
        edition = "2024"
        [dependencies]
        bixi-types = { path = "types" }
        [profile.dist]
        inherits = "release"
    """,
    "src/main.rs": 'fn main() { println!("{}{}", env!("BIXI_VERSION"), include_str!("../rocksdb.built")) }',
    "types/Cargo.toml": '[package]\nname = "bixi-types"\nedition = "2024"',
    "types/src/lib.rs": "",
    "metaserver/rocksdb.sh": """#!/bin/bash
        mkdir -p .cargo "$1/1" && touch .cargo/machine.toml
        until compgen -G "$1/../*/build/bixi-types/*/out/libbixi_types*.rlib" >/dev/null; do sleep 0.1; done
        [ -f rocksdb.built ] || touch rocksdb.built "$1/1/librocksdb.a"
    """,
    ".gitignore": "/.cargo\n/rocksdb.built\n/Cargo.lock\n",
}


class Project:
    def __init__(self, folder: pathlib.Path):
        self.root, self.target = folder / "checkout", folder / "target"
        shutil.copytree(CHECKOUT / ".ci", self.root / ".ci")
        for name in ("Makefile", "mypy.ini", "build.rs", ".gitattributes"):
            shutil.copy(CHECKOUT / name, self.root)
        for name, text in PROJECT.items():
            self.write(name, text)
        self.run("git", "init", "--quiet")

    def write(self, name: str, text: str):
        path = self.root / name
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
        path.chmod(0o755)

    def run(self, *command, good=True) -> str:
        # The make that runs these tests must not pass its flags on.
        environment = {name: value for name, value in os.environ.items() if not name.startswith(("MAKE", "MFLAGS"))}
        environment["CARGO_TARGET_DIR"] = str(self.target)
        done = subprocess.run(command, cwd=self.root, env=environment, capture_output=True, text=True, check=False)
        assert (done.returncode == 0) == good, done.stdout + done.stderr
        return done.stdout + done.stderr

    def commit(self) -> str:
        self.run("git", "add", "--all")
        self.run("git", "-c", "user.name=t", "-c", "user.email=t@example.com", "commit", "--allow-empty", "--message=t")
        return self.run("git", "rev-parse", "HEAD")[:10]

    def version(self) -> str:
        return self.run(self.target / "release/bixi").strip()

    def compiled(self, *arguments, good=True) -> list[str]:
        """The packages that `make` compiles."""
        return re.findall(r"Compiling (\S+)", self.run("make", *arguments, good=good))


@pytest.fixture
def project(tmp_path):
    return Project(tmp_path)


@pytest.mark.long
def test_the_first_build_compiles_a_library_once(project):
    assert project.compiled("build").count("bixi-types") == 1
    assert project.compiled("build") == []
    project.write("types/src/lib.rs", "// changed")
    assert project.compiled("build") == ["bixi-types", "bixi"]


@pytest.mark.long
def test_a_build_continues_one_that_failed(project):
    project.write("src/main.rs", "broken")
    assert project.compiled("build", good=False).count("bixi-types") == 1
    project.write("src/main.rs", PROJECT["src/main.rs"])
    assert project.compiled("build") == ["bixi"]


@pytest.mark.long
def test_the_version_names_the_commit_of_a_clone_and_of_a_worktree(project):
    first = project.commit()
    project.run("make", "build")
    assert project.version() == f"1.2.3 ({first})"
    second = project.commit()
    project.run("cargo", "build", "--release")
    assert project.version() == f"1.2.3 ({second})"
    project.run("make", "build")

    clone = project.root
    project.run("git", "worktree", "add", "--detach", "../worktree", first)
    project.root = clone.with_name("worktree")
    project.write("rocksdb.built", "")
    project.write(".cargo/machine.toml", "")
    assert project.compiled("build") == ["bixi"]
    assert project.version() == f"1.2.3 ({first})"
    project.root = clone
    assert project.compiled("build") == ["bixi"]
    assert project.version() == f"1.2.3 ({second})"


def test_sources_without_git_name_their_own_commit_or_none(project):
    archived = project.commit()
    project.run("bash", "-c", "mkdir unpacked && git archive HEAD | tar -x -C unpacked && touch unpacked/rocksdb.built")
    project.commit()
    project.root /= "unpacked"
    project.run("cargo", "build", "--release")
    assert project.version() == f"1.2.3 ({archived})"
    project.write("build.rs", (CHECKOUT / "build.rs").read_text())
    project.run("cargo", "build", "--release")
    assert project.version() == "1.2.3"


@pytest.mark.parametrize(("goal", "profile"), [("deb", "dist"), ("tarball", "dist"), ("e2e-long", "release")])
def test_packages_are_built_by_dist_and_tests_by_release(project, goal, profile):
    commands = project.run("make", "--dry-run", goal)
    assert set(re.findall(r"--profile (\w+)", commands)) == {profile}


def test_dist_takes_back_every_exception_of_release():
    profiles = tomllib.loads((CHECKOUT / "Cargo.toml").read_text())["profile"]
    release, dist = profiles["release"], profiles["dist"]
    for package in release["package"]:
        settings = release | dist | release["package"][package] | dist["package"].get(package, {})
        assert (settings["opt-level"], settings["debug-assertions"]) == (3, False), package


def test_the_quick_build_optimises_only_the_crates_that_every_byte_passes():
    def table(path) -> dict:
        return tomllib.loads((CHECKOUT / path).read_text())

    ours = {table(f"{folder}/Cargo.toml")["package"]["name"] for folder in [".", *table("Cargo.toml")["workspace"]["members"]]}
    quick = table(".cargo/quick.toml")["profile"]["release"]["package"]
    assert ours ^ set(quick) == {"bixi-types", "bixi-erasure", "bixi-crypto", "bixi-restic"}


@pytest.mark.long
def test_new_python_outside_tests_needs_annotations(project):
    mypy = ("make", "--old-file=venv", "mypy", f"VENV={sys.prefix}")
    untyped, typed = "def twice(n):\n    return 2 * n\n", "def twice(n: int) -> int:\n    return 2 * n\n"
    for name, text in {"tests/new.py": untyped, ".ci/source_times.py": untyped, "deploy/new.py": typed}.items():
        project.write(name, text)
    project.run(*mypy)
    for name in ("benches/new.py", ".ci/new.py"):
        project.write(name, untyped)
    refused = re.findall(r"^(\S+):1: error: .*no-untyped-def", project.run(*mypy, good=False), re.MULTILINE)
    assert sorted(refused) == [".ci/new.py", "benches/new.py"]


def test_the_first_run_says_its_steps_and_their_times_and_the_second_is_quiet(project):
    step = r"make run: step (\d) of 3: .* about \d+ to \d+ minutes"
    assert re.findall(step, project.run("make", "run", "PACKAGES="))[0] == "2"
    assert not re.findall(step, project.run("make", "run", "PACKAGES="))
    (project.target / "release/bixi").unlink()
    assert re.findall(step, project.run("make", "run", "PACKAGES=")) == ["3"]
