"""Hosts, drivers, commands, nodes and sites outlive every machine of the cluster that they were started with."""

import contextlib
import json
import os
import subprocess
import threading
import time
from concurrent.futures import ThreadPoolExecutor

import pytest

import nvme
from csi import Controller
from harness import Server, free_port, noise, program, wait_for
from identities import Principal, new_account, statement
from machines import MIB, Machine, Objects, issue_certificate, joined
from mounts import Tree, stopped
from nbd import Nbd
from sites import Site, contents
from tenants import Caller

BLOCK = 64 << 10
BLOCKS = 16
WAIT_MAX_S = 5


def retire(old: Machine, by: Machine) -> None:
    """The manual's steps. The machine is then switched off."""
    by.run("node", "drain", old.name, "--wait")
    by.run("cluster", "remove", old.name)
    old.kill()


def add(stack: contextlib.ExitStack, new: Machine, by: Machine) -> Machine:
    stack.enter_context(new)
    new.join(by)
    new.start()
    new.wait_disks(new.name, "in")
    return new


def wait_named(node: Machine, count: int) -> None:
    """Until the cluster names so many admin ports."""
    root = root_of(node)

    def named() -> list:
        answer = root.raw.send("GET", "/nodes", headers={"x-bixi-nodes-nonce": "1"})
        return answer.headers.get("x-bixi-nodes", "").split(",")

    wait_for("the admin ports are named", lambda: len(named()) == count and node.admin in named(), patience=20)


def root_of(node: Machine) -> Caller:
    return Caller(node, Principal(node.access, "root"))


@contextlib.contextmanager
def running(caller: Caller, log, *argv, ready: str):
    """A command that was given the address of the caller's server, and no other."""
    argv = [program(), *map(str, argv), "--admin-addr", caller.server.admin, "--credentials", caller.credentials_path]
    with open(log, "wb") as out, subprocess.Popen(argv, stdin=subprocess.DEVNULL, stdout=out, stderr=out) as process:
        try:
            wait_for(f"it says {ready}", lambda: ready in log.read_text() or process.poll() is not None)
            assert process.poll() is None, log.read_text()
            yield process
        finally:
            process.kill()
            print(log.read_text()[-3000:])


@contextlib.contextmanager
def attached(caller: Caller, volume: str, folder):
    """A guest's connection to `bixi volume attach`, and that process."""
    socket = folder / f"{volume}.sock"
    with running(caller, folder / f"{volume}.log", "volume", "attach", volume, "--nbd-unix", socket, ready="ready") as process:
        yield Nbd(f"unix:{socket}").go(volume), process


class Repeated:
    """Repeats a step in a thread, and notes its error and how long it has taken at most."""

    def __init__(self, name: str, step):
        self.name, self.step, self.count, self.longest_s, self.error = name, step, 0, 0.0, None
        self.began, self.over = time.monotonic(), threading.Event()
        self.thread = threading.Thread(target=self.repeat, daemon=True)
        self.thread.start()

    def repeat(self) -> None:
        try:
            while not self.over.wait(0.05):
                self.began = time.monotonic()
                self.step(self.count)
                self.longest_s = max(self.longest_s, time.monotonic() - self.began)
                self.count += 1
        except Exception as error:  # noqa: BLE001, whatever it is, it is told
            self.error = error

    def check(self) -> None:
        """It goes on now, and has never failed or waited long."""
        wanted = self.count + 2
        wait_for(self.name, lambda: self.count >= wanted or self.error or time.monotonic() - self.began > WAIT_MAX_S)
        assert self.error is None, f"{self.name}: {self.error!r}"
        assert self.count >= wanted and self.longest_s < WAIT_MAX_S, f"{self.name} has waited {WAIT_MAX_S} s or more"

    def end(self) -> None:
        self.over.set()
        self.thread.join(WAIT_MAX_S)


