"""Five machines, each in a network namespace and with two disks, go through an operator's first year under S3, volume and
file load. The operator has only `bixi` commands, the power switch and the disks.

Nothing acknowledged is lost, and no planned event fails a request. After each event `status`, `doctor`,
/health/ready and the console's list of machines agree with what the test knows it has done.
"""

import contextlib
import json
import re
import shutil
import time

import pytest

import devices
import networks
from harness import PATIENCE, stays, wait_for
from ledger import BUCKET, Ledger, Load
from machines import CONFLICT, FileSystem, Machine, errors, get, holds_replica, issue_certificate, keys_in
from signs import words
from site_clients import Balancer, Guest, HardMount

WHY_NOT = devices.lacking() or networks.lacking()
pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(2400, func_only=True)]
pytestmark.append(pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT))

DISK_MIB = 4096
# It stands for the ten minutes in the events that outlast them.
SHORT_DELAY_S = 15
# True or not by how busy the one real machine is.
OF_THE_LOAD = {"disk_slow", "disk_filling"}


class Host(Machine):
    """All have the same ports, each on its own address."""

    nfs_port = 2049

    def __init__(self, folder, name: str, net: networks.Namespaces, mounts: list):
        super().__init__(folder, name, [mount / "data" for mount in mounts])
        self.host, self.key_file = net.address[name], folder / "credentials"
        self.s3, self.admin, self.internal, self.nbd = (f"{self.host}:{port}" for port in (9000, 9001, 9100, 10809))
        # `ip netns exec` would give it mounts of its own, which it would keep when the test unmounts a disk.
        self.wrapper = ["nsenter", f"--net=/run/netns/{net.space(name)}"]
        self.extra = ["--nfs-addr", f"{self.host}:{self.nfs_port}", "--nfs-allow", f"{net.net}.0/24", "--nfs-no-root-squash"]
        self.extra += ["--stop-delay", "4"]

    def is_running(self) -> bool:
        return self.process.poll() is None


