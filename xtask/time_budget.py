"""Keeps the tests of `make test` within their budget of time.

    time_budget.py check [REPORTS]     fails if the tests take more than the budget
    time_budget.py record REPORTS      writes the times of a run to tests/times.txt
    time_budget.py record-long NOTES   writes the times of the long tests that have last run below that folder

REPORTS is the folder in which `make test` leaves its JUnit reports. The check adds up the recorded times and not those of the run,
so a slow or busy machine does not fail it. A new test counts as measured. All measured times are first corrected by how much slower
or quicker the recorded tests were, so the records keep their scale on any machine.
"""

import argparse
import pathlib
import statistics
import sys
import xml.etree.ElementTree
from typing import NamedTuple

TIMES = pathlib.Path("tests/times.txt")
HEADER = """\
# The time of each test of `make test` on two cores, written by `make test-times`; xtask/time_budget.py adds them up.
# The long tests are there as they were measured, with their processor time. Their queue starts the longest files first.
# stage, seconds, cases, test, processor seconds
"""
# In seconds of the slow machine of docs/decisions/building.md. The linters, the fuzzers and the seeds come on top.
BUDGET_SECONDS = 1020
# The stages run one after the other. This is how many tests of each run at once on two cores.
AT_ONCE = {"unit": 2, "clusters": 2, "parallel": 6, "alone": 1}
LONG_STAGES = ("long-parallel", "long-alone")
# A test that takes this much longer than its record, as a factor and in seconds, is pointed out.
STALE_FACTOR = 3
STALE_SECONDS = 10
# A shorter test says little about the speed of a machine.
TELLING_SECONDS = 0.5


class Test(NamedTuple):
    stage: str
    name: str


class Time(NamedTuple):
    """The sum over the cases of one test function, with their fixtures."""

    seconds: float = 0.0
    cases: int = 0


Times = dict[Test, Time]


def read_recorded() -> Times:
    times = {}
    for number, line in enumerate(TIMES.read_text(encoding="utf-8-sig").splitlines(), start=1):
        if not line.strip() or line.startswith(("#", *LONG_STAGES)):
            continue
        try:
            stage, seconds, cases, name = line.split()
            if stage not in AT_ONCE or not float(seconds) >= 0:
                raise ValueError(line)
            times[Test(stage, name)] = Time(float(seconds), int(cases))
        except ValueError:
            sys.exit(f"{TIMES}:{number}: expected a stage ({', '.join(AT_ONCE)}), seconds, a number of cases and a test")
    return times


def long_lines() -> list[str]:
    lines = TIMES.read_text(encoding="utf-8-sig").splitlines() if TIMES.exists() else []
    return [line for line in lines if line.startswith(LONG_STAGES)]


def seconds_of_long_files(are_alone: bool) -> dict[str, float]:
    """The time of the long tests that run alone, or of those that do not, by the name of their module."""
    sums: dict[str, float] = {}
    for stage, seconds, _, name, *_ in map(str.split, long_lines()):
        module = name.partition("::")[0]
        sums[module] = sums.get(module, 0.0) + (float(seconds) if stage == LONG_STAGES[are_alone] else 0.0)
    return sums


def record_long(notes: pathlib.Path) -> int:
    """The newest report of a file replaces its lines. Those of files that are gone are dropped."""
    lines: dict[tuple[str, str], list[str]] = {}
    for line in long_lines():
        stage, _, _, name, *_ = line.split()
        lines.setdefault((stage, name.partition("::")[0]), []).append(line)
    for report in sorted(notes.rglob("long-*.xml"), key=lambda path: path.stat().st_mtime):
        cases: dict[str, list[xml.etree.ElementTree.Element]] = {}
        for case in xml.etree.ElementTree.parse(report).iterfind(".//testcase[@classname]"):
            cases.setdefault(f"{case.attrib['classname']}::{case.attrib['name'].split('[')[0]}", []).append(case)
        for module in {name.partition("::")[0] for name in cases}:
            lines[report.stem, module] = [long_line(report.stem, name, cases[name]) for name in cases if name.startswith(f"{module}::")]
    kept = [line for (_, module), own in lines.items() if TIMES.parent.joinpath(*module.split(".")).with_suffix(".py").exists() for line in own]
    write(read_recorded(), sorted(kept, key=lambda line: line.split()[::3]))
    return 0