class Hosts:
    """A mount, a guest and a backup of the metadata at work, all started with the address of one node."""

    def __init__(self, stack: contextlib.ExitStack, node: Machine, folder):
        root = root_of(node)
        root.bixi("volume", "create", "disk", "--size", "64M")
        self.tree = stack.enter_context(Tree(node))
        self.mount = self.tree.mount()
        self.guest, attach = stack.enter_context(attached(root, "disk", folder))
        self.backup, self.blocks = folder / "backup", {}
        backup = stack.enter_context(running(root, folder / "backup.log", "meta", "backup", self.backup, ready="follows"))
        self.processes = [self.mount.process, attach, backup]
        self.loads = []
        stack.callback(self.pause)
        self.resume()

    def resume(self) -> None:
        steps = {"the mount": self.write_file, "the guest": self.write_block, "the backup": self.await_entries}
        self.loads = [Repeated(name, step) for name, step in steps.items()]

    def pause(self) -> None:
        """The backup's step ends first, since it waits for the commits of the mount."""
        for load in reversed(self.loads):
            load.end()

    def write_file(self, number: int) -> None:
        with open(self.mount.path / str(number % BLOCKS), "wb") as file:
            file.write(noise(f"file {number % BLOCKS}", BLOCK))
            file.flush()
            os.fsync(file.fileno())

    def write_block(self, number: int) -> None:
        offset = number % BLOCKS * BLOCK
        assert self.guest.read(offset, BLOCK) == self.blocks.get(offset, bytes(BLOCK))
        self.blocks[offset] = noise(f"block {number}", BLOCK)
        self.guest.write(offset, self.blocks[offset])

    def await_entries(self, _: int) -> None:
        def newest_write() -> int:
            return max(file.stat().st_mtime_ns for file in self.backup.iterdir())

        before = newest_write()
        wait_for("the backup gets entries", lambda: newest_write() > before)

    def check(self) -> None:
        for load in self.loads:
            load.check()
        assert [process.poll() for process in self.processes] == [None] * 3

    def check_stored(self, node: Machine) -> None:
        """Reads what they have written through a node."""
        self.pause()
        for key, body in contents(node.client(), self.tree.name).items():
            assert body == noise(f"file {key}", BLOCK)
        self.guest.disconnect()
        self.processes[1].terminate()
        assert self.processes[1].wait(60) == 0
        stored = node.read_volume("disk", BLOCKS * BLOCK)
        assert all(stored[offset : offset + BLOCK] == block for offset, block in self.blocks.items())


def audited(folder, name: str) -> Machine:
    return Machine(folder, name, extra=("--audit-dir", str(folder / f"audit-{name}")))


def certificates_issued(node: Machine) -> set:
    """The action and the source of each. The source is empty for the internal port."""
    records = node.ask("audit", "list", "--limit", "10000")["records"]
    return {(one["action"], one.get("source", "")) for one in records if ":Issue" in one["action"] and not one.get("error")}


@pytest.mark.long
@pytest.mark.alone
def test_all_three_machines_are_replaced_below_a_mount_a_guest_and_a_backup(tmp_path):
    with contextlib.ExitStack() as stack:
        nodes = list(stack.enter_context(joined([Machine(tmp_path, name) for name in "abc"])))
        hosts = Hosts(stack, nodes[0], tmp_path)
        for name in "def":
            nodes.append(add(stack, audited(tmp_path, name), by=nodes[-1]))
            retire(nodes.pop(0), by=nodes[-1])
            wait_for("three replicas answer", lambda: nodes[-1].replicas() == (3, 3))
            hosts.check()

        # Whoever has not got a new certificate is shut out at the end of this command.
        nodes[0].run("cluster", "rotate-certificates", "--authority")
        hosts.check()
        issued = set().union(*map(certificates_issued, nodes))
        assert issued == {(f"admin:Issue{kind}Credentials", "") for kind in ("Host", "Mount", "Backup")}
        hosts.check_stored(nodes[1])


def test_hosts_outlive_the_only_machine_that_they_were_started_with(tmp_path):
    with contextlib.ExitStack() as stack:
        (old,) = stack.enter_context(joined([Machine(tmp_path, "a")], redundancy=None))
        root = root_of(old)
        root.bixi("volume", "create", "disk", "--size", "64M")
        mount = stack.enter_context(Tree(old)).mount("timeout=30")
        guest, _ = stack.enter_context(attached(root, "disk", tmp_path))
        guest.write(0, b"before")
        retire(old, by=add(stack, Machine(tmp_path, "b"), by=old))
        guest.write(8, b"after")
        assert guest.read(0, 13) == b"before\0\0after"
        (mount.path / "file").write_bytes(b"after")
        assert os.listdir(mount.path) == ["file"]