class Site:
    """The machines, their clients, and the facts."""

    def __init__(self, folder, stack: contextlib.ExitStack):
        self.folder, self.stack, self.net = folder, stack, networks.Namespaces("abcde")
        stack.callback(self.net.remove_networks)
        self.net.build_networks()
        # The disks of b can die.
        self.devices = stack.enter_context(devices.Devices(folder, count=2, mib=DISK_MIB))
        self.devices.command("record off")
        # Also a disk that is added late is unmounted only after the servers have ended.
        self.mounted = stack.enter_context(contextlib.ExitStack())
        self.file_systems, self.hosts = {}, []
        for name in self.net.names:
            mounts = self.devices.mounts if name == "b" else [self.new_disk(f"{name}{number}").path for number in (1, 2)]
            self.hosts.append(Host(folder, name, self.net, mounts))
        self.ledger, self.events, self.secrets = Ledger(), 0, []
        # The facts that no process shows: the disks that are not `in`, and the machines that are cut off or in maintenance.
        self.disk_states, self.cut_off, self.in_maintenance, self.has_one_copy = {}, set(), set(), False

    def new_disk(self, name: str) -> FileSystem:
        disk = self.mounted.enter_context(FileSystem(self.folder / f"disk-{name}", DISK_MIB))
        self.file_systems[disk.path / "data"] = disk
        return disk

    @property
    def working(self) -> list:
        return [host for host in self.hosts if host.is_running() and host not in self.cut_off]

    @property
    def desk(self) -> Host:
        """The machine that the operator's commands go to."""
        return self.working[0]

    def holders(self) -> list:
        """The machines with the metadata, the leader first."""
        listed, leader = self.desk.machines(), self.desk.status()["meta"]["leader"]
        return sorted((host for host in self.hosts if listed[host.name]["holds_metadata"]), key=lambda host: host.name != leader)

    def follow(self, finding: dict, **filled) -> None:
        """Runs the commands of a remedy as they are printed, with their placeholders filled in."""
        lines = re.findall(r"`bixi ([^`]*)`", finding["remedy"]["text"])
        assert lines, finding
        for line in lines:
            self.desk.run(*[filled.get(word, word) for word in line.split()])

    def stop(self, host: Host) -> None:
        """As a careful operator does it."""
        asked = next(other for other in self.working if other is not host)

        def may_stop() -> bool:
            return asked.machines()[host.name]["may_stop"] and asked.command("safe-to-remove", "node", host.name).returncode == 0

        wait_for(f"{host.name} may stop", may_stop, pause=1)
        assert host.stop() == 0

    def set_disks(self, host: Host, state: str) -> None:
        self.disk_states |= dict.fromkeys(host.dirs, state)

    @contextlib.contextmanager
    def short_delay(self):
        self.desk.run("cluster", "set-rebuild-delay", f"{SHORT_DELAY_S}s")
        yield
        self.desk.run("cluster", "set-rebuild-delay", "10m")

    @contextlib.contextmanager
    def event(self, name: str, is_planned: bool):
        self.events += 1
        began, clients = time.monotonic(), (self.guest, self.mount)
        with Load(self.balancer, self.ledger, writers=1, readers=1, name=f"{self.events}-") as load:
            load.run_for_steps(3)
            yield load
            self.agree()
            for client in (load, *clients):
                client.run_for_steps(3)
        failed = [*load.errors, *self.guest.errors, *self.mount.errors]
        print(f"{name}: {time.monotonic() - began:.0f} s, {load.steps} S3 writes, {len(failed)} failed requests {failed[:2]}")
        assert not (is_planned and failed), f"{name} has failed requests: {failed[:5]}"
        for client in clients:
            client.errors.clear()

    def agree(self) -> None:
        """Waits until nothing that Bixi says differs from the facts."""
        began = time.monotonic()
        while True:
            try:
                return self.compare()
            except AssertionError as difference:
                if time.monotonic() - began > PATIENCE:
                    raise
                print(f"  after {time.monotonic() - began:.0f} s: {' '.join(str(difference).split())[:300]}")
                time.sleep(1)

    def compare(self) -> None:
        away = [host for host in self.hosts if host not in self.working]
        for host in self.hosts:
            expected = 200 if host in self.working else 503 if host.is_running() else None
            assert host.readiness() == (expected, expected), host.name
        states = {(host.name, str(path)): self.disk_states.get(path, "in") for host in self.hosts for path in host.dirs}
        findings = {("machine_down", host.name) for host in away if host not in self.in_maintenance}
        findings |= {("disk_dead", host.name) for host in self.working if self.dead_disks(host)}
        findings |= {("one_copy", None)} if self.has_one_copy else set()
        findings |= {("no_metadata_backup", None)} if len(self.hosts) > 1 else set()
        for host in self.working:
            self.compare_status(host, states)
            self.compare_machines(host, states)
        for host in self.working:
            self.compare_words(host, findings)
        for host in away:
            codes = {one["code"] for one in errors(host.doctor())}
            assert ("no_quorum" if host.is_running() else "server_down") in codes, (host.name, codes)

    def dead_disks(self, host: Host) -> list:
        return [path for path in host.dirs if self.disk_states.get(path) in ("silent", "lost")]

    def compare_status(self, host: Host, states: dict) -> None:
        status = host.status()
        assert sorted((row["node"], row["path"], row["state"]) for row in status["disks"]) == sorted(
            (*disk, state) for disk, state in states.items()
        ), host.name
        chunks, meta = status["chunks"], status["meta"]
        assert not chunks["lost"] and not chunks["counting"], chunks
        has_silent_shards = any(row["state"] == "silent" and row["shards"] for row in status["disks"])
        assert bool(chunks["degraded"]) == has_silent_shards, chunks
        live = [path for one in self.working for path in one.dirs if path not in self.dead_disks(one) and holds_replica(path)]
        assert (meta["voters"], meta["answering"]) == (3, len(live)), (meta, live)
        assert len(live) == 3 or "silent" in states.values(), "a replica that was given up is replaced"

    def compare_machines(self, host: Host, states: dict) -> None:
        listed = host.machines()
        assert {(name, disk["path"]): disk["state"] for name, one in listed.items() for disk in one["disks"]} == states
        for other in self.hosts:
            shown = listed[other.name]
            assert shown["answering"] == (other in self.working), shown
            assert bool(shown.get("maintenance_until_ms")) == (other in self.in_maintenance), shown
            if other in self.working:
                has_replica = any(holds_replica(path) for path in other.dirs if path not in self.dead_disks(other))
                assert shown["holds_metadata"] == has_replica or self.dead_disks(other), shown
                assert shown["level"] != "whole" or not self.dead_disks(other), shown
            else:
                assert shown["level"] != "whole", shown

    def compare_words(self, host: Host, expected: set) -> None:
        """The findings of the console, of `status` and of `doctor`."""
        hurt = {one.name for one in self.hosts if self.dead_disks(one)}
        found = [one for one in host.api("overview")["findings"] if one["code"] not in OF_THE_LOAD]
        lagging = {("replica_lagging", name) for name in hurt}
        assert {(one["code"], one["machine"]) for one in found} - lagging == expected, (host.name, found)
        text = host.run("status")
        assert text.startswith("degraded") == ("silent" in self.disk_states.values()) or hurt, text
        assert not found or any(words(one["cause"]).search(text) for one in found), text
        assert ("maintenance" in text) == bool(self.in_maintenance) or self.in_maintenance <= set(self.working), text
        examined = host.doctor()
        passed_on = {one["code"] for one in examined if one.get("title")} - OF_THE_LOAD - {"replica_lagging"}
        assert passed_on == {code for code, _ in expected}, (host.name, examined)
        assert len(errors(examined)) == len(self.dead_disks(host)), (host.name, errors(examined))


