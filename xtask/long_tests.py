"""Runs the jobs of `make test-long` that have not yet passed on their present inputs. tests/parts.toml defines the parts.

A job's inputs are the product's sources, the helpers of the tests, its own file of tests with what that imports, and the pages that its
part names. A job that fails does not stop the others. One that has skipped a test has not passed, and runs again the next time.
"""

import argparse
import dataclasses
import json
import pathlib
import signal
import subprocess
import sys

from jobs import PASSED, Job, Result, Runner, jobs_of
from parts import Part, Tree, changed_since, named, read_parts, touched, with_importers


class Passes:
    """Remembers each pass under the digest of the job's inputs."""

    def __init__(self, folder: pathlib.Path, parts: list[Part]):
        self.folder, self.tree = folder, Tree()
        self.digests = {(job.part.name, job.file): self.tree.digest(job.part, job.file) for part in parts for job in jobs_of(part)}
        self.failures: dict[str, Result] = {}

    def path(self, job: Job) -> pathlib.Path:
        return self.folder / "passes" / f"{job.name}-{self.digests[job.part.name, job.file]}"

    def result(self, job: Job) -> Result | None:
        return Result(**json.loads(self.path(job).read_text())) if self.path(job).exists() else self.failures.get(job.name)

    def note(self, job: Job, result: Result) -> None:
        if self.tree.digest(job.part, job.file) != self.digests[job.part.name, job.file]:
            sys.exit(f"test-long: files changed while {job.name} ran, so its result counts for no tree; run it again")
        if result.state == PASSED:
            write_whole(self.path(job), json.dumps(dataclasses.asdict(result)))
        else:
            self.failures[job.name] = result

    def jobs(self, part: Part) -> list[Job]:
        first = jobs_of(part)
        return first + [Job(part, job.file, is_alone=True) for job in first if (result := self.result(job)) and result.has_alone]

    def due(self, parts: list[Part]) -> list[Job]:
        return [job for part in parts for job in self.jobs(part) if not self.result(job)]

    def state(self, part: Part) -> str:
        results = [self.result(job) for job in self.jobs(part)]
        if wrong := [result.state for result in results if result and result.state != PASSED]:
            return min(wrong)
        if not all(results):
            return "due"
        return f"{PASSED} in {sum(result.seconds for result in results if result) / 60:.1f} minutes"

    def has_passed(self, part: Part) -> bool:
        return self.state(part).startswith(PASSED)


def write_whole(path: pathlib.Path, text: str) -> None:
    """A run that is killed leaves no part of a file."""
    path.parent.mkdir(parents=True, exist_ok=True)
    (unfinished := path.with_name("unfinished")).write_text(text)
    unfinished.replace(path)


def clean_commit() -> str:
    """The commit that the files are of, or nothing if they differ from it."""
    is_changed = subprocess.check_output(["git", "status", "--porcelain"])
    return "" if is_changed else subprocess.check_output(["git", "rev-parse", "HEAD"], text=True).strip()


def last_pass_path(notes: pathlib.Path, part: Part) -> pathlib.Path:
    """The file with the commit on which a part of endurance has last passed."""
    return notes / "endurance" / part.name


def add_common_arguments(parser: argparse.ArgumentParser) -> None:
    parser.add_argument("notes", type=lambda text: pathlib.Path(text).absolute(), help="the folder that remembers what has passed")
    parser.add_argument("--workers", type=int, default=8, help="the most files of tests that run at once")
    parser.add_argument("--tests-need", action="append", default=[], help="a target of make that all files of tests need")
    parser.add_argument("--again", action="store_true", help="forget the earlier results")
    parser.add_argument("--list", action="store_true", help="show the state, and run nothing")


def show(parts: list[Part], passes: Passes) -> None:
    for part in parts:
        print(f"{part.name:<16}{passes.state(part):<24} {part.about}")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add_common_arguments(parser)
    parser.add_argument("--part", default="", help="only these parts, separated by commas or spaces")
    parser.add_argument("--changed", default="", help="only the parts that the changes since this revision touch")
    parser.add_argument("--endurance", action="store_true", help="only the parts that `make release-check` leaves to `make soak`")
    arguments = parser.parse_args()

    every_part = read_parts()
    parts = [part for part in every_part if part.endurance or not arguments.endurance]
    if arguments.changed:
        parts = [part for part in touched(every_part, with_importers(changed_since(arguments.changed))) if part in parts]
    if names := arguments.part.replace(",", " ").split():
        parts = [part for part in named(every_part, names) if part in parts]
    passes = Passes(arguments.notes, every_part)
    if arguments.list:
        show(parts, passes)
        return 0

    if arguments.again:
        for job in [job for part in parts for job in passes.jobs(part)]:
            passes.path(job).unlink(missing_ok=True)
    runner = Runner(arguments.notes / "reports", arguments.workers, arguments.tests_need, passes.note)
    runner.run_in_turn([job for job in passes.due(parts) if not job.file])
    runner.run_together([job for job in passes.due(parts) if not job.is_alone])
    runner.run_in_turn(passes.due(parts))
    for part in parts:
        if part.endurance and passes.has_passed(part) and (commit := clean_commit()):
            write_whole(last_pass_path(arguments.notes, part), commit)
    show(parts, passes)
    passed_count = sum(map(passes.has_passed, every_part))
    print(f"test-long: {passed_count} of {len(every_part)} parts have passed on these files; AGAIN=1 repeats those")
    if passes.failures:
        print(f"test-long: NOT PASSED: {', '.join(passes.failures)}; their output above names each failure, and what a skipped test lacks")
    return 1 if passes.failures else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("test-long: interrupted; `make test-long` goes on with what has not passed")
