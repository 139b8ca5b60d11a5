"""`--key-service`: Vault's transit engine wraps the root key. No request waits for it, and no failure loses or makes a key."""

import base64
import contextlib
import json
import os
import re
import shutil

import pytest

from backups import Backup, lose_replicas, recovered
from daemons import Certificate
from harness import noise, stays, wait_for
from key_services import (
    CHECK_FAILING,
    EXPOSED,
    OFTEN,
    UNAVAILABLE_KEY,
    MockTransit,
    Stored,
    TransitKey,
    Vault,
    Wrapping,
    assert_nowhere,
    files_with,
    holds_key,
)
from machines import USAGE, Objects, errors, joined
from signs import frozen

pytestmark = pytest.mark.long

ANOTHER_KEY = b"7" * 64 + b"\n"


@pytest.fixture(scope="module")
def vault(tmp_path_factory):
    with Vault(tmp_path_factory.mktemp("service")) as vault:
        yield vault


@pytest.fixture
def key(vault) -> TransitKey:
    return vault.new_key()


@pytest.fixture
def node(tmp_path, key):
    """It checks its files every second."""
    with Wrapping(tmp_path, key.flags, dirs=2, extra=OFTEN) as node:
        node.start()
        yield node


def cluster(folder, flags: tuple, names: str = "abc"):
    return joined([Wrapping(folder, flags, name, extra=OFTEN) for name in names], "copies:3" if len(names) >= 3 else None)


def transit_versions(node: Wrapping) -> set:
    return {base64.b64decode(text.split()[3]).split(b":")[1].decode() for text in node.key_files().values()}


def rotate(by: Wrapping, *others: Wrapping) -> str:
    name = by.ask("kms", "rotate-root-key")["name"]
    files = [directory / "root-key" for node in (by, *others) for directory in node.dirs]
    wait_for("each directory has the new key", lambda: all(file.read_text().split()[1] == name for file in files))
    return name


def refused_start(node: Wrapping) -> str:
    done = node.local(*node.argv()[1:])
    assert done.returncode not in (0, 101), done
    return done.stderr


def test_no_file_holds_a_root_key_or_the_token_in_any_encoding(tmp_path, key):
    with cluster(tmp_path, key.tls_flags) as (a, b, c), Backup(a, tmp_path / "backup") as backup:
        stored, (first,) = Stored(a), a.exported()
        name = rotate(b, a, c)
        keys = c.exported()
        assert len(keys) == 2 and keys[1] == first and a.exported() == b.exported() == keys
        c.restart()
        stored.check(c)
        backup.catch_up()
        for node in (a, b, c):
            assert node.wait_key() == name
            assert {"holder": "service", "source": key.tls_url, "has_lain_plain": False}.items() <= node.key_state().items()
            assert all(file.stat().st_mode & 0o077 == 0 for file in node.key_files())
        assert a.key_findings() == set() and key.tls_url in a.run("encryption")
        shown = a.run("encryption") + str(a.api("encryption")) + str(a.status()) + a.api.metrics() + str(a.doctor())
    shown += "".join(node.log.read_text() for node in (a, b, c))
    assert not holds_key(shown, keys) and key.token not in shown
    assert_nowhere(keys, tmp_path)


def test_with_vault_sealed_running_nodes_serve_everything(tmp_path, vault, key):
    with cluster(tmp_path, key.flags) as nodes:
        stored, files = Stored(nodes[0]), [node.key_files() for node in nodes]
        with vault.sealed():
            nodes[0].wait_cause(CHECK_FAILING, "sealed")
            assert "would not survive a restart" in nodes[0].run("status")
            assert f'bixi_finding{{code="{CHECK_FAILING}"' in nodes[0].api.metrics()
            for node in nodes:
                stored.check(node)
            # Another leader has never needed its key before.
            leader = next(node for node in nodes if node.name == nodes[0].status()["meta"]["leader"])
            assert leader.stop() == 0
            other = next(node for node in nodes if node is not leader)
            stored.encrypted.check(other)
            other.run("kms", "create", "later")
            other.run("volume", "create", "later", "--size", "4M", "--encrypt")
            other.client(attempts=8).put_object(Bucket="plain", Key="later", ServerSideEncryption="aws:kms", SSEKMSKeyId="later")
        leader.start()
        other.wait_findings()
        assert [node.key_files() for node in nodes] == files