def five_machines_are_set_up(site: Site) -> None:
    first = site.hosts[0]
    for host in site.hosts:
        site.stack.enter_context(host)
        host.init() if host is first else host.join(first)
        host.start()
        if host is first:
            shutil.copy(first.dirs[0] / "credentials", first.key_file)
        if host.name == "c":
            wait_for("three machines hold the metadata", lambda: first.status()["spread"]["metadata_nodes"] == 3, pause=0.5)
    site.secrets += [first.credentials()["secret_key"], (first.dirs[0] / "root-key").read_text().strip()]
    site.has_one_copy = True
    site.agree()
    # The kernel takes some loop devices for hard disks.
    first.run("disk", "set", *[row["disk"] for row in first.disks()], "--device-class", "ssd")
    site.follow(first.api.finding("one_copy"))
    site.has_one_copy = False
    first.set_redundancy("ec:4+2")

    first.run("bucket", "create", BUCKET)
    rule = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}
    first.client().put_bucket_encryption(Bucket=BUCKET, ServerSideEncryptionConfiguration={"Rules": [rule]})
    first.run("bucket", "create", "home", "--kind", "tree")
    first.run("volume", "create", "vm", "--size", Guest.SIZE, "--encrypt")
    site.balancer = site.stack.enter_context(Balancer(site.hosts))
    wait_for("all are ready", lambda: len(site.balancer.ready) == 5)
    site.guest = site.stack.enter_context(Guest(site.balancer, "vm"))
    site.mount = site.stack.enter_context(HardMount(site.balancer, "home"))
    with site.event("the first day", is_planned=True) as load:
        load.run_for_steps(20)
        first.wait_whole(losses=2)


def a_disk_with_a_replica_dies_and_is_replaced(site: Site) -> None:
    b = site.hosts[1]
    (dead,) = filter(holds_replica, b.dirs)
    index, number = b.dirs.index(dead), b.disk(dead)["disk"]
    with site.event("a disk dies", is_planned=False):
        for operation in ("read", "write", "flush"):
            site.devices.fail(index, operation)
        site.disk_states[dead] = "lost"
    with site.event("it is replaced", is_planned=True):
        finding, new = site.desk.api.finding("disk_dead", disk=number), site.new_disk("b3").path / "data"
        site.follow(finding, DIR=new)
        devices.unmount(dead.parent)
        b.dirs[index] = new
        del site.disk_states[dead]


