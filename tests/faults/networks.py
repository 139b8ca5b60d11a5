"""A cluster whose processes each live in a network namespace of their own, for tests as root.

    net = Networked(folder).start()
    net.cut_off("meta-1")                 nothing goes in or out between it and the other servers
    net.deafen("meta-1")                  it is heard and hears nothing
    net.lose(30)                          of a hundred packets between servers thirty are lost
    net.heal()

The cluster is founded by `bixi dev`; then its processes are started one by one, each in its
namespace, with addresses of a network that this machine's bridge joins. The gateways for clients stay
open whatever is cut.

Promise: only namespaces, links and processes that this module made are undone by `stop`.
"""

import contextlib
import ctypes
import json
import os
import pathlib
import shutil
import signal
import subprocess
import time

from devices import run
from harness import Access, Cluster, boto3_client, command, is_ready, program, wait_for

TABLE = "inet bixitest"
CLONE_NEWNET = 0x40000000
LIBC = ctypes.CDLL(None, use_errno=True)


def lacking() -> str:
    """Why such networks cannot be had here; empty if they can."""
    if os.geteuid() != 0:
        return "needs root for network namespaces"
    for tool in ("ip", "nft", "tc"):
        if shutil.which(tool, path="/usr/sbin:/sbin:" + os.environ["PATH"]) is None:
            return f"needs {tool}"
    name = f"bxp{os.getpid()}"
    if subprocess.run(["ip", "netns", "add", name], capture_output=True).returncode != 0:
        return "network namespaces are not permitted"
    rules = f"add table {TABLE}; add chain {TABLE} i {{ type filter hook input priority 0; }}"
    tried = subprocess.run(["ip", "netns", "exec", name, "nft", rules], capture_output=True)
    subprocess.run(["ip", "netns", "del", name], check=True)
    return "" if tried.returncode == 0 else "nftables do not work here"


def token_bucket(mbit: int, burst_kib: int = 4, queue_ms: int = 50) -> tuple:
    """The words of `tc` for a link of this rate."""
    return "root", "tbf", "rate", f"{mbit}mbit", "burst", f"{burst_kib}kb", "latency", f"{queue_ms}ms"


def enter_namespace(file) -> None:
    if LIBC.setns(file.fileno(), CLONE_NEWNET) != 0:
        raise OSError(ctypes.get_errno(), f"cannot enter {file.name}")