def test_a_node_that_restarts_while_vault_is_sealed_serves_what_is_plain_and_recovers(vault, node):
    stored, files, name = Stored(node), node.key_files(), node.wait_key()
    with vault.sealed():
        node.restart()
        node.wait_cause(UNAVAILABLE_KEY, "sealed")
        assert node.key_state()["name"] is None and "sealed" in node.run("encryption")
        stored.check_locked(node)
        for argv in (["kms", "rotate-root-key"], ["kms", "create", "meanwhile"]):
            done = node.command(*argv, "--timeout", "3", text=True)
            assert done.returncode != 0 and "root" in done.stderr, done
        # A new version of a named key needs no root key until it is used.
        node.run("kms", "rotate", "payroll")
        done = node.export()
        assert done.returncode != 0 and done.stdout == "" and "sealed" in done.stderr, done
        assert node.key_files() == files
    assert node.wait_key() == name
    node.wait_findings()
    stored.encrypted.put("later", ServerSideEncryption="aws:kms", SSEKMSKeyId="payroll")
    stored.check(node)
    assert node.key_files() == files


def test_a_node_without_its_key_hands_the_leadership_to_one_that_has_it(tmp_path, vault, key):
    def leader() -> str | None:
        done = b.command("status", "--timeout", "3", "--output", "json")
        return done.returncode == 0 and json.loads(done.stdout)["meta"]["leader"]

    with cluster(tmp_path, key.flags) as (a, b, c):
        stored = Stored(a)
        with vault.sealed():
            for node in (b, c):
                node.restart()
                wait_for("three replicas answer", lambda: a.replicas() == (3, 3), pause=0.3)
            a.wait_cause(UNAVAILABLE_KEY, "sealed")
            with frozen(a):
                wait_for("a node without the key leads", lambda: leader() in ("b", "c"), pause=0.3)
                stored.plain.check(b)
            wait_for("the node with the key leads", lambda: leader() == "a", pause=0.3)
            for node in (a, b, c):
                stored.check(node)

            # Nodes that all lack the key do not pass the leadership around.
            a.restart()
            wait_for("three replicas answer", lambda: leader() and b.replicas() == (3, 3), pause=0.3)
            term = b.status()["meta"]["term"]
            stored.check_locked(b)
            stays("the leader stays", lambda: b.status()["meta"]["term"] == term, 6)
        a.wait_findings()
        stored.check(c)


def test_all_keys_are_wrapped_by_a_new_version_so_that_the_old_one_can_be_retired(node, key):
    stored = Stored(node)
    rotate(node)
    keys, files = node.exported(), node.key_files()
    stays("a check alone replaces no file", lambda: node.key_files() == files, 3)
    assert transit_versions(node) == {"v1"} and len(files) == 8
    key.rotate()
    wait_for("every file has the new version", lambda: transit_versions(node) == {"v2"})
    key.configure(min_decryption_version=2, min_encryption_version=2)
    key.vault.call("POST", f"{key.path}/trim", min_available_version=2)
    node.kill()
    node.start()
    stored.check(node)
    assert node.exported() == keys and node.key_findings() == set()


def test_a_version_that_was_retired_while_a_node_was_down_locks_it_only_until_it_is_allowed_again(node, key):
    stored, files = Stored(node), node.key_files()
    assert node.stop() == 0
    key.rotate()
    key.configure(min_decryption_version=2)
    node.start()
    node.wait_cause(UNAVAILABLE_KEY, "too old")
    assert node.key_files() == files
    key.configure(min_decryption_version=1)
    wait_for("every file has the new version", lambda: transit_versions(node) == {"v2"})
    key.configure(min_decryption_version=2)
    node.restart()
    stored.check(node)


