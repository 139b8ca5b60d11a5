"""Keeps asking a server how it is, in every way that an operator has, while something happens to its cluster.

    with Watch(a) as watch:
        c.kill()
        watch.until("degraded")
    watch.assert_never("DATA LOST")
"""

import re
import threading

from harness import wait_for
from machines import Machine

# What only a cluster with unreadable data, or without a place for new data, may say.
DISASTERS = ("DATA LOST", "FULL", "safe.unreadable", "data_unreadable", "data_damaged", "read_only", "no_room_to_rebuild", "chunks lost")
# What a cluster whose parts all work may not say either.
DAMAGE = (*DISASTERS, "degraded", "machine_down", "disk_dead", "replica_lagging", "no_quorum", "disk silent", "chunks degraded")


class Watch:
    """Collects what is said as short words: beginnings of `bixi status`, and codes of answers and findings."""

    def __init__(self, asked: Machine):
        self.asked, self.said, self.contradictions, self.errors = asked, [], [], []
        self.rounds = dict.fromkeys((self.by_command, self.by_overview, self.by_status, self.by_metrics), 0)
        self.has_ended = threading.Event()
        self.threads = [threading.Thread(target=self.keep_asking, args=(ask,)) for ask in self.rounds]

    def __enter__(self):
        for thread in self.threads:
            thread.start()
        try:
            self.more_rounds()
        except AssertionError:
            self.end()
            raise
        return self

    def __exit__(self, failure, *_):
        try:
            if not failure:
                self.more_rounds()
        finally:
            self.end()
        assert failure or not (self.errors or self.contradictions), (self.errors, self.contradictions)

    def end(self) -> None:
        self.has_ended.set()
        for thread in self.threads:
            thread.join()

    def more_rounds(self) -> None:
        """Waits until each way of asking has begun and ended once more."""
        before = dict(self.rounds)
        wait_for("all have asked", lambda: self.errors or all(self.rounds[ask] >= count + 2 for ask, count in before.items()))

    def until(self, word: str) -> None:
        """Waits until this is said anew."""
        known = len(self.said)
        try:
            wait_for(f"{word!r} is said", lambda: self.errors or word in self.said[known:])
        except AssertionError as error:
            error.add_note(f"said meanwhile: {list(dict.fromkeys(self.said[known:]))}")
            raise

    def assert_never(self, *words: str) -> None:
        assert not set(self.said) & set(words), list(dict.fromkeys(self.said))

    def keep_asking(self, ask) -> None:
        while not self.has_ended.wait(0.05):
            try:
                self.said.extend(ask())
            except (AssertionError, OSError) as error:
                self.errors.append(error)
                return
            self.rounds[ask] += 1

    def by_command(self) -> list:
        text = self.asked.command("status", text=True).stdout
        beginning = re.match(r"(DATA LOST|FULL|not checked|degraded|safe|whole|empty)?", text)[0]
        answer = "".join(re.findall(r"^Safe\?\s+(No\.|Not known yet)", text, re.MULTILINE))
        if answer != {"DATA LOST": "No.", "not checked": "Not known yet"}.get(beginning, ""):
            self.contradictions.append(text)
        return [beginning]

    def by_overview(self) -> list:
        overview = self.asked.api("overview")
        findings = overview["findings"]
        of_machines = [f"{one['code']} {one['machine']}" for one in findings if one["machine"]]
        return [overview["safe"]["sentence"]["code"], *(one["code"] for one in findings), *of_machines]

    def by_status(self) -> list:
        status = self.asked.api("status")
        silent = [disk for disk in status["disks"] if disk["state"] == "silent" and not (disk["starting"] or disk.get("awaited"))]
        return [f"chunks {state}" for state in ("degraded", "lost") if status["chunks"][state]] + ["disk silent"] * bool(silent)

    def by_metrics(self) -> list:
        page = self.asked.api.metrics()
        states = re.findall(r'^bixi_cluster_chunks\{state="(degraded|lost)"\} [1-9]', page, re.MULTILINE)
        return [f"chunks {state}" for state in states] + re.findall(r'^bixi_finding\{code="(\w+)"', page, re.MULTILINE)
