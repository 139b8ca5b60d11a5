"""Faults for hours: `make soak HOURS=n`, or `soak.py --hours n [--ledger FILE]`.

The tests of faults run in parts, each time with a seed of its own; next is the part that is furthest from what is
wanted of it. What is counted is what tests say they came to and survived, in lines such as `count of kills: 20`. At the
end it says how the tests of each row of the fault table went, how much was wanted and reached, and which promises
were broken. With `--ledger` a line goes into the ledger. Ends with code 1 if anything failed, or if two hours or more
did not suffice for what is wanted. Files of what failed are kept, and it is said what repeats it.

What it leaves to others: what the tests are (tests/faults, tests/e2e, tests/clients/test_kill.py).
"""

import argparse
import collections
import dataclasses
import datetime
import math
import os
import pathlib
import random
import re
import shlex
import shutil
import subprocess
import sys
import time
import xml.etree.ElementTree

from harness import target_dir

ROOT = pathlib.Path(__file__).parent
# Modules, and the rows of the fault table that each puts to the test.
ROWS = {
    "clients.test_kill": "1",
    "faults.test_power_cut": "2",
    "faults.test_bad_disk": "3 4 5 13",
    "faults.test_silent_reads": "13",
    "e2e.test_full_disk": "6",
    "faults.test_rot": "7 11 12",
    "e2e.test_scrub": "7 12 20",
    "faults.test_damaged_replica": "8 9 10 19 20 28",
    "e2e.test_refilled_replica": "8 9 19",
    "faults.test_pause": "13 18",
    "faults.test_partition": "14 15 16",
    "faults.test_clock": "17",
    "e2e.test_zones": "21",
    "faults.test_second_loss": "22",
    "faults.test_node_of_seven": "1 22",
    "faults.test_overload": "23",
    "e2e.test_client_dies": "24",
    "e2e.test_compaction": "25",
    "faults.test_thrash": "25 26",
    "faults.test_leader_dies": "27",
    "e2e.test_drain": "29",
    "e2e.test_nodes": "29",
    "e2e.test_incarnations": "8 9 19",
    "e2e.test_node_volumes": "1 22",
    "e2e.test_upgrade": "30",
    "faults.test_scarcity": "31 32",
    "faults.test_mixed_up": "33",
    "faults.test_wrong_parity": "35",
    "faults.test_bad_peer": "36",
    "e2e.test_trash": "34",
    "faults.test_volumes": "2 13 17 18",
}
# What is wanted of a part is wanted of so many hours.
WANTED_HOURS = 2
# How the messages of tests begin that saw a promise broken. Other failures count as well, but not as these.
BROKEN = ["acked bytes lost", "wrong bytes served", "fenced writer acked"]
HAS_XFS = shutil.which("mkfs.xfs", path=f"{os.environ['PATH']}:/usr/sbin:/sbin") is not None
FILE_SYSTEMS = ["ext4", "xfs"] if HAS_XFS else ["ext4"]
ZOMBIE = "test_a_writer_that_was_away_for_longer_than_its_session_lives_writes_nothing_old"
SIMULATOR = "simulator"
# Bytes free on the disk, below which only small files of a failure are kept, and what is small.
ROOM, SMALL = 20 << 30, 16 << 20


@dataclasses.dataclass
class Part:
    """Tests that run together. Of a setting with several values one is drawn each time."""

    tests: str
    # The fault that is counted; without it the runs are.
    fault: str = ""
    wanted: int = 1
    settings: dict = dataclasses.field(default_factory=dict)
    runs: int = 0
    # Runs that failed or came to nothing.
    vain_runs: int = 0

    def progress(self, reached: dict, hours: float) -> float:
        """1 if all is there that is wanted. Runs in vain count a quarter of it: none is repeated for ever."""
        came = reached[self.fault] if self.fault else self.runs
        return came / (self.wanted * hours / WANTED_HOURS) + self.vain_runs / 4


def next_part(parts: list, reached: dict, hours: float, passed: float) -> Part:
    """The one that is furthest from what is wanted, the first of equals. Faults that are behind the clock, `passed` of
    `hours`, go before all else: when four fifths of the time are over, all of them are to be reached."""
    due = min(1.0, passed / hours / 0.8)
    behind = [part for part in parts if part.fault and part.progress(reached, hours) < due]
    return min(behind or parts, key=lambda part: part.progress(reached, hours))


