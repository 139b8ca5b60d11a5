"""Measures what clients notice of a sick disk, machine or link, in Bixi and in the MinIO on PATH. Needs root.

Each row gets three new machines. Under one steady load they are healthy, then sick, and then the sick machine is dead.
In the busy rows (busy_rows.py) they stay healthy, and get more load than their links or processors carry.
"""

import argparse
import contextlib
import dataclasses
import math
import pathlib
import shutil
import statistics
import sys
import tempfile
import time
from collections.abc import Callable

from busy_rows import BUSY_HEAD, measure_busy
from sick_stores import Bixi, Minio, SickStore
from tables import markdown, number, publish

import busy_hardware
from busy_cases import CASES
from hardware import Hardware, lacking
from steady_load import MIB, Gets, Request, SteadyLoad

SLOW_DISK_MS, SLOW_LINK_MBIT = 30, 10
# After each request. With the last, the five clients of Bixi make at most 17 requests a second.
PAUSE_S, LARGE_PAUSE_S, HARD_DISK_PAUSE_S = 0.05, 0.25, 0.3
WARM_UP_S = 1
# Longer than it takes to notice a dead machine.
AWAY_S = 6
# Bixi counts a chunk only when all of it is repaired, so a rate needs the whole repair.
REPAIR_PATIENCE_S = 90
HEAD = ["fault", "request", "healthy", "sick", "dead", "sick ÷ healthy", "sick ÷ dead", "longest", "failed"]


def stop_in_turn(store: SickStore, _: str) -> None:
    for name in (store.follower, store.leader, store.entry):
        store.wait_until_safe_to_stop(name)
        store.stop(name)
        time.sleep(AWAY_S / 2)
        store.start(name)


def kill_after_a_return(store: SickStore, victim: str) -> None:
    store.stop(store.leader)
    time.sleep(AWAY_S)
    store.start(store.leader)
    time.sleep(2)
    store.kill(victim)


def slow_down_disk(store: SickStore, victim: str) -> None:
    store.hardware.devices.delay(store.first_disk(victim), SLOW_DISK_MS)


@dataclasses.dataclass(frozen=True)
class Row:
    fault: Callable[[SickStore, str], None]
    # A fault that lasts is measured once the store has had time to notice it, and any other from its beginning.
    lasts: bool = True
    hits_leader: bool = False
    hits_owner: bool = False
    repairs: bool = False


ROWS = {
    "hanging-disk": Row(lambda store, victim: store.hardware.devices.freeze(store.first_disk(victim))),
    "slow-disk": Row(slow_down_disk),
    "slow-machine": Row(lambda store, victim: store.hardware.net.limit_machine(victim, SLOW_LINK_MBIT), hits_owner=True),
    "slow-leader": Row(slow_down_disk, hits_leader=True),
    "cut-link": Row(lambda store, victim: store.hardware.net.cut_link(victim, store.entry)),
    "stops-in-turn": Row(stop_in_turn, lasts=False),
    "owner-dies": Row(kill_after_a_return, lasts=False, hits_owner=True),
    "lost-disk": Row(lambda store, victim: store.lose_disk(victim), repairs=True),
}
GROUPS = {"sick": list(ROWS), "busy": list(CASES)}


@dataclasses.dataclass(frozen=True)
class Period:
    began: float
    ended: float

    def select(self, requests: list[Request]) -> list[Request]:
        """Those that were running at any time in it."""
        return [one for one in requests if one.began < self.ended and (one.ended or math.inf) > self.began]

    def times_ms(self, requests: list[Request]) -> list[float]:
        """Ascending, without failed requests. One that outlasts the period counts with its wait until the end."""
        return sorted((min(one.ended or math.inf, self.ended) - one.began) * 1000 for one in self.select(requests) if not one.error)

    def percentiles(self, requests: list[Request]) -> list[float]:
        times = self.times_ms(requests)
        return [statistics.median(times), times[math.ceil(len(times) * 0.99) - 1]] if times else []


def watch(seconds: float) -> Period:
    began = time.monotonic()
    time.sleep(seconds)
    return Period(began, time.monotonic())