def a_machine_is_serviced_for_longer_than_the_rebuild_delay(site: Site) -> None:
    host = site.guest.machine
    with site.event("maintenance", is_planned=True), site.short_delay():
        site.desk.run("node", "maintenance", host.name, "--for", "2h")
        site.in_maintenance.add(host)
        site.stop(host)
        site.set_disks(host, "silent")
        site.agree()
        stays("it is waited for", lambda: site.desk.states(host.name) == {"silent"}, 2 * SHORT_DELAY_S, pause=2)
        host.start()
        site.set_disks(host, "in")
        site.agree()
        site.desk.run("node", "maintenance", host.name, "--end")
        site.in_maintenance.clear()


def the_leader_is_off_for_longer_than_the_rebuild_delay(site: Site) -> None:
    host, numbers = site.holders()[0], {row["disk"] for row in site.desk.disks()}
    with site.event("a machine loses power", is_planned=False), site.short_delay():
        host.kill()
        site.set_disks(host, "lost")
        site.agree()
    with site.event("it returns", is_planned=True):
        host.start()
        site.set_disks(host, "in")
    assert {row["disk"] for row in site.desk.disks()} == numbers


def a_machine_boots_without_a_mount(site: Site) -> None:
    host = site.hosts[2]
    disk, numbers = site.file_systems[host.dirs[0]], {row["disk"] for row in site.desk.disks()}
    with site.event("a boot without a mount", is_planned=True):
        site.stop(host)
        disk.unmount()
        host.start()
        host.logged("is not mounted")
        site.disk_states[host.dirs[0]] = "silent"
        site.agree()
        site.stop(host)
        assert list(disk.path.iterdir()) == []
        disk.mount()
        host.start()
        site.set_disks(host, "in")
    assert {row["disk"] for row in site.desk.disks()} == numbers


def the_machine_with_the_volume_is_cut_off(site: Site) -> None:
    host = site.guest.machine
    with site.event("a machine is cut off", is_planned=False):
        site.net.cut_off(host.name)
        site.cut_off.add(host)
        site.set_disks(host, "silent")
    assert site.guest.machine is not host
    with site.event("its network returns", is_planned=True):
        site.net.heal()
        site.cut_off.clear()
        site.set_disks(host, "in")


def a_machine_is_emptied_and_joins_again(site: Site) -> None:
    host, cluster = site.hosts[3], site.desk.status()["cluster_id"]
    with site.event("a machine is installed anew", is_planned=True):
        site.stop(host)
        for path in host.dirs:
            site.file_systems[path].unmount()
            site.file_systems[path].format()
        said = host.refused_start("--internal-addr", host.internal, "--contact", site.desk.internal)
        assert "--lost --yes" in said and "bixi cluster join" in said
        host.refused_start()
        site.desk.run("cluster", "remove", host.name, "--lost", "--yes")
        host.join(site.desk)
        host.start()
    assert host.status()["cluster_id"] == cluster


def the_root_credentials_and_the_root_encryption_key_are_changed(site: Site) -> None:
    desk, old = site.desk, site.desk.credentials()
    with site.event("new root credentials", is_planned=True) as load:
        desk.key_file.write_text(desk.run("key", "create", "--user", "root"))
        site.balancer.take_keys()
        load.run_for_steps(3)
        desk.run("key", "delete", old["access_key"])
        files = [path / "credentials" for host in site.hosts for path in host.dirs]
        wait_for("each directory has them", lambda: all(keys_in(file) == desk.credentials() for file in files))
        desk.run("key", "delete", desk.credentials()["access_key"], code=CONFLICT)
    with site.event("a new root encryption key", is_planned=True):
        rotated = desk.ask("kms", "rotate-root-key")
        new = (desk.dirs[0] / f"root-key.{rotated['name']}").read_text()
        wait_for("each directory has it", lambda: all(file.with_name("root-key").read_text() == new for file in files))
        assert rotated["nodes"] == 5 and new.strip() not in site.secrets
    site.secrets += [desk.credentials()["secret_key"], new.strip()]