class Namespaces:
    """One network namespace for each name, on a bridge that the test's own namespace is on too."""

    def __init__(self, names=()):
        self.bridge = f"bx{os.getpid() % 100000}"
        # An otherwise unused part of 10/8, chosen by pid because several tests may run at once.
        self.net = f"10.{64 + os.getpid() // 250 % 128}.{os.getpid() % 250}"
        self.names, self.address = list(names), {}
        self.undo_limits = []

    def build_networks(self) -> None:
        run("ip", "link", "add", self.bridge, "type", "bridge")
        run("ip", "addr", "add", f"{self.net}.254/24", "dev", self.bridge)
        run("ip", "link", "set", self.bridge, "up")
        for number, name in enumerate(self.names, 1):
            self.address[name] = f"{self.net}.{number}"
            space, here, there = self.space(name), f"{self.bridge}h{number}", f"{self.bridge}n{number}"
            run("ip", "netns", "add", space)
            run("ip", "link", "add", here, "type", "veth", "peer", "name", there)
            run("ip", "link", "set", here, "master", self.bridge, "up")
            run("ip", "link", "set", there, "netns", space)
            run("ip", "-n", space, "addr", "add", f"{self.address[name]}/24", "dev", there)
            run("ip", "-n", space, "link", "set", there, "up")
            run("ip", "-n", space, "link", "set", "lo", "up")

    def remove_networks(self) -> None:
        for number, name in enumerate(self.names, 1):
            # A namespace lives on while a socket lingers in it, and would keep this name from the next test.
            subprocess.run(["ip", "link", "del", f"{self.bridge}h{number}"], capture_output=True)
            subprocess.run(["ip", "netns", "del", self.space(name)], capture_output=True)
        subprocess.run(["ip", "link", "del", self.bridge], capture_output=True)

    def space(self, name: str) -> str:
        return f"{self.bridge}-{name}"

    @contextlib.contextmanager
    def inside(self, name: str):
        """The sockets and processes that this thread makes meanwhile belong to that machine, and stay there."""
        with open("/proc/thread-self/ns/net") as home, open(f"/run/netns/{self.space(name)}") as there:
            enter_namespace(there)
            try:
                yield
            finally:
                enter_namespace(home)

    def port(self, name: str) -> str:
        """The bridge's end of a machine's link."""
        return f"{self.bridge}h{self.names.index(name) + 1}"

    def sent_bytes(self, name: str) -> int:
        """All that has left a machine. A batch of packets counts with the headers of one."""
        return int(pathlib.Path(f"/sys/class/net/{self.port(name)}/statistics/rx_bytes").read_text())

    def received_bytes(self, name: str) -> int:
        """All that its link has let through to a machine."""
        return int(pathlib.Path(f"/sys/class/net/{self.port(name)}/statistics/tx_bytes").read_text())

    @contextlib.contextmanager
    def delayed(self, folder: pathlib.Path, round_trip_ms: float):
        """Gives any two machines this round trip, which crosses two links twice. When it ends they are cut off."""
        line = folder / "delay_line"
        run("cc", "-O2", "-o", line, pathlib.Path(__file__).with_name("delay_line.c"))
        # A bridge would otherwise take the address of one of its ports, which are about to change.
        run("ip", "link", "set", self.bridge, "address", "02:00:00:00:00:fe")
        with contextlib.ExitStack() as stack:
            for number, name in enumerate(self.names, 1):
                own_bridge, near, far = (f"{self.bridge}{kind}{number}" for kind in "dab")
                argv = [line, near, far, str(round(round_trip_ms * 1000 / 4))]
                process = stack.enter_context(subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE))
                assert process.stdout.readline(), f"the delay of {name} ended with {process.wait()}"
                run("ip", "link", "add", own_bridge, "up", "type", "bridge")
                stack.callback(run, "ip", "link", "del", own_bridge)
                for device, bridge in ((self.port(name), own_bridge), (near, own_bridge), (far, self.bridge)):
                    run("ip", "link", "set", device, "master", bridge, "up")
            yield

    def rules(self, name: str, *rules: str) -> None:
        """Replaces the rules of a process's namespace."""
        lines = [f"add table {TABLE}", f"delete table {TABLE}", f"add table {TABLE}"]
        for chain, hook in [("i", "input"), ("o", "output")]:
            lines.append(f"add chain {TABLE} {chain} {{ type filter hook {hook} priority 0; }}")
        lines += [f"add rule {TABLE} {rule}" for rule in rules]
        run("ip", "netns", "exec", self.space(name), "nft", "; ".join(lines))

    def others(self, name: str) -> str:
        return "{ " + ", ".join(self.address[other] for other in self.names if other != name) + " }"

    def cut_off(self, name: str) -> None:
        self.rules(name, f"i ip saddr {self.others(name)} drop", f"o ip daddr {self.others(name)} drop")

    def deafen(self, name: str) -> None:
        self.rules(name, f"i ip saddr {self.others(name)} drop")

    def silence(self, name: str) -> None:
        self.rules(name, f"o ip daddr {self.others(name)} drop")

    def lose(self, percent: int) -> None:
        for name in self.names:
            self.rules(name, f"i ip saddr {self.others(name)} numgen random mod 100 < {percent} drop")

    def cut_link(self, name: str, other: str) -> None:
        self.rules(name, f"i ip saddr {self.address[other]} drop", f"o ip daddr {self.address[other]} drop")

    def limit_machine(self, name: str, mbit: int, burst_kib: int = 4, queue_ms: int = 50) -> None:
        """Everything to and from it, also of clients, shares this rate in each direction."""
        number = self.names.index(name) + 1
        for where, device in (((), f"{self.bridge}h{number}"), (("-n", self.space(name)), f"{self.bridge}n{number}")):
            run("tc", *where, "qdisc", "add", "dev", device, *token_bucket(mbit, burst_kib, queue_ms))
            self.undo_limits.append(("tc", *where, "qdisc", "del", "dev", device, "root"))

    def limit_batches(self, name: str, kib: int) -> None:
        """The kernel passes packets on in batches. A limited link takes those apart that are larger than its burst."""
        device = f"{self.bridge}n{self.names.index(name) + 1}"
        run("ip", "-n", self.space(name), "link", "set", device, "gso_max_size", kib << 10)

    def limit_link(self, name: str, other: str, mbit: int) -> None:
        """Routes what the two send each other over a cable of their own, which has this rate."""
        cable = f"slow{len(self.undo_limits)}"
        run("ip", "-n", self.space(name), "link", "add", cable, "type", "veth", "peer", cable, "netns", self.space(other))
        self.undo_limits.append(("ip", "-n", self.space(name), "link", "del", cable))
        for end in (name, other):
            run("ip", "-n", self.space(end), "link", "set", cable, "up")
            run("tc", "-n", self.space(end), "qdisc", "add", "dev", cable, *token_bucket(mbit))
        for end, far in ((name, other), (other, name)):
            run("ip", "-n", self.space(end), "route", "add", self.address[far], "dev", cable, "src", self.address[end])

    def heal(self) -> None:
        while self.undo_limits:
            run(*self.undo_limits.pop())
        for name in self.names:
            self.rules(name)