@pytest.mark.long
def test_a_host_that_has_missed_a_rotation_returns_by_another_admin_port(tmp_path):
    with contextlib.ExitStack() as stack:
        (old,) = stack.enter_context(joined([Machine(tmp_path, "a")], redundancy=None))
        new = add(stack, Machine(tmp_path, "b"), by=old)
        wait_named(new, 2)
        mount = stack.enter_context(Tree(old)).mount("timeout=60")
        # Its first heartbeat is answered before this is.
        (mount.path / "before").write_bytes(b"before")
        with stopped(mount.process):
            retire(old, by=new)
            new.run("cluster", "rotate-certificates", "--authority")
        (mount.path / "after").write_bytes(b"after")
        assert sorted(os.listdir(mount.path)) == ["after", "before"]


@pytest.mark.long
def test_a_certificate_is_renewed_only_as_the_hosts_key_allows(tmp_path):
    direct = statement("bixi:ConnectDirect")
    elsewhere = statement("bixi:ConnectDirect", effect="Deny", Condition={"IpAddress": {"aws:SourceIp": "192.0.2.0/24"}})
    with contextlib.ExitStack() as stack:
        (old,) = stack.enter_context(joined([Machine(tmp_path, "a")], redundancy=None))
        root = root_of(old)
        keys = {"confined": root.new_user(direct, elsewhere), "deleted": root.new_user(direct)}
        guests = {}
        for name, key in keys.items():
            root.bixi("volume", "create", name, "--size", "64M")
            guests[name], _ = stack.enter_context(attached(key, name, tmp_path))
        deleted = keys["deleted"].principal
        root.principal.client("iam").delete_access_key(UserName=deleted.name, AccessKeyId=deleted.access.access_key)
        new = add(stack, audited(tmp_path, "b"), by=old)
        wait_named(new, 2)
        retire(old, by=new)
        new.run("cluster", "rotate-certificates", "--authority")

        guests["confined"].write(0, b"after")
        # Only the admin port can tell where a request comes from.
        assert certificates_issued(new) == {("admin:IssueHostCredentials", "127.0.0.1")}
        records = new.ask("audit", "list", "--limit", "10000")["records"]
        issued_to = {one["access_key"] for one in records if ":Issue" in one["action"] and not one.get("error")}
        assert issued_to == {keys["confined"].principal.access.access_key}
        assert "no new certificate yet" in (tmp_path / "deleted.log").read_text()


@pytest.mark.long
@pytest.mark.parametrize("scheme", ["http", "https"])
def test_an_idle_csi_driver_outlives_the_machine_that_it_was_started_with(tmp_path, tmp_path_factory, monkeypatch, scheme):
    issue_certificate(tmp_path / "own", "127.0.0.1")
    tls = ("--admin-tls", "--tls-cert", str(tmp_path / "own.pem"), "--tls-key", str(tmp_path / "own.key"))
    with contextlib.ExitStack() as stack:
        (old,) = stack.enter_context(joined([Machine(tmp_path, "a")], redundancy=None))
        anna = Caller(old, new_account(old))
        old.extra += tls
        old.restart()
        csi = stack.enter_context(Controller(anna, tmp_path_factory.mktemp("csi"), "--ca-file", str(tmp_path / "own.pem")))
        csi.kill()
        csi.argv[csi.argv.index("--admin-addr") + 1] = f"{scheme}://{old.admin}"
        with monkeypatch.context() as patched:
            patched.setenv("BIXI_LOG", "warn,bixi_cli::admin_ports=debug")
            csi.start()
        volume = csi.create("before", MIB)
        # The certificate does not name this address, but the one that the driver was given.
        new = Machine(tmp_path, "b", extra=tls)
        new.admin = f"127.0.0.2:{free_port()}"
        add(stack, new, by=old)
        new.run("node", "drain", "a", "--wait")
        wait_for("the driver has learnt the new port", lambda: new.admin in csi.log.read_text(errors="replace"))
        retire(old, by=new)
        assert csi.create("before", MIB) == volume != csi.create("after", MIB)


@pytest.mark.long
def test_the_removal_of_a_node_names_the_nvme_hosts_that_have_no_other_path(tmp_path):
    with joined([nvme.NvmeMachine(tmp_path, name) for name in "ab"], redundancy=None) as (old, new):
        new.run("volume", "create", "disk", "--size", "64M")
        nqn = new.ask("export", "create", "--volume", "disk", "--from", "127.0.0.1")["nvme"]["nqn"]
        with contextlib.closing(nvme.Controller(old.nvme, nqn)):
            new.run("node", "drain", "a", "--wait")
            wait_for("its path is reported", lambda: new.ask("export", "list")["exports"][0]["connections"])
            done = new.command("cluster", "remove", "a", text=True)
        assert done.returncode == 0 and "when a stops: 127.0.0.1 (volume disk)" in done.stderr, done


