"""`bixi kms rotate-root-key`: everything that was encrypted opens with the new key alone."""

import concurrent.futures
import secrets
import shutil

import pytest

from backups import Backup, lose_replicas, recovered
from harness import Cluster, noise, wait_for
from machines import CONFLICT, DRY_RUN, MIB, Machine, Objects, cluster_of, joined
from nbd import Nbd, NbdError
from signs import running

LEN = 300_000


class Encrypted:
    """One of each thing whose key the root key wraps."""

    def __init__(self, machine: Machine):
        for name in ("payroll", "disabled"):
            machine.run("kms", "create", name)
        self.objects = Objects(machine).put("s3", ServerSideEncryption="AES256")
        for name in ("payroll", "disabled"):
            self.objects.put(name, ServerSideEncryption="aws:kms", SSEKMSKeyId=name)
        machine.run("kms", "rotate", "payroll")
        self.objects.put("second-version", ServerSideEncryption="aws:kms", SSEKMSKeyId="payroll")
        machine.run("kms", "disable", "disabled")
        for name in ("disk", "deleted"):
            machine.run("volume", "create", name, "--size", "4M", "--encrypt")
            machine.write_volume(name, noise(name, LEN))
        machine.run("volume", "snapshot", "disk@s")
        machine.run("volume", "clone", "disk@s", "clone")
        machine.write_volume("clone", b"its own")
        machine.wait_detached()
        machine.run("volume", "delete", "deleted", "--yes")
        self.is_put_away, self.last = True, machine

    def check(self, machine: Machine) -> None:
        if self.is_put_away:
            machine.run("volume", "restore", "deleted")
            machine.run("kms", "enable", "disabled")
            self.is_put_away = False
        self.objects.check(machine)
        if machine is not self.last:
            machine.wait_detached()
        self.last = machine
        disk = noise("disk", LEN)
        for name, content in [("disk", disk), ("disk@s", disk), ("clone", b"its own" + disk[7:]), ("deleted", noise("deleted", LEN))]:
            assert machine.read_volume(name, LEN) == content, name


def root_keys(*machines: Machine) -> set:
    return {(directory / "root-key").read_text() for machine in machines for directory in machine.dirs}


def versions(machine: Machine) -> dict:
    return {key["name"]: key["versions"] for key in machine.ask("kms", "list")["keys"]}


def keep_only(key: str, *machines: Machine) -> None:
    """Leaves the stopped machines with this one key, as after a restore of `root-key` from its backup."""
    for directory in [directory for machine in machines for directory in machine.dirs]:
        for file in directory.glob("root-key.*"):
            file.unlink()
        (directory / "root-key").write_text(key)


def start_all(machines: list) -> None:
    for machine in machines:
        machine.launch()
    wait_for("all are ready", lambda: all(machine.readiness() == (200, 200) for machine in machines))


def test_all_that_was_encrypted_opens_with_the_new_root_key_alone(tmp_path):
    with Machine(tmp_path, dirs=2) as server:
        server.start()
        encrypted, (old,), before = Encrypted(server), root_keys(server), versions(server)
        server.run("kms", "rotate-root-key", "--dry-run", code=DRY_RUN)
        server.api("kms/root-key", {"dry_run": True})
        for body in ({"dry_run": "no"}, {"key": "7" * 64}):
            server.api("kms/root-key", body, status=400)
        assert (root_keys(server), versions(server)) == ({old}, before)

        guest = Nbd(server.nbd).go("disk")
        rotated = server.ask("kms", "rotate-root-key")
        guest.write(MIB, b"attached meanwhile")
        guest.disconnect()
        assert rotated["nodes"] == 1 and rotated["name"] != rotated["previous"]
        assert versions(server) == {name: count + 1 for name, count in before.items()}
        (new,) = wait_for("each directory has it", lambda: old not in root_keys(server) and root_keys(server), patience=30)
        for directory in server.dirs:
            kept = {file.name: file.read_text() for file in directory.glob("root-key.*")}
            assert kept == {f"root-key.{rotated['previous']}": old, f"root-key.{rotated['name']}": new}
            assert all(file.stat().st_mode & 0o077 == 0 for file in directory.glob("root-key*"))
        assert not [key for key in (old, new) if key.strip() in server.log.read_text() + str(rotated)]
        assert not [one for one in server.doctor() if one["code"].startswith("root_key")]

        server.kill()
        keep_only(new, server)
        server.start()
        encrypted.objects.put("later", ServerSideEncryption="AES256")
        encrypted.check(server)
        assert server.read_volume("disk", MIB + 18)[MIB:] == b"attached meanwhile"

        assert server.stop() == 0
        keep_only(old, server)
        server.start()
        with pytest.raises(NbdError):
            Nbd(server.nbd).go("disk")
        assert server.command("object", "cat", "s3://bucket/s3/100").returncode != 0, "the old key opens nothing"


@pytest.mark.long
def test_the_root_key_is_changed_only_when_all_nodes_answer_and_then_on_all(tmp_path):
    with cluster_of(tmp_path, "abcd") as machines, Machine(tmp_path, "e") as e:
        a, b, _, d = machines
        encrypted, (old,), before = Encrypted(a), root_keys(*machines), versions(a)
        assert d.stop() == 0
        for more in (["--dry-run"], []):
            done = a.command("kms", "rotate-root-key", *more, text=True)
            assert done.returncode not in (0, DRY_RUN) and (d.internal in done.stderr or " d " in done.stderr), done
        assert (root_keys(*machines), versions(a)) == ({old}, before)
        d.start()

        first, second = d.ask("kms", "rotate-root-key"), b.ask("kms", "rotate-root-key")
        assert (first["nodes"], second["previous"]) == (4, first["name"])
        new = (a.dirs[0] / f"root-key.{second['name']}").read_text()
        wait_for("each node has it", lambda: root_keys(*machines) == {new}, patience=30)
        e.join(d)
        e.start()
        assert root_keys(e) == {new}
        encrypted.check(e)
        for machine in [*machines, e]:
            machine.kill()
        keep_only(new, *machines, e)
        start_all([*machines, e])
        encrypted.check(d)


