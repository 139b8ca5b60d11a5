"""`bixi cluster upgrade` on real nodes, with a script in systemctl's place; tests/packages has the real systemd.

The old program is the new one with a byte appended. The upgrade under load also starts from each released program.
"""

import concurrent.futures
import contextlib
import filecmp
import itertools
import json
import os
import pathlib
import pty
import shlex
import shutil
import subprocess
import threading

import botocore.exceptions
import pytest

from harness import LEVEL_37, RELEASES, Server, free_port, is_ready, noise, previous_program, program, wait_for

pytestmark = pytest.mark.long

UPGRADE = ("cluster", "upgrade", "--unit", "{node}", "--settle", "4")
EVERYWHERE = ("--ssh", "env NODE={node} sh -c")
UNANSWERED = (botocore.exceptions.EndpointConnectionError, botocore.exceptions.ConnectionClosedError)
# 56ca26d does not finish its responses when it stops.
CUT_SHORT = (botocore.exceptions.ResponseStreamingError, botocore.exceptions.IncompleteReadError)
# A leader of b36beed3 takes busy processors for a slow link, and no node may stop while such a verdict lasts.
OLD_PROGRAMS = ["present", *(pytest.param(release, marks=[pytest.mark.alone] if release == LEVEL_37 else []) for release in RELEASES)]


class Unit(Server):
    """A node with a program of its own."""

    def __init__(self, folder: pathlib.Path, first: "Unit | None", old: str):
        super().__init__(folder, 1)
        self.name, self.program = folder.name, folder / "bixi"
        shutil.copy(old, self.program)
        with self.program.open("ab") as file:
            file.write(b"\0")
        how = ["join", first.command("cluster", "token").stdout.strip()] if first else ["init"]
        where = ["--name", self.name, "--internal-addr", f"127.0.0.1:{free_port()}"]
        subprocess.run([self.program, "cluster", *how, *self.dirs, *where], check=True)
        self.start_after("")

    def start_after(self, line: str):
        (self.folder / "start").write_text(f"{line}\nexec ./bixi {shlex.join(self.argv()[1:])}\n")

    def break_new_program(self, condition: str = "true"):
        self.start_after(f"{condition} && cmp -s bixi {shlex.quote(program())} && export BIXI_REDUNDANCY=unknown")

    def systemctl(self, verb: str) -> str:
        return subprocess.check_output([self.folder.parent / "systemctl", verb, self.name], text=True).strip()

    def is_upgraded(self) -> bool:
        return filecmp.cmp(f"/proc/{self.systemctl('show')}/exe", program(), shallow=False)

    def upgrade(self, *flags) -> subprocess.CompletedProcess:
        return self.command(*UPGRADE, *flags, text=True)


@pytest.fixture
def cluster(tmp_path, monkeypatch):
    shutil.copy(pathlib.Path(__file__).with_name("systemctl.sh"), tmp_path / "systemctl")
    monkeypatch.setenv("PATH", f"{tmp_path}:{os.environ['PATH']}")
    monkeypatch.setenv("UNITS", str(tmp_path))
    units = []

    def start(names: str, old: str = program()) -> list:
        for name in names:
            units.append(Unit(tmp_path / name, units[0] if units else None, old))
            units[-1].systemctl("restart")
            wait_for("the node is ready", lambda: is_ready(units[-1].admin))
        units[0].client().create_bucket(Bucket="bucket")
        wait_for("all disks are in use", lambda: {disk["state"] for disk in units[0].status()["disks"]} == {"in"})
        if len(units) >= 3:
            assert units[0].command("cluster", "set-redundancy", "copies:3").returncode == 0
            wait_for("three replicas answer", lambda: units[0].status()["meta"]["answering"] == 3, pause=0.5)
        (tmp_path / "restarts").write_text("")
        return units

    yield start
    for unit in units:
        unit.systemctl("stop")


def restarts(folder: pathlib.Path) -> list:
    return (folder / "restarts").read_text().split()