def test_a_missing_transit_key_is_not_created_and_the_first_start_can_be_repeated(tmp_path, vault):
    key = TransitKey(vault)
    with Wrapping(tmp_path, key.flags) as node:
        init = node.local("cluster", "init", *node.dirs, "--internal-addr", node.internal, *key.flags)
        assert init.returncode != 0 and key.url in init.stderr, init
        assert key.url in refused_start(node)
        assert not key.exists() and node.key_files() == {}
        key.create()
        node.start()
        Stored(node).check(node)
        assert_nowhere(node.exported(), node.folder)


def test_a_transit_key_that_was_deleted_is_not_created_again_and_its_backup_brings_all_back(node, key):
    stored, files = Stored(node), node.key_files()
    key.configure(exportable=True, allow_plaintext_backup=True)
    backup = key.vault.call("GET", f"transit/backup/{key.name}")["data"]["backup"]
    key.delete()
    node.wait_cause(CHECK_FAILING, "not found")
    assert node.command("kms", "rotate-root-key").returncode != 0
    stored.check(node)
    node.restart()
    node.wait_cause(UNAVAILABLE_KEY, "not found")
    assert not key.exists()
    # A key of the same name is another key.
    key.create()
    node.wait_cause(UNAVAILABLE_KEY, "authentication failed")
    stored.check_locked(node)
    assert node.key_files() == files
    key.vault.call("POST", f"transit/restore/{key.name}", backup=backup, force=True)
    node.wait_findings()
    stored.check(node)


def test_the_token_file_is_read_for_every_call(node, key):
    stored, first = Stored(node), key.token
    key.vault.call("POST", "auth/token/revoke", token=first)
    node.wait_cause(CHECK_FAILING, "permission denied")
    key.token_file.unlink()
    node.wait_cause(CHECK_FAILING, str(key.token_file))
    stored.check(node)
    key.give_token(key.new_token())
    node.wait_findings()

    key.token_file.write_text("")
    node.restart()
    node.wait_cause(UNAVAILABLE_KEY, str(key.token_file))
    key.token_file.write_text(f"{key.token}\r\nX-Vault-Namespace: other\n")
    stays("two lines are no token", lambda: node.key_findings() == {UNAVAILABLE_KEY}, 4)
    key.token_file.write_text(f"\ufeff {key.token} \r\n")
    node.wait_findings()
    stored.check(node)
    assert not [token for token in (first, key.token) if token in node.log.read_text()]


def test_https_is_verified_and_a_mount_may_have_a_longer_path(tmp_path, vault):
    vault.call("POST", "sys/mounts/teams/keys/storage", type="transit")
    key = vault.new_key("teams/keys/storage")
    stranger = ("--key-service-ca", str(Certificate(tmp_path / "stranger").pem))
    with Wrapping(tmp_path, key.tls_flags) as node:
        node.start()
        stored = Stored(node)
        other_name = (*key.flags_at(key.tls_url.replace("127.0.0.1", "localhost")), *key.tls_flags[-2:])
        for node.key_flags in (key.flags_at(key.tls_url), (*key.flags_at(key.tls_url), *stranger), other_name):
            done = node.export()
            assert done.returncode != 0 and done.stdout == "" and "certificate" in done.stderr, done
        node.restart()
        node.wait_cause(UNAVAILABLE_KEY, "certificate")
        # The address of the service is no part of what is stored.
        node.key_flags = key.flags
        node.restart()
        stored.check(node)