def long_line(stage: str, name: str, cases: list[xml.etree.ElementTree.Element]) -> str:
    seconds = sum(float(case.attrib["time"]) for case in cases)
    processor = sum(float(one.attrib["value"]) for case in cases for one in case.iterfind(".//property[@name='processor_seconds']"))
    return f"{stage} {seconds:.1f} {len(cases)} {name} {processor:.1f}"


def write(times: Times, of_long_tests: list[str]) -> None:
    lines = [f"{test.stage} {time.seconds:.2f} {time.cases} {test.name}" for test, time in sorted(times.items())]
    TIMES.write_text(HEADER + "".join(f"{line}\n" for line in lines + of_long_tests))


def read_reports(folder: pathlib.Path) -> Times:
    times: Times = {}
    for stage in AT_ONCE:
        report = folder / f"{stage}.xml"
        if not report.exists():
            continue
        for case in xml.etree.ElementTree.parse(report).iter("testcase"):
            function = case.attrib["name"].split("[")[0]
            test = Test(stage, f"{case.attrib['classname']}::{function}")
            before = times.get(test, Time())
            times[test] = Time(before.seconds + float(case.attrib["time"]), before.cases + 1)
    return times


def of_other_stages(recorded: Times, measured: Times) -> Times:
    """The records of the stages without a report. Rust's tests leave one only if cargo-nextest is installed."""
    stages = {test.stage for test in measured}
    return {test: time for test, time in recorded.items() if test.stage not in stages}


def cost(test: Test, time: Time) -> float:
    """The seconds that a test adds to `make test`."""
    return time.seconds / AT_ONCE[test.stage]


def slowness(stage: str, recorded: Times, measured: Times) -> float:
    """How many times as long as recorded the median test of a stage took in this run."""
    same = [test for test, time in measured.items() if test.stage == stage and time.cases == recorded.get(test, Time()).cases]
    ratios = [measured[test].seconds / recorded[test].seconds for test in same if recorded[test].seconds >= TELLING_SECONDS]
    return statistics.median(ratios or [1.0]) or 1.0


def corrected(recorded: Times, measured: Times) -> Times:
    """The times of a run as they would be on the machine of the records."""
    factors = {stage: slowness(stage, recorded, measured) for stage in AT_ONCE}
    return {test: Time(time.seconds / factors[test.stage], time.cases) for test, time in measured.items()}


def check(recorded: Times, measured: Times) -> int:
    counted = of_other_stages(recorded, measured)
    for test, time in measured.items():
        on_record = recorded.get(test, Time())
        if time.cases != on_record.cases:
            counted[test] = time
            continue
        counted[test] = on_record
        if time.seconds > STALE_FACTOR * on_record.seconds + STALE_SECONDS:
            print(f"budget: {test.name} took {time.seconds:.0f} s, and its record is {on_record.seconds:.0f} s")
    if new_count := sum(time != recorded.get(test) for test, time in counted.items()):
        print(f"budget: {new_count} tests are new or have other cases than recorded; `make test-times` records them")
    total = sum(cost(test, time) for test, time in counted.items())
    print(f"budget: the tests take {total:.0f} of {BUDGET_SECONDS} s")
    if total <= BUDGET_SECONDS:
        return 0
    print("budget: that is too much. Make tests quicker, or mark those `long` that are not a feature's main path. The dearest:")
    for test, time in sorted(counted.items(), key=lambda entry: -cost(*entry))[:10]:
        print(f"{cost(test, time):7.1f} s  {test.name}")
    return 1


def record(recorded: Times, measured: Times) -> int:
    if not measured:
        sys.exit("budget: no run has left its reports; run `make test` first")
    times = of_other_stages(recorded, measured) | measured
    write(times, long_lines())
    return check(times, {})


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("action", choices=["check", "record", "record-long"])
    parser.add_argument("reports", type=pathlib.Path, nargs="?")
    arguments = parser.parse_args()
    if arguments.action == "record-long":
        return record_long(arguments.reports)
    measured = read_reports(arguments.reports) if arguments.reports else {}
    action = check if arguments.action == "check" else record
    recorded = read_recorded()
    return action(recorded, corrected(recorded, measured))


if __name__ == "__main__":
    sys.exit(main())
