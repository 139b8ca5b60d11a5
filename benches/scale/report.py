"""The tables of docs/internals/scale.md. Each stands below a comment that names it; the text around them is not touched."""

import os
import pathlib
import re
from collections.abc import Callable, Sequence
from typing import TypeVar

import full_disks
import hard_disk
import many_objects
import repair
from cluster import MIB, NODES, RunFailed, Setup
from probes import Latency

Column = TypeVar("Column")


def table(heads: Sequence[str], columns: Sequence[Column], rows: dict[str, Callable[[Column], str]]) -> str:
    lines = [["", *heads], *([title, *map(cell, columns)] for title, cell in rows.items())]
    head, *body = (f"| {' | '.join(line)} |\n" for line in lines)
    return "".join([head, "|---" * (len(heads) + 1) + "|\n", *body])


def times(latency: Latency) -> str:
    return f"{latency.median_ms:,.0f} ms; {latency.longest_ms:,.0f} ms"


def caption(setup: Setup) -> str:
    model = re.search(r"^model name\s*: (.*)", pathlib.Path("/proc/cpuinfo").read_text(), re.MULTILINE)
    machine = f"{len(os.sched_getaffinity(0))} cores, {model[1] if model else 'of unknown make'}"
    return f"{NODES} nodes of {setup.disks_per_node} disks on one machine with {machine}.\n\n"


def of_full_disks(empty: full_disks.Figures, full: full_disks.Figures, seconds: float) -> str:
    rows: dict[str, Callable[[full_disks.Figures], str]] = {
        "time to start": lambda one: f"{one.start_seconds:,.1f} s",
        "small objects beside the chunks": lambda one: f"{one.objects:,}",
        "shards on the missing disk": lambda one: f"{one.shards_lost:,}",
        "chunks at the end: degraded; lost": lambda one: f"{one.degraded_chunks:,}; {one.lost_chunks:,}",
        f"elections in {seconds:,.0f} s": lambda one: f"{one.elections}",
        "failed requests": lambda one: f"{one.failed_requests:,} of {one.requests:,}",
        "S3 request: median; longest": lambda one: times(one.s3),
        "S3 request: 99th percentile": lambda one: f"{one.s3.p99_ms:,.0f} ms",
        "longest pause, against the empty cluster": lambda one: f"{one.s3.longest_ms / empty.s3.longest_ms:.2f}",
        "`status`: median; longest": lambda one: times(one.status),
        "`plan`: median; longest": lambda one: times(one.plan),
        "`safe-to-remove` of a node: median; longest": lambda one: times(one.safe_to_remove),
        "peak memory for each disk, on the node without metadata": lambda one: f"{one.mib_per_disk:,.0f} MiB",
        "the same on the largest node with a replica": lambda one: f"{one.mib_per_disk_with_replica:,.0f} MiB",
    }
    text = table(["empty", f"{full.chunks:,} chunks"], [empty, full], rows)
    return text + "\n" + of_hard_disks([one.on_hard_disk for one in (empty, full) if one.on_hard_disk])


def of_hard_disks(stores: list[hard_disk.Figures]) -> str:
    if not stores:
        return "A store on a hard disk was not measured.\n"
    rows: dict[str, Callable[[hard_disk.Figures], str]] = {
        "on a hard disk: time until it serves; seeks": lambda one: f"{one.start_seconds:,.1f} s; {one.start_seeks:,}",
        "time to write a new base": lambda one: f"{one.base_seconds:,.1f} s",
        "longest pause of its reactor meanwhile": lambda one: f"{one.longest_pause_ms:,.0f} ms",
    }
    return table([f"a store of {one.shards:,} shards" for one in stores], stores, rows)


def of_many_objects(figures: many_objects.Figures) -> str:
    tenth, full, catch_up = figures.tenth, figures.full, figures.catch_up
    rates: dict[str, Callable[[many_objects.Rates], str]] = {
        "state of a replica": lambda one: f"{one.state_mib:,.0f} MiB",
        "time to start; for one thread to hash a state": lambda one: f"{one.start_seconds:,.1f} s; {one.hash_seconds:,.0f} s",
        "memory of each node": lambda _: f"{figures.memory_mib:,} MiB" if figures.memory_mib else "not limited",
        "GETs a second": lambda one: f"{one.gets_per_second:,.0f}",
        "PUTs a second": lambda one: f"{one.puts_per_second:,.0f}",
        "failed requests": lambda one: f"{one.failed_requests:,}",
        "peak memory of the leader's node": lambda one: f"{one.leader_peak_mib:,.0f} MiB",
    }
    follower: dict[str, Callable[[many_objects.CatchUp], str]] = {
        f"needs a snapshot after {catch_up.absent_seconds:,.0f} s of absence": lambda one: "yes" if one.needed_snapshot else "no",
        "time to refill it after a wipe": lambda one: f"{one.refill.seconds:,.0f} s",
        "growth of memory meanwhile: leader": lambda one: f"{one.refill.leader_growth_mib:+,.0f} MiB",
        "growth of memory meanwhile: follower": lambda one: f"{one.refill.receiver_growth_mib:+,.0f} MiB",
        "the follower's peak, against its size before any load": lambda one: f"{one.refill.receiver_over_idle_mib:+,.0f} MiB",
        "elections; failed requests": lambda one: f"{one.elections}; {one.failed_requests:,}",
    }
    heads = [f"{one.objects:,} objects" for one in (tenth, full)]
    return table(heads, [tenth, full], rates) + "\n" + table([f"a follower, with {full.objects:,} objects"], [catch_up], follower)


def of_repair(figures: repair.Figures) -> str:
    def clients(seen: repair.Clients) -> str:
        return f"{seen.per_second:,.0f}; {seen.median_ms:,.0f} ms; {seen.p99_ms:,.0f} ms"

    rows: dict[str, Callable[[repair.Figures], str]] = {
        "bytes rebuilt; time": lambda one: f"{one.rebuilt_bytes / MIB:,.0f} MiB; {one.seconds:,.1f} s",
        "rate": lambda one: f"{one.bytes_per_second / MIB:,.1f} MiB/s",
        "rate that `durability` had predicted": lambda one: f"{one.predicted_bytes_per_second / MIB:,.1f} MiB/s",
        "clients before: requests a second; median; 99th percentile": lambda one: clients(one.before),
        "the same during the rebuild": lambda one: clients(one.during),
        "failed requests": lambda one: f"{one.before.failed + one.during.failed}",
    }
    return table(["beside clients, at the default share"], [figures], rows)


def write(page: pathlib.Path, name: str, text: str) -> None:
    marked = re.compile(rf"(?<=<!-- make scale: {name} -->\n).*?(?=<!-- end -->)", re.DOTALL)
    written, count = marked.subn(lambda _: text, page.read_text())
    if count != 1:
        raise RunFailed(f"{page} has no place for the table `{name}`")
    page.write_text(written)