def all_are_restarted_in_turn_with_racks_and_another_listener(site: Site) -> None:
    with site.event("a rolling restart", is_planned=True):
        for host in site.hosts:
            site.stop(host)
            host.extra += ["--zone", "east", "--rack", f"rack-{host.name}", "--internal-listen", "0.0.0.0:9100"]
            host.start()
            site.desk.wait_disks(None, "in")
        assert all(row["domain"].startswith(f"east/rack-{row['node']}/") for row in site.desk.disks())


def a_disk_leaves_the_pool_and_is_unmounted(site: Site) -> None:
    host = site.hosts[4]
    with site.event("a disk is retired", is_planned=True):
        number = site.desk.disk(host.dirs[1])["disk"]
        site.desk.run("disk", "drain", number, "--wait")
        site.desk.run("safe-to-remove", "disk", number)
        site.desk.run("disk", "remove", number)
        site.file_systems[host.dirs.pop()].unmount(patience=30)


def the_metadata_loses_its_quorum_and_then_the_site_its_power(site: Site) -> None:
    def is_told(host: Host) -> bool:
        listed = host.machines()
        answering = {name for name, one in listed.items() if one["answering"]}
        dead = {(listed[one.name]["level"], disk["state"]) for one in holders[:2] for disk in listed[one.name]["disks"]}
        return (host.readiness(), answering, dead) == ((503, 503), {one.name for one in site.working}, {("trouble", "silent")})

    holders = site.holders()
    early = next(host for host in site.hosts if host not in holders)
    with site.event("a power cut", is_planned=False):
        for host in holders[:2]:
            host.kill()
        for host in site.working:
            wait_for(f"{host.name} knows who is left", lambda host=host: is_told(host), pause=0.5)
        finding, status = early.api.finding("no_quorum"), early.command("status", text=True)
        assert status.returncode != 0 and words(finding["cause"]).search(status.stdout), status
        assert "no_quorum" in {one["code"] for one in errors(early.doctor())}

        for host in site.hosts:
            host.kill()
        early.launch()
        wait_for("it says for what it waits", lambda: "waiting for the metadata" in get(early.admin, "/health/ready")[1])
        stays("it waits", lambda: early.is_running() and get(early.admin, "/health/ready")[0] == 503, 25)
        for host in site.hosts:
            if host is not early:
                host.launch()


def the_admin_port_gets_tls(site: Site) -> None:
    """Last, because the same certificate puts S3 inside TLS, and the balancer speaks none."""
    host, certificate = site.hosts[4], site.folder / "admin"
    issue_certificate(certificate, host.host)
    site.stop(host)
    host.extra += ["--admin-tls=required", "--tls-cert", f"{certificate}.pem", "--tls-key", f"{certificate}.key"]
    host.start()
    secure = ["--admin-addr", f"https://{host.admin}", "--ca-file", f"{certificate}.pem"]
    assert json.loads(host.run("status", "--output", "json", *secure))["ready"] and get(host.admin, "/")[0] == 403


EVENTS = [
    a_disk_with_a_replica_dies_and_is_replaced,
    a_machine_is_serviced_for_longer_than_the_rebuild_delay,
    the_leader_is_off_for_longer_than_the_rebuild_delay,
    a_machine_boots_without_a_mount,
    the_machine_with_the_volume_is_cut_off,
    a_machine_is_emptied_and_joins_again,
    the_root_credentials_and_the_root_encryption_key_are_changed,
    all_are_restarted_in_turn_with_racks_and_another_listener,
    a_disk_leaves_the_pool_and_is_unmounted,
    the_metadata_loses_its_quorum_and_then_the_site_its_power,
]


def test_five_machines_lose_nothing_and_tell_the_truth_through_a_year_of_ordinary_events(tmp_path):
    with contextlib.ExitStack() as stack:
        site = Site(tmp_path, stack)
        five_machines_are_set_up(site)
        for event in EVENTS:
            event(site)
        for client in (site.guest, site.mount):
            client.finish()
            assert client.errors == []
        assert site.ledger.promises().check(site.desk.client()) > 0
        site.desk.run("fsck")
        the_admin_port_gets_tls(site)
        for host in site.hosts:
            log = host.log.read_text(errors="replace")
            assert "panicked" not in log and not any(secret in log for secret in site.secrets), host.name
