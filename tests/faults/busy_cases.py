"""The ways in which a healthy cluster is kept too busy, and what it does then. Tests and `make compare-sick` share them."""

import dataclasses
import re
import threading

from busy_hardware import HOST, NODES, ROUND_TRIP_MS
from busy_load import LARGE, SMALL, BusyLoad
from steady_load import KIB

VERDICTS = {"disk_slow", "disk_hanging", "machine_slow", "link_slow", "link_cut", "class_slow"}
VERDICT_LINE = re.compile(r"sick_parts: (.*?) measure_us=")
UPLOADS = 10
# A guest and a program on a mount that write now and then, beside the load that fills a link.
LIGHT = {"count": 1, "size": 32 * KIB, "pause_s": 0.2}


@dataclasses.dataclass(frozen=True)
class Case:
    """Clients enter at one follower, the gateway. Unless said otherwise they run on its machine, and bypass its link."""

    limits_links: bool = False
    limits_processors: bool = False
    hits_only_gateway: bool = False
    # S3's clients are outside, and their bytes cross the gateway's link too.
    shares_link: bool = False

    @property
    def round_trip_ms(self) -> float:
        return ROUND_TRIP_MS if self.limits_links and not self.hits_only_gateway else 0

    def limited(self, gateway: str) -> str:
        return gateway if self.hits_only_gateway else NODES + HOST

    def limit(self, hardware, gateway: str, pids: dict) -> None:
        if self.limits_links:
            hardware.limit_links(self.limited(gateway))
        for name, pid in pids.items():
            if self.limits_processors and name in self.limited(gateway):
                hardware.limit_processor(name, pid)

    def add_s3(self, load: BusyLoad, gateway: str, uploads: int = UPLOADS, size: int = LARGE) -> None:
        load.add_uploads(gateway, uploads, size, self.shares_link)
        load.add_downloads(gateway, 2, size, self.shares_link)
        load.add_downloads(gateway, 1, SMALL, self.shares_link, LIGHT["pause_s"])


CASES = {
    "full-links": Case(limits_links=True),
    "full-links-shared": Case(limits_links=True, shares_link=True),
    "gateway-link": Case(limits_links=True, hits_only_gateway=True),
    "gateway-link-shared": Case(limits_links=True, hits_only_gateway=True, shares_link=True),
    "fifth-of-a-core": Case(limits_processors=True),
    "gateway-core": Case(limits_processors=True, hits_only_gateway=True),
}


def add_guest_and_mount(load: BusyLoad, gateway, tree) -> None:
    load.add_volume_writes(gateway, **LIGHT)
    load.add_file_writes(tree, gateway.name, **LIGHT)


class Watch:
    """What the cluster says of itself while its `with` block lasts. The leader is asked on its own machine."""

    def __init__(self, net, nodes: list):
        self.net, self.nodes, self.leader = net, nodes, nodes[0]
        self.findings, self.terms, self.co_located_max, self.errors = set(), set(), 0, []
        self.verdicts, self.is_over = set(), threading.Event()

    def __enter__(self):
        self.log_starts = {node: node.log.stat().st_size for node in self.nodes}
        self.look()
        self.thread = threading.Thread(target=self.keep_looking, daemon=True)
        self.thread.start()
        return self

    def __exit__(self, *_):
        self.is_over.set()
        self.thread.join()
        self.look()
        for node, start in self.log_starts.items():
            self.verdicts.update(VERDICT_LINE.findall(node.log.read_bytes()[start:].decode(errors="replace")))

    def keep_looking(self) -> None:
        while not self.is_over.wait(1):
            self.look()

    def look(self) -> None:
        try:
            with self.net.inside(self.leader.name):
                status, findings = self.leader.api("status"), self.leader.findings()
        except (AssertionError, OSError) as error:
            self.errors.append(f"status: {error!r}")
            return
        self.terms.add(status["meta"]["term"])
        self.co_located_max = max(self.co_located_max, status["chunks"]["crowded"])
        self.findings |= {(code, machine) for code, machine in findings if code in VERDICTS}

    def elections(self) -> int:
        return max(self.terms) - min(self.terms)

    def blames(self, excused: str | None = None) -> list:
        """The verdicts of logs and findings, but for those on the machine `excused` and on its links."""
        if not excused:
            return sorted(self.verdicts) + sorted(self.findings, key=str)
        own = re.compile(rf"machine {excused} is slow|the link between ({excused} and \w+|\w+ and {excused}) is \w+")
        # A finding names only one end of a link, so links are judged by the log.
        findings = {one for one in self.findings if one != ("machine_slow", excused) and not one[0].startswith("link_")}
        return sorted(one for one in self.verdicts if not own.fullmatch(one)) + sorted(findings, key=str)