def test_plain_http_is_only_for_the_loopback(tmp_path):
    """The policy is printed without any call, so nothing is sent to these addresses."""
    node = Wrapping(tmp_path, ())
    for host in (
        "vault.invalid",
        "192.0.2.1",
        "127.0.0.1.invalid",
        "localhost.invalid",
        "127.0.0.1@vault.invalid",
        "[2001:db8::1]",
    ):
        done = node.local("kms", "key-service-policy", f"http://{host}:8200/v1/transit/keys/bixi")
        assert done.returncode == USAGE and done.stdout == "", done
    for origin in ("https://vault.invalid", "http://127.0.0.1:8200", "http://localhost:8200", "http://[::1]:8200"):
        policy = node.run("kms", "key-service-policy", f"{origin}/v1/transit/keys/bixi")
        assert re.findall(r'path "(.*)"', policy) == ["transit/encrypt/bixi", "transit/decrypt/bixi"]
        assert re.findall(r"capabilities = (.*\])", policy) == ['["update"]'] * 2
    for path in (
        "",
        "/v1/transit/keys/",
        "/v1/transit/encrypt/bixi",
        "/v1/transit/keys/*",
        '/v1/transit/keys/a"b',
        "/v1/+/keys/a",
    ):
        assert node.local("kms", "key-service-policy", f"https://vault.invalid{path}").returncode == USAGE, path


def test_two_sources_and_flags_that_cannot_work_are_refused_before_anything_is_written(tmp_path, key):
    node, command, file = Wrapping(tmp_path, ()), ("--key-command", "/bin/cat"), ("--root-key", tmp_path / "key")
    refusals = [
        ((*key.flags, *command), "two sources"),
        ((*key.flags, *file), "two sources"),
        ((*command, *file), "two sources"),
        (key.flags[:2], "--key-token-file"),
        (key.flags[2:], "--key-service"),
        ((*key.tls_flags[:-1], key.token_file), "--key-service-ca"),
        (key.flags_at(key.url.replace("//", "//ann:hunter2@")), "--key-service"),
        (key.flags_at(f"{key.url}?token=hunter2"), "--key-service"),
        ((*key.flags, "--key-check-seconds", "0"), "--key-check-seconds"),
    ]
    for flags, words in refusals:
        said = node.refused_start(*flags, code=USAGE)
        assert words in said and "hunter2" not in said and key.token not in said, said
    done = node.local("cluster", "init", *node.dirs, "--internal-addr", node.internal, *key.flags, *command)
    assert done.returncode == USAGE and "two sources" in done.stderr, done
    node.environment["BIXI_KEY_COMMAND"] = "/bin/cat"
    assert "two sources" in node.refused_start(*key.flags, code=USAGE)
    assert [path for path in tmp_path.rglob("*") if path.is_file()] == []


def test_a_start_with_wrapped_files_and_no_service_is_refused(tmp_path, node, key):
    stored, files = Stored(node), node.key_files()
    assert node.stop() == 0
    node.key_flags = ()
    assert "--key-service" in refused_start(node)
    done = node.export()
    assert done.returncode != 0 and done.stdout == "" and "--key-service" in done.stderr, done
    node.local("cluster", "init", *node.dirs, "--internal-addr", node.internal, "--name", node.name)
    assert node.key_files() == files
    node.key_flags = key.flags
    node.start()
    stored.check(node)


def test_one_damaged_or_lost_file_is_mended(vault, node):
    stored, keys, first = Stored(node), node.exported(), node.dirs[0] / "root-key"
    assert errors(node.doctor()) == []
    text = first.read_text()
    for damage in (first.unlink, lambda: first.write_text(text[:-20]), lambda: first.write_text("")):
        assert node.stop() == 0
        damage()
        with vault.sealed():
            node.start()
        node.wait_key()
        stored.encrypted.check(node)
        wait_for("the file is mended", lambda: first.exists() and first.read_text().split()[:2] == text.split()[:2])
        assert node.exported() == keys


@pytest.mark.parametrize("loss", ["damaged", "removed"])
def test_the_loss_of_all_stored_keys_is_noticed_before_a_restart(node, loss):
    """The check reads the files, not the node's memory of them."""

    def is_mended() -> bool:
        return node.export().stdout.split() == keys

    keys = node.exported()
    for file in node.key_files():
        file.unlink() if loss == "removed" else file.write_text(file.read_text(errors="replace")[:-30])
    wait_for("they are mended or reported", lambda: CHECK_FAILING in node.key_findings() or is_mended(), patience=20, pause=0.5)