@pytest.mark.long
def test_a_migration_goes_on_through_another_node(tmp_path):
    with contextlib.ExitStack() as stack:
        old, new = stack.enter_context(joined([Machine(tmp_path, name) for name in "ab"], redundancy=None))
        wait_named(old, 2)
        new.run("node", "drain", "a", "--wait")
        source = Server(tmp_path / "source", dirs=1)
        source.start()
        stack.callback(source.kill)
        objects = [Objects(source, bucket) for bucket in ("first", "second")]
        for number in range(40):
            objects[0].put(str(number))
        objects[1].put("only")
        rule = {"ID": "old", "Status": "Enabled", "Filter": {"Prefix": ""}, "Expiration": {"Days": 30}}
        source.client().put_bucket_lifecycle_configuration(Bucket="first", LifecycleConfiguration={"Rules": [rule]})
        keys = ("--access-key", source.access.access_key, "--secret-key", source.access.secret_key)
        migration = stack.enter_context(ThreadPoolExecutor()).submit(old.command, "migrate", source.endpoint, *keys, "-o", "json")
        wait_for("the copy runs", lambda: any(job["name"] == "first" for job in old.api("jobs")["jobs"]), pause=0.01)
        with stopped(source.process):
            assert not migration.done()
            retire(old, by=new)
        done = migration.result()
        assert done.returncode == 0 and json.loads(done.stdout), done
        for bucket in objects:
            bucket.check(new)
        assert new.client().get_bucket_lifecycle_configuration(Bucket="first")["Rules"][0]["ID"] == "old"


@pytest.mark.long
@pytest.mark.parametrize("is_cut_off", [False, True], ids=["running", "cut off"])
def test_a_node_without_a_replica_outlives_all_nodes_that_had_one(tmp_path, is_cut_off):
    with contextlib.ExitStack() as stack:
        first = stack.enter_context(joined([Machine(tmp_path, name) for name in "abc"]))
        first[0].run("meta", "voters", "3")
        others = [add(stack, Machine(tmp_path, name), by=first[0]) for name in "def"]
        node = add(stack, Machine(tmp_path, "g"), by=first[0])
        # A drained node takes no replica.
        first[0].run("node", "drain", "g", "--wait")
        wait_for("it knows all nodes", lambda: (node.dirs[0] / "nodes.json").exists())
        with stopped(node.process) if is_cut_off else contextlib.nullcontext():
            for old in first:
                retire(old, by=others[0])
                wait_for("three replicas answer", lambda: others[0].replicas() == (3, 3))
        wait_for("it is ready", lambda: node.readiness() == (200, 200))
        node.run("volume", "create", "disk", "--size", "64M")
        with attached(root_of(node), "disk", tmp_path) as (guest, _):
            guest.write(0, b"through g")
        add(stack, Machine(tmp_path, "h"), by=node)


@pytest.mark.long
def test_two_sites_outlive_the_machines_that_were_paired(tmp_path):
    def machine(name: str) -> Machine:
        return Machine(tmp_path, name, extra=("--site-addr", f"127.0.0.1:{free_port()}"))

    with contextlib.ExitStack() as stack:
        nodes = {name: stack.enter_context(joined([machine(f"{name}1")], redundancy=None))[0] for name in ("east", "west")}
        sites = {name: Site(node, name, node.nbd) for name, node in nodes.items()}
        sites["west"].follow(sites["east"])
        bucket = sites["east"].new_bucket(before=b"before")
        for name, old in nodes.items():
            new = add(stack, machine(f"{name}2"), by=old)
            retire(old, by=new)
            sites[name] = Site(new, name, new.nbd)
            sites["east"].s3.put_object(Bucket=bucket, Key=name, Body=b"after")
            sites["west"].catch_up(bucket)
        assert contents(sites["west"].s3, bucket) == {"before": b"before", "east": b"after", "west": b"after"}
        # Each site calls the other for this.
        sites["west"].bixi("site", "switchover")
        sites["west"].s3.put_object(Bucket=bucket, Key="back", Body=b"back")
        sites["east"].catch_up(bucket)