def all_parts(args) -> list:
    cuts = {"BIXI_TEST_CUTS": args.cuts}
    return [
        Part("clients/test_kill.py", "kills", 400, {"BIXI_TEST_KILLS": args.kills}),
        Part("faults/test_power_cut.py", "power cuts on ext4", 60, {**cuts, "BIXI_TEST_FS": "ext4"}),
        Part("faults/test_power_cut.py", "power cuts on xfs", 60, {**cuts, "BIXI_TEST_FS": "xfs"}),
        Part("faults/test_partition.py", "partitions", 20),
        Part("faults/test_rot.py", "rot injections", 20),
        # A session lives for 30 s.
        Part(f"faults/test_pause.py::{ZOMBIE}", "zombie writers", 5, {"BIXI_TEST_PAUSE": range(40, 60)}),
        Part(SIMULATOR, wanted=4),
        Part("faults/test_pause.py", settings={"BIXI_TEST_PAUSE": range(5, 20)}),
        Part("faults/test_bad_disk.py"),
        Part("faults/test_silent_reads.py"),
        Part("faults/test_damaged_replica.py"),
        Part("faults/test_volumes.py", settings={"BIXI_TEST_FS": FILE_SYSTEMS}),
        Part("faults/test_leader_dies.py", settings={"BIXI_TEST_KILLS": range(3, 10)}),
        Part("faults/test_second_loss.py"),
        Part("faults/test_thrash.py", settings={"BIXI_TEST_TURNS": range(2, 6)}),
        Part("faults/test_node_of_seven.py"),
        Part("e2e/test_full_disk.py"),
        Part("e2e/test_zones.py"),
        Part("e2e/test_client_dies.py"),
        Part("e2e/test_drain.py"),
        Part("e2e/test_nodes.py"),
        Part("e2e/test_incarnations.py"),
        Part("e2e/test_node_volumes.py"),
        Part("e2e/test_upgrade.py"),
        Part("e2e/test_trash.py"),
        Part("e2e/test_scrub.py"),
        Part("e2e/test_refilled_replica.py"),
        Part("e2e/test_compaction.py"),
        Part("faults/test_clock.py"),
        Part("faults/test_overload.py"),
        Part("faults/test_scarcity.py"),
        Part("faults/test_mixed_up.py"),
        Part("faults/test_wrong_parity.py"),
        Part("faults/test_bad_peer.py"),
    ]


class Tally:
    """What was run and what became of it."""

    def __init__(self, parts: list, hours: float):
        self.wanted = {part.fault: math.ceil(part.wanted * hours / WANTED_HOURS) for part in parts if part.fault}
        self.reached, self.broken = collections.Counter(), collections.Counter()
        self.runs, self.failures, self.skipped = collections.Counter(), collections.Counter(), collections.Counter()
        self.failed, self.why_skipped = [], ""

    def take(self, report: pathlib.Path, again: str) -> None:
        """Counts the cases of a JUnit report. `again`: the command that repeats them, up to their names."""
        for case in xml.etree.ElementTree.parse(report).iter("testcase"):
            module, name = case.get("classname"), case.get("name")
            if (skipped := case.find("skipped")) is not None:
                self.skipped[module] += 1
                self.why_skipped = skipped.get("message", "")
                continue
            self.runs[module] += 1
            for fault, count in re.findall(r"^count of (.+): (\d+)$", case.findtext("system-out") or "", re.MULTILINE):
                self.reached[fault] += int(count)
            if wrong := [*case.findall("failure"), *case.findall("error")]:
                self.failures[module] += 1
                message = wrong[0].get("message", "")
                first = message.split("\n")[0][:200]
                self.broken.update(promise for promise in BROKEN if promise in message)
                path = ROOT / f"{module.replace('.', '/')}.py"
                self.fail(f"{module}::{name}: {first}", report.parent, f"{again} {shlex.quote(f'{path}::{name}')}")

    def fail(self, what: str, folder: pathlib.Path, again: str) -> None:
        self.failed.append(f"FAILED {what}\n  files: {folder}\n  again: {again}")
        print(self.failed[-1], flush=True)

    def lacking(self) -> list:
        return [fault for fault, count in self.wanted.items() if self.reached[fault] < count]

    def text(self) -> str:
        lines = [f"{'rows':>14}  {'cases':>6}  {'failed':>6}  {'skipped':>7}  module"]
        for module, rows in ROWS.items():
            counts = f"{self.runs[module]:6}  {self.failures[module]:6}  {self.skipped[module]:7}"
            lines.append(f"{rows:>14}  {counts}  {module}")
        lines += ["", f"{'wanted':>14}  {'reached':>7}"]
        for fault in self.wanted | self.reached:
            too_few = " (too few)" if fault in self.lacking() else ""
            lines.append(f"{self.wanted.get(fault, ''):>14}  {self.reached[fault]:7}  {fault}{too_few}")
        lines += ["", f"{len(self.failed)} failures: " + ", ".join(f"{self.broken[promise]} {promise}" for promise in BROKEN)]
        return "\n".join([*lines, *self.failed])