@pytest.mark.parametrize("loss", ["damaged", "removed"])
def test_no_new_key_is_made_after_the_loss_of_all_stored_keys(node, loss):
    stored, safe = Stored(node), node.export().stdout
    assert node.stop() == 0
    for file in node.key_files():
        file.unlink() if loss == "removed" else file.write_text(file.read_text(errors="replace")[:-30])
    files = node.key_files()
    node.launch()
    wait_for("it is refused or ready", lambda: node.process.poll() is not None or node.readiness() == (200, 200))
    if node.process.poll() is None:
        node.wait_findings(UNAVAILABLE_KEY)
        stored.check_locked(node)
    node.stop()
    assert node.key_files() == files
    (node.dirs[0] / "root-key").write_text(safe)
    node.start()
    stored.check(node)


def test_a_node_joins_only_with_a_service_that_works_and_never_stores_the_key_plain(tmp_path, vault, key):
    with cluster(tmp_path, key.flags, "a") as (a,), Wrapping(tmp_path, (), "b") as b:
        stored = Stored(a)
        name, keys = rotate(a), a.exported()
        assert "--key-service" in b.refused_join(a)
        assert_nowhere(keys, b.folder)
        # Each node may have a transit key of its own.
        b.key_flags = vault.new_key().flags
        with vault.sealed():
            assert "sealed" in b.refused_join(a)
        assert_nowhere(keys, b.folder)
        assert list(a.machines()) == ["a"]
        b.join(a)
        b.start()
        assert b.wait_key() == name
        wait_for("it has the former key too", lambda: b.exported() == keys, patience=30)
        stored.check(b)
        assert a.key_findings() == set()
        assert_nowhere(keys, b.folder)


def test_no_node_joins_without_the_key_through_a_node_that_lacks_it(tmp_path, vault, key):
    with cluster(tmp_path, key.flags, "a") as (a,), Wrapping(tmp_path, vault.new_key().flags, "b") as b:
        stored, keys, token = Stored(a), a.exported(), key.token
        key.give_token("wrong")
        a.restart()
        a.wait_findings(UNAVAILABLE_KEY)
        assert "root key" in b.refused_join(a).replace("encryption ", "")
        assert b.key_files() == {}
        key.give_token(token)
        a.wait_findings()
        b.join(a)
        b.start()
        assert b.exported() == keys
        stored.check(b)


def test_the_root_key_is_rotated_only_if_every_node_can_wrap_it(tmp_path, vault, key):
    own = vault.new_key()
    nodes = [Wrapping(tmp_path, flags, name) for name, flags in {"a": key.flags, "b": key.flags, "c": own.flags}.items()]
    with joined(nodes) as (a, b, c):
        stored, name, (first,), token = Stored(a), a.wait_key(), a.exported(), own.token
        with vault.sealed():
            done = a.command("kms", "rotate-root-key", text=True)
            assert done.returncode != 0 and "sealed" in done.stderr, done
        own.give_token("wrong")
        done = b.command("kms", "rotate-root-key", text=True)
        assert done.returncode != 0 and "permission denied" in done.stderr, done
        assert re.search(rf"\bc\b|{c.internal}", done.stderr), done.stderr
        own.give_token(token)
        assert {node.exported()[0] for node in nodes} == {first} and a.key_state()["name"] == name
        stored.check(c)

        rotate(c, a, b)
        for node in nodes:
            node.kill()
        keys = a.exported()
        assert keys[0] != first and first in keys and {node.exported()[0] for node in nodes} == {keys[0]}
        for node in nodes:
            node.launch()
        wait_for("all are ready", lambda: all(node.readiness() == (200, 200) for node in nodes))
        stored.check(b)
    assert_nowhere(keys, tmp_path)