@contextlib.contextmanager
def load(units: list, also_retried: tuple):
    """Writes and reads through all nodes. Like a load balancer it takes the next node if a connection is refused or
    closed unanswered. No error response is retried."""
    clients, is_over = itertools.cycle([unit.client() for unit in units]), threading.Event()

    def call(request):
        try:
            return request(next(clients))
        except UNANSWERED + also_retried:
            return request(next(clients))

    def body(number: int) -> bytes:
        return noise(str(number), (100, 20_000, 300_000)[number % 3])

    def check(number: int):
        assert call(lambda s3: s3.get_object(Bucket="bucket", Key=str(number))["Body"].read()) == body(number)

    def write(number: int):
        call(lambda s3: s3.put_object(Bucket="bucket", Key=str(number), Body=body(number)))

    def work() -> int:
        count = 0
        while not is_over.wait(0.02):
            write(count)
            check(count // 2)
            count += 1
        return count

    with concurrent.futures.ThreadPoolExecutor() as pool:
        working = pool.submit(work)
        try:
            yield
        finally:
            is_over.set()
    assert working.result() > 20
    for number in range(working.result()):
        check(number)


def test_one_node_is_changed_only_by_a_program_that_works(cluster, tmp_path):
    (unit,) = cluster("a")
    planned = unit.upgrade("--dry-run", "--output", "json")
    assert (planned.returncode, json.loads(planned.stdout)["upgraded"]) == (8, ["a"])
    assert "does not run here" in unit.upgrade("--program", "/bin/true").stderr
    assert "nothing was changed" in unit.upgrade("--ssh", "false {node}").stderr
    assert [unit.upgrade(*flags).returncode for flags in (("--program", "/dev/zero"), ("--ssh", "false"))] == [2, 2]
    assert "On a: " in unit.command("cluster", "upgrade", "--unit", "absent", text=True).stdout
    assert restarts(tmp_path) == []

    done = unit.upgrade()
    assert done.returncode == 0 and unit.is_upgraded(), done
    assert unit.upgrade().returncode == 0 and restarts(tmp_path) == ["a"]


def test_a_node_that_does_not_start_gets_its_old_program_back(cluster):
    (unit,) = cluster("a")
    unit.break_new_program()
    failed = unit.upgrade()
    assert failed.returncode == 1 and "taken back" in failed.stderr and not unit.is_upgraded(), failed


@pytest.mark.timeout(900)
@pytest.mark.parametrize("release", OLD_PROGRAMS)
def test_no_request_fails_while_three_nodes_are_upgraded_and_taken_back(cluster, tmp_path, release):
    old = program() if release == "present" else previous_program(release)
    if not os.path.exists(old):
        pytest.skip(f"`make previous` builds the program of {release}")
    units = cluster("abc", old)
    first = units[0]
    with load(units, CUT_SHORT if release == "56ca26d" else ()):
        wait_for("any node may stop", lambda: first.upgrade("--dry-run").returncode == 8, pause=1)
        term = first.status()["meta"]["term"]
        planned = json.loads(first.upgrade("--dry-run", "--output", "json").stdout)["upgraded"]
        # The second node fails, whichever that is: the order depends on the leader, which may change at any time.
        for unit in units:
            unit.break_new_program("[ $(wc -l <../restarts) = 2 ]")
        failed = first.upgrade(*EVERYWHERE)
        order = list(dict.fromkeys(restarts(tmp_path)))
        assert failed.returncode == 1 and len(order) == 2 and restarts(tmp_path) == order + order[::-1], failed
        assert order == planned[:2] or first.status()["meta"]["term"] != term, planned
        assert not any(unit.is_upgraded() for unit in units)
        for unit in units:
            unit.start_after("")
        done = first.upgrade(*EVERYWHERE)
        assert done.returncode == 0 and all(unit.is_upgraded() for unit in units), done
        back = first.upgrade(*EVERYWHERE, "--program", f"{first.program}.previous")
        assert back.returncode == 0 and not any(unit.is_upgraded() for unit in units), back


def test_nothing_restarts_while_a_node_is_needed_or_another_is_down(cluster, tmp_path):
    first, second = cluster("ab")
    refused = first.upgrade()
    assert refused.returncode == 4 and "--yes" in refused.stderr, refused
    second.systemctl("stop")
    wait_for("it is missed", lambda: "silent" in [disk["state"] for disk in first.status()["disks"]])
    assert "of b is silent" in first.upgrade("--yes").stderr and restarts(tmp_path) == []


def test_an_operator_without_systemd_is_led_through_the_nodes(cluster):
    (unit,) = cluster("a")
    keyboard, terminal = pty.openpty()
    flags = ["--unit", "absent", "--settle", "4", "--admin-addr", unit.admin, "--credentials", unit.credentials_path]
    with subprocess.Popen([program(), "cluster", "upgrade", *flags], stdin=terminal, stdout=subprocess.PIPE, text=True) as guide:
        asked = guide.stdout.readline()
        unit.systemctl("restart")
        os.write(keyboard, b"\n")
        assert asked.startswith("On a: ") and "finalize" in guide.stdout.read()
    assert guide.returncode == 0 and is_ready(unit.admin)
