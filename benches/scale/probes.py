"""Requests that are repeated in the background, with their times and failures."""

import concurrent.futures
import contextlib
import dataclasses
import statistics
import sys
import threading
import time
from collections.abc import Callable, Iterator

from cluster import RequestFailed

# Failures of one probe that are printed; the others are only counted.
PRINTED_MAX = 5


@dataclasses.dataclass
class Probe:
    """Makes one request after the other, with a pause between them."""

    request: Callable[[int], object]
    """Takes how many came before it."""
    pause_seconds: float
    seconds: list[float] = dataclasses.field(default_factory=list)
    """Of each request, failed ones too."""
    failed: int = 0

    def attempt(self) -> bool:
        """Makes one request, and returns whether it succeeded."""
        began = time.monotonic()
        try:
            self.request(len(self.seconds))
            return True
        except RequestFailed as error:
            self.failed += 1
            if self.failed <= PRINTED_MAX:
                print(f"failed: {error}", file=sys.stderr)
            return False
        finally:
            self.seconds.append(time.monotonic() - began)

    def repeat(self, over: threading.Event) -> None:
        self.attempt()
        while not over.wait(self.pause_seconds):
            self.attempt()

    def until_success(self, deadline: float) -> None:
        while not self.attempt() and time.monotonic() < deadline:
            time.sleep(self.pause_seconds)


@dataclasses.dataclass
class Latency:
    median_ms: float
    p99_ms: float
    longest_ms: float


def latency(*probes: Probe) -> Latency:
    seconds = sorted(one for probe in probes for one in probe.seconds)
    return Latency(statistics.median(seconds) * 1000, seconds[len(seconds) * 99 // 100] * 1000, seconds[-1] * 1000)


@contextlib.contextmanager
def probing(*probes: Probe) -> Iterator[None]:
    """Runs each probe on a thread while the block lasts. A probe that breaks down ends the measurement."""
    over = threading.Event()
    with concurrent.futures.ThreadPoolExecutor(len(probes)) as threads:
        running = [threads.submit(probe.repeat, over) for probe in probes]
        try:
            yield
        finally:
            over.set()
        for one in running:
            one.result()