def test_a_key_that_has_lain_plain_is_flagged_until_it_is_rotated(tmp_path, vault, key):
    with Wrapping(tmp_path, (), dirs=2, extra=OFTEN) as node:
        node.start()
        stored, (first,) = Stored(node), node.exported()
        node.run("kms", "rotate-root-key")
        wait_for(
            "each directory has the new key", lambda: all(first not in (path / "root-key").read_text() for path in node.dirs)
        )
        keys = node.exported()
        assert set(files_with(keys, node.folder)) == set(node.key_files()) and node.key_findings() == set()

        node.key_flags = key.flags
        with vault.sealed():
            node.restart()
            node.wait_cause(CHECK_FAILING, "sealed")
            stored.check(node)
        wait_for("all files are wrapped", node.is_wrapped)
        node.wait_findings(EXPOSED)
        assert node.exported() == keys
        assert_nowhere(keys, node.folder)

        # Neither a new version of the transit key nor a restart makes it forget.
        key.rotate()
        wait_for("every file has the new version", lambda: transit_versions(node) == {"v2"})
        node.restart()
        node.wait_key()
        node.wait_findings(EXPOSED)
        assert "rotate-root-key" in node.run("status")

        rotate(node)
        node.wait_findings()
        node.restart()
        node.wait_key()
        stored.check(node)
        assert node.key_findings() == set() and set(keys) < set(node.exported())
        assert_nowhere(node.exported(), node.folder)


def test_a_key_stays_flagged_after_the_only_node_that_stored_it_plain_has_wrapped_it(tmp_path, key):
    with joined([Wrapping(tmp_path, (), "a"), Wrapping(tmp_path, key.flags, "b")], None) as (a, b):
        stored = Stored(a)
        b.wait_findings(EXPOSED)
        assert_nowhere(a.exported(), b.folder)
        # While one node has no service, a rotation must not end the finding.
        a.command("kms", "rotate-root-key")
        stays("the key is flagged", lambda: EXPOSED in b.key_findings(), 5)
        a.key_flags = key.flags
        a.restart()
        wait_for("all files are wrapped", a.is_wrapped)
        a.wait_key()
        a.wait_findings(EXPOSED)
        rotate(a, b)
        a.wait_findings()
        stored.check(b)


@pytest.mark.parametrize("way", ["as root-key", "by --root-key", "to a new service"])
def test_the_keys_from_the_safe_restore_a_node_whose_service_is_lost(tmp_path, vault, node, key, way):
    stored = Stored(node)
    with Backup(node, tmp_path / "backup") as backup:
        backup.catch_up()
    rotate(node)
    (safe := tmp_path / "safe").write_text(node.export().stdout)
    keys = safe.read_text().split()
    assert node.stop() == 0
    key.delete()

    node.key_flags = {"as root-key": (), "by --root-key": ("--root-key", str(safe)), "to a new service": vault.new_key().flags}[
        way
    ]
    if way != "by --root-key":
        shutil.copy(safe, node.dirs[1] / "root-key")
    node.start()
    stored.check(node)
    if way == "to a new service":
        wait_for("all files are wrapped", node.is_wrapped)
        node.wait_findings(EXPOSED)
        assert node.exported() == keys
        assert_nowhere(keys, node.folder)
    # This metadata needs the former key.
    lose_replicas(node)
    recovered(node, "--from", backup.directory)
    stored.check(node)


def test_the_metadata_is_recovered_while_vault_is_sealed(tmp_path, vault, node):
    stored = Stored(node)
    with Backup(node, tmp_path / "backup") as backup:
        backup.catch_up()
    rotate(node)
    keys = node.exported()
    lose_replicas(node)
    with vault.sealed():
        recovered(node, "--from", backup.directory)
        stored.check_locked(node)
    node.wait_key()
    stored.check(node)
    assert set(node.exported()) == set(keys)
    assert_nowhere(keys, tmp_path)


def test_a_disk_that_is_added_while_vault_is_sealed_gets_the_key_only_wrapped(tmp_path, vault, node):
    stored, keys = Stored(node), node.exported()
    assert node.stop() == 0
    node.dirs.append(node.folder / "added")
    with vault.sealed():
        node.start()
        assert_nowhere(keys, node.folder)
    wait_for("the new disk has the key", (node.dirs[2] / "root-key").exists)
    assert node.local("kms", "export-root-key", node.dirs[2], *node.key_flags).stdout.split() == keys
    node.wait_findings()
    stored.check(node)
    assert_nowhere(keys, node.folder)


