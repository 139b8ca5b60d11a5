"""Runs all that a release must pass on one commit, and ends with one record of it. `make release-check` calls it.

It goes on after an interruption, and adds up the times of its runs. A job that has failed on a commit stays failed, because a test that
passes at its second attempt shows a bug. Only a job that lacked something, or was killed, runs again.
"""

import argparse
import contextlib
import dataclasses
import json
import os
import pathlib
import re
import shutil
import signal
import sys
import time
import xml.etree.ElementTree
from collections.abc import Iterator

from jobs import PASSED, Job, Result, Runner, jobs_of
from long_tests import add_common_arguments, clean_commit, last_pass_path, write_whole
from parts import Part, read_parts

SEMANTICS = pathlib.Path("docs/internals/semantics.md")
# They build or install the programs of others and of earlier releases, once for a machine. Their time does not count.
PREPARED_BEFOREHAND = {"clients", "counters", "posix-suites", "previous"}
PREPARATION, BUILD = "preparing clients and released programs", "building"
QUEUE, ALONE = "long tests in one queue", "tests that run alone"


class Check:
    """What is known about one commit. All of it lies in one folder."""

    def __init__(self, folder: pathlib.Path, commit: str, parts: list[Part]):
        self.folder, self.commit, self.parts = folder, commit, parts
        state = json.loads(self.state_path.read_text()) if self.state_path.exists() else {"results": {}, "seconds": {}}
        self.results = {name: Result(**fields) for name, fields in state["results"].items()}
        self.seconds: dict[str, float] = state["seconds"]
        self.stage, self.counted_until = "", time.monotonic()

    @property
    def state_path(self) -> pathlib.Path:
        return self.folder / "state.json"

    def save(self) -> None:
        before, self.counted_until = self.counted_until, time.monotonic()
        self.seconds[self.stage] = self.seconds.get(self.stage, 0) + self.counted_until - before
        results = {name: dataclasses.asdict(result) for name, result in self.results.items()}
        write_whole(self.state_path, json.dumps({"results": results, "seconds": self.seconds}))

    def note(self, job: Job, result: Result) -> None:
        if clean_commit() != self.commit:
            sys.exit(f"release-check: the checkout changed while {job.name} ran; go back to {self.commit[:8]} and run it again")
        self.results[job.name] = result
        self.save()

    @contextlib.contextmanager
    def timing(self, stage: str) -> Iterator[None]:
        print(f"release-check: {stage}", flush=True)
        self.stage, self.counted_until = stage, time.monotonic()
        try:
            yield
        finally:
            self.save()

    def stages(self) -> dict[str, list[Job]]:
        jobs = [job for part in self.parts for job in jobs_of(part)]
        stages: dict[str, list[Job]] = {}
        for job in sorted(jobs, key=lambda job: bool(job.file)):
            stages.setdefault(QUEUE if job.file else job.part.stage or job.part.name, []).append(job)
        with_alone = [job for job in jobs if job.name in self.results and self.results[job.name].has_alone]
        return stages | {ALONE: [Job(job.part, job.file, is_alone=True) for job in with_alone]}

    def due(self, stage: str) -> list[Job]:
        return [job for job in self.stages()[stage] if job.name not in self.results or self.results[job.name].is_void]

    def run(self, runner: Runner) -> None:
        due = [job for stage in self.stages() for job in self.due(stage)]
        needs = list(dict.fromkeys(target for job in due for target in runner.needs_of(job)))
        # The released programs take the packages of others from the present build.
        for stage in (BUILD, PREPARATION):
            with self.timing(stage):
                for target in needs:
                    if (target in PREPARED_BEFOREHAND) == (stage == PREPARATION):
                        runner.prepare(target)
        for stage in self.stages():
            with self.timing(stage):
                (runner.run_together if stage == QUEUE else runner.run_in_turn)(self.due(stage))

    def problems(self) -> list[str]:
        problems = []
        for job in (job for jobs in self.stages().values() for job in jobs):
            result = self.results.get(job.name, Result("has not run"))
            if result.state != PASSED:
                problems += [f"{job.name}: {result.state}", *(f"  {test}" for test in result.failed_tests)]
        return problems or [f"no test of this run shows the promise: {promise}" for promise in self.promises_without_a_test()]

    def promises_without_a_test(self) -> list[str]:
        """All fuzzers run. So do all tests of Rust, but only cargo-nextest leaves a report of them."""
        cases = [case for report in self.folder.glob("reports/*/*.xml") for case in xml.etree.ElementTree.parse(report).iter("testcase")]
        ran = {word for case in cases for word in case.get("name", "").split("[")[0].split("::")}
        ran |= {f"{module}.py" for case in cases for module in case.get("classname", "").split(".")}
        has_rust_report = any(self.folder.glob("reports/*/unit.xml"))
        lacking = []
        for line in SEMANTICS.read_text().splitlines() if SEMANTICS.exists() else []:
            of_python = re.findall(r"`(?:[\w/]+/)?(test_\w+(?:\.py)?)`", line)
            of_rust = re.findall(r"`(?!test_|bixi_)([a-z][a-z0-9]*(?:_[a-z0-9]+){2,})`", line)
            has_unreported = "fuzz target" in line or (of_rust and not has_rust_report)
            if (names := of_python + of_rust) and not has_unreported and ran.isdisjoint(names):
                lacking.append(line.strip("| ")[:100])
        return lacking

    def record(self, endurance: dict[str, str]) -> str:
        memory_gib = os.sysconf("SC_PHYS_PAGES") * os.sysconf("SC_PAGE_SIZE") / (1 << 30)
        processor = re.findall(r"model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text()) or [os.uname().machine]
        lines = [
            f"commit   {self.commit}",
            f"machine  {len(os.sched_getaffinity(0))} cores, {processor[0]}, {memory_gib:.0f} GiB",
            "",
            f"{'stage':<44}{'minutes':>8}{'jobs':>6}{'tests':>7}{'not passed':>12}",
            f"{BUILD:<44}{self.seconds.get(BUILD, 0) / 60:>8.1f}",
        ]
        for stage, jobs in self.stages().items():
            results = [self.results.get(job.name, Result("has not run")) for job in jobs]
            tests, wrong = sum(result.passed_count for result in results), sum(result.state != PASSED for result in results)
            lines.append(f"{stage:<44}{self.seconds.get(stage, 0) / 60:>8.1f}{len(jobs):>6}{tests or '':>7}{wrong:>12}")
        before = self.seconds.get(PREPARATION, 0)
        lines += [f"{'all':<44}{(sum(self.seconds.values()) - before) / 60:>8.1f}", f"and {before / 60:.1f} minutes of {PREPARATION}", ""]
        lines += [f"`make soak` has last passed its part {name} on {commit}" for name, commit in endurance.items()]
        problems = self.problems()
        verdict = "NOT PASSED" if problems else "PASSED, with nothing skipped"
        return "\n".join([*lines, *problems, f"release-check: {verdict}", ""])


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__)
    add_common_arguments(parser)
    arguments = parser.parse_args()
    if not (commit := clean_commit()):
        sys.exit("release-check: it proves a commit, and the checkout differs from its commit; see `git status`")
    folder = arguments.notes / "releases" / commit
    if arguments.again and not arguments.list:
        shutil.rmtree(folder, ignore_errors=True)
    parts = read_parts()
    check = Check(folder, commit, [part for part in parts if not part.endurance])
    if not arguments.list:
        check.run(Runner(folder / "reports", arguments.workers, arguments.tests_need, check.note))
    last_passes = {part.name: last_pass_path(arguments.notes, part) for part in parts if part.endurance}
    record = check.record({name: path.read_text() if path.exists() else "no commit on this machine" for name, path in last_passes.items()})
    write_whole(folder / "record.txt", record)
    print(f"\n{record}The record and the reports are in {folder}")
    return 1 if check.problems() and not arguments.list else 0


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)
    try:
        sys.exit(main())
    except KeyboardInterrupt:
        sys.exit("release-check: interrupted; `make release-check` goes on with the jobs that have not ended")