def watch_repair(store: SickStore) -> tuple[Period, float]:
    """Until the repair ends or the time is up. Also returns its rate in MiB/s."""
    began = time.monotonic()
    whole = store.bytes_to_repair()
    while (left := store.bytes_to_repair()) and time.monotonic() < began + REPAIR_PATIENCE_S:
        time.sleep(0.5)
    ended = time.monotonic()
    return Period(began, ended), (whole - left) / MIB / (ended - began)


def ratios(times: list[float], base: list[float]) -> list[float]:
    return [own / other for own, other in zip(times, base, strict=False)]


def cell(values: list[float]) -> str:
    return " / ".join(map(number, values)) or "none"


@dataclasses.dataclass(frozen=True)
class Seen:
    """What one client saw of one fault, in milliseconds. A list is empty if no request succeeded."""

    # Each is the median and the 99th percentile.
    healthy: list[float]
    sick: list[float]
    dead: list[float]
    longest: list[float]
    failed: int

    def cells(self) -> list[str]:
        figures = [self.healthy, self.sick, self.dead, ratios(self.sick, self.healthy), ratios(self.sick, self.dead), self.longest]
        return [*map(cell, figures), str(self.failed)]


def seen(requests: list[Request], healthy: Period, sick: Period, dead: Period, since_fault: Period) -> Seen:
    longest = Period(since_fault.began, dead.ended).times_ms(since_fault.select(requests))[-1:]
    errors = [one.error for one in requests if one.error]
    if errors:
        print(f"the first failure: {errors[0]}", file=sys.stderr)
    return Seen(healthy.percentiles(requests), sick.percentiles(requests), dead.percentiles(requests), longest, len(errors))


def report(title: str, faults: dict[str, dict[str, Seen]], writes: bool) -> None:
    """Prints a row for each fault and client. The manual gets one row for each fault."""
    if not faults:
        return
    details = [[fault, client, *one.cells()] for fault, clients in faults.items() for client, one in clients.items()]
    print(markdown([f"{title}: {HEAD[0]}", *HEAD[1:]], details))
    names = list(next(iter(faults.values())))
    rows = [
        [
            fault,
            *(cell(ratios(clients[name].sick, clients[name].healthy)) for name in names),
            cell(sorted(ms for one in clients.values() for ms in one.longest)[-1:]),
            str(sum(one.failed for one in clients.values())),
        ]
        for fault, clients in faults.items()
    ]
    publish(f"make compare-sick, {title}", [f"{title}: sick ÷ healthy", *names, "longest", "failed"], rows, writes)


def load_seconds(options: argparse.Namespace) -> float:
    return float(WARM_UP_S + 3 * options.seconds + options.settle_seconds + AWAY_S)


def measure(store: SickStore, name: str, options: argparse.Namespace) -> tuple[str, dict[str, Seen]]:
    """Returns the title of the fault's row, and what each client saw."""
    row = ROWS[name]
    victim = store.leader if row.hits_leader else store.follower
    read_mib = options.fill_mib if row.repairs else math.ceil(load_seconds(options) / PAUSE_S * Gets.SIZE / MIB)
    clients = store.clients(victim if row.hits_owner else store.entry, read_mib)
    if row.repairs:
        for device in range(store.hardware.devices.count):
            store.hardware.devices.make_hard_disk(device)

    def pause_s(client: str) -> float:
        return HARD_DISK_PAUSE_S if row.repairs else LARGE_PAUSE_S if client == "PUT 1M" else PAUSE_S

    with SteadyLoad(clients, pause_s) as load:
        time.sleep(WARM_UP_S)
        healthy = watch(options.seconds)
        row.fault(store, victim)
        if row.repairs:
            sick, rate = watch_repair(store)
            name += f", repair at {number(rate)} MiB/s" if rate else ", no repair seen"
        elif row.lasts:
            time.sleep(options.settle_seconds)
            sick = watch(options.seconds)
        else:
            sick = Period(healthy.ended, watch(options.seconds).ended)
        store.kill(victim)
        time.sleep(min(AWAY_S, options.settle_seconds))
        periods = (healthy, sick, watch(options.seconds), Period(healthy.ended, sick.ended))
        return name, {client: seen(requests, *periods) for client, requests in load.requests.items()}