def test_a_disk_that_a_running_node_takes_while_vault_is_sealed_holds_all_keys_by_itself(vault, node):
    rotate(node)
    keys, added = node.exported(), node.folder / "added"
    with vault.sealed():
        node.run("disk", "add", added)
        assert_nowhere(keys, node.folder)
    wait_for(
        "the new disk has the keys",
        lambda: node.local("kms", "export-root-key", added, *node.key_flags).stdout.split() == keys,
        patience=30,
        pause=0.5,
    )
    node.dirs.append(added)
    assert node.is_wrapped()


@pytest.mark.parametrize("source", ["an old safe", "another cluster"])
def test_a_wrong_key_that_an_operator_puts_back_does_not_replace_the_right_one(tmp_path, node, key, source):
    stored, wrong = Stored(node), node.export().stdout
    rotate(node)
    keys = node.exported()
    assert node.stop() == 0
    if source == "another cluster":
        other = Wrapping(tmp_path, key.flags, "other")
        other.init()
        wrong = (other.dirs[0] / "root-key").read_text()
    for directory in node.dirs:
        (directory / "root-key").write_text(wrong)
    node.start()
    stored.check(node)
    wait_for("the right key is in use", lambda: node.exported()[0] == keys[0], patience=30, pause=0.5)
    wait_for("all files are wrapped", node.is_wrapped, patience=30)
    assert set(keys) <= set(node.exported())


def test_init_makes_no_new_key_for_a_store_whose_key_it_cannot_unwrap(vault, node):
    stored, files = Stored(node), node.key_files()
    assert node.stop() == 0
    with vault.sealed():
        node.init()
    assert node.key_files() == files
    node.start()
    stored.check(node)


def test_a_token_file_that_never_ends_delays_neither_requests_nor_a_stop(node, key):
    stored = Stored(node)
    key.token_file.unlink()
    key.token_file.symlink_to("/dev/zero")
    node.wait_cause(CHECK_FAILING, str(key.token_file))
    key.token_file.unlink()
    os.mkfifo(key.token_file)
    began = node.wait_cause(CHECK_FAILING)
    wait_for("a call has met the pipe", lambda: node.wait_cause(CHECK_FAILING) != began, patience=30, pause=0.5)
    stored.check(node)
    assert node.stop() == 0
    key.give_token(key.token)
    node.start()
    stored.check(node)


def hang(request) -> None:
    request.server.is_over.wait()


def send_for_ever(request, piece: bytes, pause: float) -> None:
    request.wfile.write(b"HTTP/1.1 200 OK\r\nTransfer-Encoding: chunked\r\n\r\n")
    while not request.server.is_over.wait(pause):
        request.wfile.write(b"%x\r\n%s\r\n" % (len(piece), piece))


def unwrap_to(content: bytes):
    def answer(request) -> None:
        if "plaintext" in request.body:
            request.server.plaintexts["vault:v2:other"] = base64.b64encode(content).decode()
            request.reply(200, {"data": {"ciphertext": "vault:v2:other"}})
        else:
            request.reply(200, {"data": {"plaintext": base64.b64encode(content).decode()}})

    return answer


# What the service does, and a word of the finding.
FAULTS = {
    "hangs": (hang, "not answered"),
    "drips": (lambda request: send_for_ever(request, b" ", 0.2), "not answered"),
    "floods": (lambda request: send_for_ever(request, b" " * 65536, 0), "long"),
    "hangs up": (lambda request: None, "closed"),
    "speaks no HTTP": (lambda request: request.wfile.write(noise("garbage", 4000)), "HTTP"),
    "sends a page": (lambda request: request.reply(200, b"<html>Please sign in</html>"), "transit"),
    "sends deep JSON": (lambda request: request.reply(200, b"[" * 10_000), "transit"),
    "sends no base64": (lambda request: request.reply(200, {"data": {"plaintext": "\u00e9!"}}), "transit"),
    "refuses": (lambda request: request.reply(429, {"errors": ["slow down \x1b[2J" + "\u00e9" * 5000]}), "slow down"),
    "returns a short key": (unwrap_to(b"short"), "key"),
    "returns another key": (unwrap_to(ANOTHER_KEY), "another key"),
}