class Networked(Namespaces):
    """Three metaservers, some chunkservers, one S3 gateway."""

    def __init__(self, folder: pathlib.Path, *, chunk: int = 4, redundancy: str = "copies:3"):
        super().__init__()
        self.folder = folder
        self.cluster = Cluster(folder / "cluster", meta=3, chunk=chunk, redundancy=redundancy)
        self.processes, self.argv, self.listens = {}, {}, {}

    def start(self) -> "Networked":
        self.cluster.start()
        self.cluster.stop()
        described = self.cluster.description["processes"]
        self.names = [process["name"] for process in described]
        try:
            self.build_networks()
            self.move(described)
            for name in self.names:
                self.launch(name)
            wait_for("the cluster is up", lambda: is_ready(self.admin))
        except BaseException:
            self.stop()
            raise
        return self

    def move(self, described) -> None:
        """Writes every process's new address wherever it stands."""
        paths = {process["name"]: pathlib.Path(process["data"][0]) / "process.json" for process in described}
        specs = {name: json.loads(path.read_text()) for name, path in paths.items()}
        text = json.dumps(specs)
        for name, spec in specs.items():
            for old in filter(None, [spec["listen"], spec["admin"]]):
                text = text.replace(old, f"{self.address[name]}:{old.split(':')[1]}")
        for name, spec in json.loads(text).items():
            paths[name].write_text(json.dumps(spec))
            self.argv[name] = [program(), "node", "--spec", str(paths[name])]
            self.listens[name] = spec["listen"]
        gateway = json.loads(text)["s3"]
        self.s3, self.admin = gateway["listen"], gateway["admin"]

    def launch(self, name: str) -> None:
        log = open(self.folder / f"{name}.log", "ab")
        # `ip netns exec` becomes the program: the pid is the program's.
        argv = ["ip", "netns", "exec", self.space(name), *self.argv[name]]
        self.processes[name] = subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=log, stderr=log)

    def restart(self, names: list) -> None:
        """kill -9 of all of them at once; returns when there is a leader again."""
        for name in names:
            self.processes[name].kill()
        for name in names:
            self.processes[name].wait(60)
            self.launch(name)
        wait_for("there is a leader again", lambda: is_ready(self.admin) and self.status()["meta"]["leader"])

    def stop(self) -> None:
        for process in self.processes.values():
            if process.poll() is None:
                process.send_signal(signal.SIGKILL)
        for process in self.processes.values():
            process.wait(60)
        self.remove_networks()
        self.cluster.stop()

    def client(self, attempts: int = 1, **config):
        keys = self.cluster.access
        return boto3_client(Access(self.s3, keys.access_key, keys.secret_key), attempts, **config)

    def status(self) -> dict:
        done = command(["status", "--output", "json"], self.admin, self.cluster.data("s3") / "credentials")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def leader(self) -> str:
        return wait_for("there is a leader", lambda: self.status()["meta"]["leader"])


def settled(net: Networked, seconds: float = 3.0) -> int:
    """Waits until there is a leader whose term stays, and returns the term."""
    term, since = None, time.monotonic()

    def is_settled():
        nonlocal term, since
        now = net.status()["meta"]
        if (now["leader"], now["term"]) != term or not now["leader"]:
            term, since = (now["leader"], now["term"]), time.monotonic()
        return time.monotonic() - since > seconds

    wait_for("one leader stays", is_settled, pause=0.2)
    return term[1]