def run(part: Part, folder: pathlib.Path, seed: int, seconds: float, tally: Tally) -> None:
    """Runs the tests of a part, and begins none after so many seconds. One that hangs ends by its own limit."""
    rng = random.Random(seed)
    drawn = {name: rng.choice(value) if isinstance(value, (list, range)) else value for name, value in part.settings.items()}
    settings = {name: str(value) for name, value in {"BIXI_TEST_LONG": 1, "BIXI_TEST_SEED": seed, **drawn}.items()}
    words = [sys.executable, "-m", "pytest", "-c", str(ROOT / "pytest.ini"), "--on-disk"]
    again = shlex.join(["env", *(f"{name}={value}" for name, value in settings.items()), *words])
    report = folder / "report.xml"
    # A short name, because the paths of sockets below it are limited in length.
    more = [f"--basetemp={folder / 't'}", f"--junitxml={report}", "-o", "junit_logging=system-out"]
    more += [f"--session-timeout={math.ceil(seconds)}", str(ROOT / part.tests)]
    with open(folder / "output", "wb") as output:
        subprocess.run([*words, *more], env={**os.environ, **settings}, stdout=output, stderr=output)
    if report.exists():
        tally.take(report, again)
    else:
        tally.fail(f"{part.tests} left no report", folder, f"{again} {ROOT / part.tests}")


def simulate(folder: pathlib.Path, seed: int, seconds: int, tally: Tally) -> None:
    argv = [str(target_dir() / "release" / "bixi-sim"), "--from", str(seed), "--seconds", str(seconds)]
    done = subprocess.run(argv, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)
    (folder / "output").write_text(done.stdout)
    said = re.search(r"^(\d+) seeds, .*", done.stdout, re.MULTILINE)
    tally.reached["seeds of the simulator"] += int(said[1]) if said else 0
    if done.returncode != 0:
        tally.fail(f"{SIMULATOR}: {said[0] if said else 'it said nothing'}", folder, shlex.join(argv))


def step(part: Part, folder: pathlib.Path, seed: int, seconds: float, tally: Tally, args) -> None:
    """Runs a part once; its files stay only if it failed."""
    began, reached, failures, cases = time.monotonic(), tally.reached.copy(), len(tally.failed), tally.runs.total()
    shutil.rmtree(folder, ignore_errors=True)
    folder.mkdir(parents=True)
    if part.tests == SIMULATOR:
        simulate(folder, seed, args.sim_seconds, tally)
    else:
        run(part, folder, seed, seconds, tally)
    came, failures, cases = tally.reached - reached, len(tally.failed) - failures, tally.runs.total() - cases
    part.runs += 1
    part.vain_runs += bool(failures or part.fault and not came[part.fault])
    told = [f"{cases} cases", f"{failures} failures", *(f"{count} {what}" for what, count in came.items())]
    if not cases and not came:
        told.append(tally.why_skipped)
    print(f"{part.tests.split('::')[0]} in {time.monotonic() - began:.0f} s: {', '.join(told)}", flush=True)
    if not failures:
        shutil.rmtree(folder, ignore_errors=True)
    elif shutil.disk_usage(folder).free < ROOM:
        for path in folder.rglob("*"):
            if path.is_file() and path.stat().st_size > SMALL:
                path.unlink()


def enter(ledger: pathlib.Path, tally: Tally, hours: float, seed: int) -> None:
    commit = subprocess.run(["git", "rev-parse", "--short", "HEAD"], cwd=ROOT, capture_output=True, text=True)
    counts = [tally.runs.total(), *(tally.reached[fault] for fault in [*tally.wanted, "seeds of the simulator"])]
    row = [f"{datetime.date.today():%Y-%m-%d}", commit.stdout.strip() or "?", f"{hours:.1f} h", *counts]
    row += [*(tally.broken[promise] for promise in BROKEN), len(tally.failed), seed]
    with open(ledger, "a") as file:
        file.write("| " + " | ".join(map(str, row)) + " |\n")


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--hours", type=float, default=1.0)
    parser.add_argument("--seed", type=int, default=random.SystemRandom().randrange(1, 1 << 32))
    parser.add_argument("--cuts", type=int, default=10, help="crash images of a kind, each time")
    parser.add_argument("--kills", type=int, default=20, help="kills of a test, each time")
    parser.add_argument("--sim-seconds", type=int, default=30)
    parser.add_argument("--work", type=pathlib.Path, default=pathlib.Path.home() / ".cache" / "bixi-soak")
    parser.add_argument("--ledger", type=pathlib.Path, help="append a line to this file")
    args = parser.parse_args()
    parts = all_parts(args)
    tally, seeds, began = Tally(parts, args.hours), random.Random(args.seed), time.monotonic()
    if not HAS_XFS:
        print("mkfs.xfs is lacking (Debian: xfsprogs): there will be NO power cuts on XFS", flush=True)
        parts = [part for part in parts if part.settings.get("BIXI_TEST_FS") != "xfs"]
    number, hours = 0, 0.0
    while hours < args.hours:
        number += 1
        part = next_part(parts, tally.reached, args.hours, hours)
        left = (args.hours - hours) * 3600
        step(part, args.work / f"{args.seed}-{number}", seeds.randrange(1, 1 << 32), left, tally, args)
        hours = (time.monotonic() - began) / 3600
    print(f"\n{hours:.2f} hours, first seed {args.seed}\n{tally.text()}", flush=True)
    if args.ledger:
        enter(args.ledger, tally, hours, args.seed)
    return 1 if tally.failed or args.hours >= WANTED_HOURS and tally.lacking() else 0


if __name__ == "__main__":
    sys.exit(main())