@contextlib.contextmanager
def behind_mock(folder):
    with MockTransit(folder) as mock, Wrapping(folder, mock.flags, extra=OFTEN) as node:
        node.start()
        yield mock, node, Objects(node).put("first", ServerSideEncryption="AES256")
    assert "panicked" not in node.log.read_text(errors="replace")


@pytest.mark.parametrize("fault", FAULTS)
def test_a_faulty_service_is_named_and_costs_no_key(tmp_path, fault):
    with behind_mock(tmp_path) as (mock, node, objects):
        files, name = node.key_files(), node.wait_key()
        mock.answer, word = FAULTS[fault]
        cause = node.wait_cause(CHECK_FAILING, word)
        assert len(cause) < 1000 and cause.isprintable(), cause
        assert node.command("kms", "rotate-root-key").returncode != 0
        objects.check()
        node.restart()
        node.wait_cause(UNAVAILABLE_KEY, word)
        assert objects.takes_a_write() and node.key_state()["name"] is None and node.key_files() == files
        assert node.peak_resident_mib() < 1000
        mock.answer = mock.work
        assert node.wait_key() == name
        objects.check()


def test_no_request_waits_for_the_service(tmp_path):
    with MockTransit(tmp_path) as mock, Wrapping(tmp_path, mock.flags) as node:
        node.start()
        node.wait_key()
        mock.answer = hang
        Stored(node).check(node)
        node.run("kms", "rotate", "payroll")
        before = mock.connections
        Objects(node).put("more", ServerSideEncryption="aws:kms", SSEKMSKeyId="payroll").check()
        assert mock.connections == before


@pytest.mark.parametrize("status", [302, 307])
def test_a_redirection_is_not_followed(tmp_path, status):
    with behind_mock(tmp_path) as (mock, node, _), MockTransit(tmp_path) as elsewhere:
        mock.answer = lambda request: request.reply(status, Location=elsewhere.origin + request.path)
        node.wait_cause(CHECK_FAILING, "redirect")
        assert node.command("kms", "rotate-root-key").returncode != 0
        node.restart()
        node.wait_cause(UNAVAILABLE_KEY, "redirect")
        assert elsewhere.connections == 0


def test_a_file_is_replaced_only_by_what_has_been_unwrapped_and_compared(tmp_path):
    """The service has a new version, which wraps wrongly, and still unwraps the stored file."""

    def wrap_wrongly(request) -> None:
        (unwrap_to(ANOTHER_KEY) if "plaintext" in request.body else mock.work)(request)

    with behind_mock(tmp_path) as (mock, node, objects):
        files = node.key_files()
        mock.answer = wrap_wrongly
        node.wait_findings(CHECK_FAILING)
        assert node.command("kms", "rotate-root-key").returncode != 0
        node.restart()
        objects.check()
        assert node.key_files() == files


def test_an_error_that_quotes_the_request_reveals_neither_key_nor_token(tmp_path):
    def quote(request) -> None:
        if "plaintext" not in request.body:
            return mock.work(request)
        request.reply(400, {"errors": [f"bad request of {request.headers['X-Vault-Token']}: {json.dumps(request.body)}"]})

    with behind_mock(tmp_path) as (mock, node, _):
        keys, mock.answer = node.exported(), quote
        shown = node.wait_cause(CHECK_FAILING, "400") + node.run("encryption") + node.log.read_text()
        assert not holds_key(shown, keys) and mock.token not in shown, shown


def test_a_proxy_of_the_environment_gets_neither_key_nor_token(tmp_path):
    with MockTransit(tmp_path) as mock, MockTransit(tmp_path) as proxy, Wrapping(tmp_path, mock.flags) as node:
        node.environment |= {"http_proxy": proxy.origin, "HTTP_PROXY": proxy.origin, "no_proxy": "", "NO_PROXY": ""}
        node.start()
        assert len(node.exported()) == 1 and proxy.connections == 0