@pytest.mark.long
def test_a_crash_during_the_change_of_the_root_key_loses_no_key(tmp_path):
    with Machine(tmp_path, dirs=3) as server, concurrent.futures.ThreadPoolExecutor(1) as pool:
        server.start()
        encrypted = Encrypted(server)
        # With the new key in the first directory, in the last, and once it has become `root-key`.
        for directory, pattern in [(0, "root-key.*"), (2, "root-key.*"), (0, "root-key")]:

            def seen(directory=directory, pattern=pattern) -> set:
                return {(file.name, file.stat().st_ino) for file in server.dirs[directory].glob(pattern) if file.exists()}

            before = seen()
            rotation = pool.submit(server.command, "kms", "rotate-root-key", "--timeout", "5")
            wait_for("it is under way", lambda before=before, seen=seen: seen() != before, pause=0.001)
            server.kill()
            rotation.result()
            server.start()
            encrypted.check(server)
        name = server.ask("kms", "rotate-root-key")["name"]
        new = (server.dirs[0] / f"root-key.{name}").read_text()
        assert server.stop() == 0
        keep_only(new, server)
        server.start()
        encrypted.check(server)


@pytest.mark.long
def test_a_metadata_backup_from_before_the_change_still_opens(tmp_path):
    with Machine(tmp_path, dirs=3) as server:
        server.start()
        encrypted, (old,) = Encrypted(server), root_keys(server)
        with Backup(server, tmp_path / "backup") as backup:
            backup.catch_up()
        server.run("kms", "rotate-root-key")
        wait_for("each directory has it", lambda: old not in root_keys(server))
        lose_replicas(server)
        recovered(server, "--from", backup.directory)
        encrypted.check(server)


@pytest.mark.long
@pytest.mark.parametrize("names", ["a", "abc"])
def test_a_root_key_in_a_file_of_the_operator_is_changed_to_the_one_beside_it(tmp_path, names):
    class Keyed(Machine):
        def init(self):
            super().init()
            (self.dirs[0] / "root-key").replace(self.file)

        def join(self, by):
            shutil.copy(by.file, self.file)
            super().join(by)

    def is_refused() -> bool:
        done = first.command("kms", "rotate-root-key", text=True)
        return done.returncode != 0 and ".next" in done.stderr and versions(first) == before

    def stored() -> dict:
        return {file: file.read_text() for file in (tmp_path / "keys").iterdir()}

    (tmp_path / "keys").mkdir()
    machines = [Keyed(tmp_path, name) for name in names]
    for machine in machines:
        machine.file = tmp_path / "keys" / machine.name
        machine.extra = ["--root-key", str(machine.file)]
    with joined(machines, redundancy=None):
        first, last = machines[0], machines[-1]
        encrypted, before, new = Encrypted(first), versions(first), secrets.token_hex(32) + "\n"
        assert is_refused()
        for machine in machines:
            machine.file.with_suffix(".next").write_text(new)
        for wrong in ["not a key\n", first.file.read_text(), *([secrets.token_hex(32)] if last is not first else [])]:
            last.file.with_suffix(".next").write_text(wrong)
            assert is_refused(), wrong
        last.file.with_suffix(".next").write_text(new)

        given = stored()
        first.run("kms", "rotate-root-key")
        last.restart()
        encrypted.check(last)
        assert stored() == given, "the server changes none of these files"
        assert not [file for machine in machines for file in machine.folder.rglob("root-key*")]
        for machine in machines:
            machine.kill()
            machine.file.with_suffix(".next").replace(machine.file)
        start_all(machines)
        encrypted.check(first)


@pytest.mark.long
def test_no_change_begins_while_the_key_of_a_volume_is_missing(tmp_path):
    key = tmp_path / "key"
    key.write_text(secrets.token_hex(32))
    with Machine(tmp_path, extra=("--root-key", str(key))) as server:
        server.start()
        server.run("volume", "create", "disk", "--size", "4M", "--encrypt")
        for file in (key, key.with_suffix(".next")):
            file.write_text(secrets.token_hex(32))
        server.restart()
        done = server.command("kms", "rotate-root-key", text=True)
        assert done.returncode == CONFLICT and "volume disk is encrypted under root key" in done.stderr, done


def test_doctor_finds_no_fault_with_a_directory_that_missed_the_change(tmp_path):
    with Machine(tmp_path, dirs=3) as server:
        server.start()
        file = server.dirs[2] / "root-key"
        old = file.read_text()
        server.run("kms", "rotate-root-key")
        assert server.stop() == 0
        file.write_text(old)
        assert "differ" not in server.local("doctor", *server.dirs).stdout
        file.write_text(secrets.token_hex(32))
        assert "differ" in server.local("doctor", *server.dirs).stdout


def test_a_dev_cluster_refuses_to_change_its_root_key(tmp_path):
    with running(Cluster(tmp_path / "dev", meta=1, chunk=1, redundancy="copies:1")) as cluster:
        before = (cluster.data("meta-1") / "root-key").read_text()
        done = cluster.command("kms", "rotate-root-key")
        assert done.returncode != 0 and b"dev" in done.stderr, done
        assert (cluster.data("meta-1") / "root-key").read_text() == before