def parse() -> argparse.Namespace:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("--rows", nargs="+", choices=[*ROWS, *CASES, *GROUPS], default=list(GROUPS), help="default: all")
    parser.add_argument("--stores", nargs="+", choices=("Bixi", "MinIO"), help="default: Bixi, and MinIO if it is on PATH")
    parser.add_argument("--seconds", type=float, default=6, help="for how long each state is measured (default: 6)")
    parser.add_argument("--settle-seconds", type=float, default=15, help="from a fault to its measurement (default: 15)")
    parser.add_argument("--busy-seconds", type=float, default=20, help="for how long busy clients begin requests (default: 20)")
    parser.add_argument("--fill-mib", type=int, default=512, help="what is stored before a disk is lost (default: 512)")
    parser.add_argument("--dir", help="where the images of the disks lie (default: the temporary directory)")
    parser.add_argument("--write", action="store_true", help="replace the tables in the manual")
    options = parser.parse_args()
    if not (0 < options.seconds <= 120 and 0 <= options.settle_seconds <= 120 and options.fill_mib >= 16):
        parser.error("--seconds and --settle-seconds lie between 0 and 120, and --fill-mib is at least 16")
    if not 0 < options.busy_seconds <= 60:
        parser.error("--busy-seconds lies between 0 and 60")
    chosen = {name for word in options.rows for name in GROUPS.get(word, [word])}
    options.sick_rows, options.busy_rows = ([name for name in names if name in chosen] for names in (ROWS, CASES))
    if options.write and (options.sick_rows not in ([], list(ROWS)) or options.busy_rows not in ([], list(CASES))):
        parser.error("--write needs all rows of a table: --rows sick, --rows busy, or both")
    if not shutil.which("minio"):
        if "MinIO" in (options.stores or ()):
            parser.error("minio is not on PATH; `make clients` installs it")
        print("minio is not on PATH and is left out; `make clients` installs it", file=sys.stderr)
        options.stores = ["Bixi"]
    options.stores = options.stores or ["Bixi", "MinIO"]
    return options


def compare_sick(options: argparse.Namespace) -> None:
    tables: dict[str, dict[str, dict[str, Seen]]] = {title: {} for title in options.stores}
    # Two machines must hold three copies of all that the load writes.
    disk_mib = int(1024 + options.fill_mib + 10 * load_seconds(options))
    for name in options.sick_rows:
        for title, table in tables.items():
            if ROWS[name].hits_leader and title == "MinIO":
                continue
            print(f"{title}: {name}", file=sys.stderr)
            with contextlib.redirect_stdout(sys.stderr), contextlib.ExitStack() as stack:
                folder = pathlib.Path(stack.enter_context(tempfile.TemporaryDirectory(dir=options.dir))).resolve()
                hardware = stack.enter_context(Hardware(folder, mib=disk_mib))
                fault, clients = measure((Bixi if title == "Bixi" else Minio)(hardware, stack), name, options)
                table[fault] = clients
    print("Times are milliseconds. A pair is the median and the 99th percentile.\n")
    for title, table in tables.items():
        report(title, table, options.write)


def compare_busy(options: argparse.Namespace) -> None:
    table = []
    for name in options.busy_rows:
        for title in options.stores:
            print(f"{title}: {name}", file=sys.stderr)
            with contextlib.redirect_stdout(sys.stderr), tempfile.TemporaryDirectory(dir=options.dir) as folder:
                table.append(measure_busy(title, name, pathlib.Path(folder).resolve(), options.busy_seconds))
    print("Times are milliseconds. A pair is the median and the longest.\n")
    publish("make compare-sick, busy", BUSY_HEAD, table, options.write)


def main() -> None:
    options = parse()
    if reason := (options.sick_rows and lacking()) or (options.busy_rows and busy_hardware.lacking()):
        sys.exit(f"this benchmark cannot run here: {reason}")
    if options.sick_rows:
        compare_sick(options)
    if options.busy_rows:
        compare_busy(options)


if __name__ == "__main__":
    main()
