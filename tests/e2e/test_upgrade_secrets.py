"""A cluster of b36beed3 with encrypted data, a second site and backups moves to Vault and rotates its secrets under load."""

import concurrent.futures
import contextlib
import copy
import os
import threading
import time

import pytest

import harness
from backups import Backup, lose_replicas, recovered
from harness import LEVEL_37, free_port, noise, previous_program, wait_for
from identities import Principal, statement
from key_services import EXPOSED, VOLUME_LEN, Stored, Vault, Wrapping, assert_nowhere, files_with
from machines import CONFLICT, DRY_RUN, Machine, joined
from nbd import Nbd
from remotes import REMOTE, Source, Store
from signs import running
from sites import Site, contents, start_site

# A leader of b36beed3 takes busy processors for a slow link.
pytestmark = [pytest.mark.long, pytest.mark.alone]

BLOCK, BLOCKS = 4096, 256
OLD_SECRETS = "old_secrets_in_use"


class Load:
    """Writes and reads encrypted objects and an encrypted volume through one node. No error is retried."""

    def __init__(self, user: Principal, export: str):
        self.user, self.export, self.objects, self.volume = user, export, {}, bytearray(BLOCK * BLOCKS)
        self.writes = 0

    def use_objects(self, node: Machine, is_over: threading.Event) -> None:
        s3 = self.user.at(node).s3
        while not is_over.wait(0.1):
            number = len(self.objects)
            body = noise(str(number), (100, 20_000, 150_000)[number % 3])
            how = [{"ServerSideEncryption": "AES256"}, {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "payroll"}][number % 2]
            s3.put_object(Bucket="load", Key=str(number), Body=body, **how)
            self.objects[str(number)] = body
            assert s3.get_object(Bucket="load", Key=str(number // 2))["Body"].read() == self.objects[str(number // 2)]

    def use_volume(self, node: Machine, is_over: threading.Event) -> None:
        guest = Nbd(node.nbd).go(self.export)
        while not is_over.wait(0.1):
            at, block = self.writes * 37 % BLOCKS * BLOCK, noise(f"block {self.writes}", BLOCK)
            guest.write(at, block)
            self.volume[at : at + BLOCK] = block
            self.writes += 1
            assert guest.read(at // 2, BLOCK) == self.volume[at // 2 : at // 2 + BLOCK]
        guest.disconnect()

    @contextlib.contextmanager
    def through(self, node: Machine):
        """It has begun before the block, and goes on after it."""

        def wait_for_progress() -> None:
            objects, writes = len(self.objects), self.writes
            wait_for(
                "the load goes on",
                lambda: any(one.done() for one in uses) or (len(self.objects) > objects and self.writes > writes),
            )

        is_over = threading.Event()
        with concurrent.futures.ThreadPoolExecutor() as pool:
            uses = [pool.submit(use, node, is_over) for use in (self.use_objects, self.use_volume)]
            try:
                wait_for_progress()
                yield
                wait_for_progress()
            finally:
                is_over.set()
        for use in uses:
            use.result()
        node.wait_detached()

    def check(self, node: Machine) -> None:
        assert contents(self.user.at(node).s3, "load") == self.objects
        assert node.read_volume(self.export, len(self.volume)) == self.volume
        node.wait_detached()


@contextlib.contextmanager
def by_program(path: str):
    with pytest.MonkeyPatch.context() as patch:
        patch.setenv("BIXI_TEST_PROGRAM", path)
        yield


def restart_in_turn(nodes: list, load: Load) -> None:
    for node, other in zip(nodes, [*nodes[1:], nodes[0]], strict=True):
        with load.through(other):
            node.restart()
            wait_for("three replicas answer", lambda other=other: other.replicas() == (3, 3), pause=0.3)
            other.wait_disks(None, "in")


def check_copies(east: Source, west: Site, stored: Stored, load: Load) -> None:
    """The other site has all, and so has a new backup in the remote."""
    west.catch_up("encrypted", "load", "busy")
    assert contents(west.s3, "load") == load.objects and contents(west.s3, "encrypted") == stored.encrypted.bodies
    assert west.read_copy("busy", len(load.volume)) == load.volume
    east.back_up()
    assert contents(east.s3, east.restored("load")) == load.objects
    assert east.read(east.restored("busy"), len(load.volume)) == load.volume


@pytest.mark.timeout(900)
def test_a_released_cluster_moves_to_vault_and_rotates_its_secrets_under_load_and_all_reads_back(tmp_path):
    if not os.path.exists(released := previous_program(LEVEL_37)):
        pytest.skip(f"`make previous` builds the program of {LEVEL_37}")
    with contextlib.ExitStack() as stack:
        vault = stack.enter_context(Vault(tmp_path))
        key = vault.new_key()
        nodes = [Wrapping(tmp_path, (), name, extra=("--site-addr", f"127.0.0.1:{free_port()}")) for name in "abc"]

        with by_program(released):
            a, b, c = stack.enter_context(joined(nodes))
            east, west, stored = Source(a, "east", a.nbd), start_site(tmp_path, "west"), Stored(a)
            stack.callback(west.server.kill)
            store = Store(stack.enter_context(running(harness.Server(tmp_path / "store", dirs=1))).access, tmp_path)
            user = east.principal.new_user(statement("s3:*"), statement("kms:*"))
            east.s3.create_bucket(Bucket="load")
            a.run("volume", "create", "busy", "--size", "4M", "--encrypt")
            export = a.ask("export", "create", "--volume", "busy", "--from", "127.0.0.1")
            load = Load(user, export["name"])
            west.follow(east)
            east.plan(store)
            with load.through(b):
                east.back_up()
            first_backup = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 1))
            a.run("volume", "snapshot", "busy@before")
            with Backup(a, tmp_path / "before") as before:
                before.catch_up()
            load_before = copy.copy(load)
            load.objects, load.volume = dict(load.objects), bytearray(load.volume)
        plain = (a.dirs[0] / "root-key").read_text().split()

        # Until the upgrade is finalized, the released program must find its key.
        for node in nodes:
            node.key_flags = key.tls_flags
        restart_in_turn(nodes, load)
        assert west.server.stop() == 0
        west.server.start()
        a.wait_findings(EXPOSED)
        assert all(node.key_state()["awaits_finalize"] for node in nodes)
        assert "finalize" in a.run("cluster", "rotate-secrets", "--yes", code=CONFLICT)
        a.run("kms", "rotate-root-key")
        with load.through(a), by_program(released):
            c.key_flags = ()
            c.restart()
            stored.encrypted.check(c)
        c.key_flags = key.tls_flags
        c.restart()
        wait_for("three replicas answer", lambda: a.replicas() == (3, 3), pause=0.3)
        assert all(files_with(plain, node.folder) for node in nodes)

        with load.through(b):
            wait_for(
                "it can be finalized", lambda: a.command("cluster", "finalize", "--dry-run").returncode == DRY_RUN, pause=0.5
            )
            a.run("cluster", "finalize")
            west.bixi("cluster", "finalize")
            wait_for("all files are wrapped", lambda: all(node.is_wrapped() for node in nodes))
            a.wait_findings(EXPOSED)
            exposed_keys = a.exported()
            session = user.holder(user.sts.get_session_token()["Credentials"])
            session.s3.list_buckets()
            a.run("cluster", "rotate-secrets", "--nodes", "a,b,c")
        with pytest.raises(session.s3.exceptions.ClientError, match="Token|InvalidAccessKeyId"):
            session.s3.list_buckets()
        a.wait_findings()
        keys = a.exported()
        assert keys[0] not in exposed_keys and set(plain) < set(exposed_keys) < set(keys)
        a.api.finding(OLD_SECRETS)
        listed = a.run("cluster", "exposed-secrets")
        assert all(word in listed for word in (user.access.access_key, export["id"], REMOTE, "site_pairing")), listed
        a.run("cluster", "exposed-secrets", "--accept")
        a.api.resolved(OLD_SECRETS)

        restart_in_turn(nodes, load)
        stored.check(c)
        load.check(c)
        check_copies(east, west, stored, load)
        assert contents(east.s3, east.restored("encrypted", "--at", first_backup)) == stored.encrypted.bodies
        assert east.read(east.restored("encrypted-disk", "--at", first_backup), VOLUME_LEN) == noise("encrypted-disk", VOLUME_LEN)
        east.assert_sound()
        assert_nowhere(keys, *(node.folder for node in nodes), before.directory)

        for node in nodes:
            lose_replicas(node)
        b.launch()
        c.launch()
        recovered(a, "--from", before.directory)
        wait_for("all are ready", lambda: all(node.readiness() == (200, 200) for node in nodes), pause=0.3)
        wait_for("three replicas answer", lambda: a.replicas() == (3, 3), pause=0.3)
        stored.check(b)
        load_before.check(c)
        a.api.finding("rotation_unfinished")
        assert_nowhere(keys, *(node.folder for node in nodes))
    for log in tmp_path.glob("*/server.log"):
        assert "panicked" not in log.read_text(errors="replace"), log
