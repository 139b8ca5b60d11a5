"""A log entry that no replica can apply does not stop a cluster for good (docs/runbooks/entry-fails.md).

No command is known to fail so. The tests rewrite one in the stored logs, with right checksums, so that it cannot be decoded.
"""

import re
import struct

import pytest

from backups import Backup, lose_replicas, recover, recovered
from harness import Server, wait_for
from peer import crc64
from remotes import Store
from signs import running
from test_manual import Page
from test_recovery import check, is_recovered, nodes, put, refusal, set_aside, voters  # noqa: F401

FATAL = b"the-fatal-bucket"
NO_TEXT = b"\xff" * len(FATAL)
MESSAGE = re.compile(r"log entry (\d+) cannot be applied: .* --stop-before \1`")
SECTOR = 512


def sector_payload(segment) -> int:
    """The sectors of newer segments end with a stamp."""
    return 504 if segment.name.startswith("log-4") else SECTOR


def records_of(segment) -> bytes:
    sectors, payload = segment.read_bytes(), sector_payload(segment)
    return b"".join(sectors[start : start + payload] for start in range(0, len(sectors), SECTOR))


def logs_with(server, text: bytes) -> list:
    return [path for directory in server.dirs for path in directory.glob("log-*") if text in records_of(path)]


def send_fatal_command(server) -> None:
    for name in ("last-kept", FATAL.decode(), "first-lost"):
        server.client(attempts=8).create_bucket(Bucket=name)


def spoil_log(server) -> int:
    """Returns the index of the entry."""
    for path in logs_with(server, FATAL):
        log = records_of(path)
        start = log.rindex(b"BXL1", 0, log.index(FATAL))
        index, length = struct.unpack_from("<24xQ32xI", log, start)
        data = log[start + 80 : start + 80 + length].replace(FATAL, NO_TEXT)
        patch = struct.pack("<Q", crc64(log[start : start + 72] + struct.pack("<Q", crc64(data)))) + data
        with open(path, "r+b") as file:
            for offset, byte in enumerate(patch, start + 72):
                sector, within = divmod(offset, sector_payload(path))
                file.seek(sector * SECTOR + within)
                file.write(bytes([byte]))
    return index


def spoil_backup(directory) -> None:
    (path,) = [path for path in directory.glob("entries-*") if FATAL in path.read_bytes()]
    frames = bytearray(path.read_bytes().replace(FATAL, NO_TEXT, 1))
    start = frames.rindex(b"BXK1", 0, frames.index(NO_TEXT))
    (length,) = struct.unpack_from("<I", frames, start + 4)
    struct.pack_into("<Q", frames, start + 16, crc64(frames[start : start + 16] + frames[start + 24 : start + 24 + length]))
    path.write_bytes(frames)


def logged_index(server) -> int | None:
    found = MESSAGE.search(server.log.read_text(errors="replace"))
    return found and int(found[1])


def buckets(server) -> set:
    return {bucket["Name"] for bucket in server.client(attempts=8).list_buckets()["Buckets"]}


def test_a_replica_names_the_entry_that_stops_it_and_a_recovery_stops_before_it(tmp_path):
    with running(Server(tmp_path, 1)) as server:
        send_fatal_command(server)
        server.kill()
        index = spoil_log(server)
        server.launch()
        wait_for("the replica stops", lambda: "replica stops" in server.log.read_text())
        assert logged_index(server) == index
        server.kill()
        assert "stored state already holds" in refusal(server, "--stop-before", 1)
        assert f"--stop-before {index}`" in refusal(server, "--stop-before", index + 1)
        said = recovered(server, "--stop-before", index)
        assert f"used up to entry {index - 1}," in said and "removed from this replica for good" in said
        assert buckets(server) == {"last-kept"}
        server.kill()
        assert "stored state already holds" in refusal(server, "--stop-before", index - 1)


@pytest.mark.long
def test_the_runbook_brings_back_a_cluster_whose_replicas_all_stop(nodes):  # noqa: F811
    def follow(start: str):
        words = {"DIRS": chosen.dirs[0], "INDEX": index, "OTHERS": ",".join(node.name for node in others)}
        return chosen.command(*page(start, **words).split()[1:], text=True)

    page = Page("docs/runbooks/entry-fails.md")
    send_fatal_command(nodes[0])
    wait_for("each has the entry", lambda: all(logs_with(node, b"first-lost") for node in nodes))
    for node in nodes:
        node.kill()
    for node in nodes:
        spoil_log(node)
        node.launch()
    chosen = wait_for("a replica stops", lambda: next(filter(logged_index, nodes), None))
    index = logged_index(chosen)
    others = [node for node in nodes if node is not chosen]
    for node in nodes:
        node.stop()

    for flag, code in (("--dry-run", 8), ("--yes", 0)):
        done = follow(f"bixi meta recover DIRS --stop-before INDEX --absent OTHERS {flag}")
        assert done.returncode == code and f"The entries from {index} to " in done.stdout + done.stderr, done
    chosen.start()
    for node in others:
        node.launch()
    wait_for("they have joined", lambda: all(map(is_recovered, nodes)) and voters(chosen) == 3, pause=0.5)
    assert all(map(set_aside, others)) and buckets(others[0]) == {"bucket", "last-kept"}
    put(others[0], "new")
    check(others[1], "old", "new")
    wait_for("all is whole", lambda: follow("bixi fsck").returncode == 0, pause=0.5)
    assert follow("bixi meta recover --finish").returncode == 0 and not page.unused


@pytest.mark.long
@pytest.mark.parametrize("source", ["backup", "fetched"])
def test_a_backup_that_holds_the_entry_is_used_up_to_it(tmp_path, source):
    def fetched():
        directory = tmp_path / f"fetched-{len(list(tmp_path.iterdir()))}"
        server.command("meta", "fetch-backup", store.url, directory, *keys)
        return any(b"first-lost" in path.read_bytes() for path in directory.glob("entries-*")) and directory

    with running(Server(tmp_path / "server", 1)) as server, running(Server(tmp_path / "far", 1)) as far:
        store = Store(far.access, tmp_path)
        keys = (*store.with_secret, *store.with_passphrase)
        put(server, "old")
        with Backup(server, tmp_path / "backup", *(("--copy-to", store.url, *keys) if source == "fetched" else ())) as backup:
            send_fatal_command(server)
            backup.catch_up()
            directory = wait_for("the copy has it", fetched, pause=2) if source == "fetched" else backup.directory
        lose_replicas(server)
        spoil_backup(directory)
        assert "stored state already holds" in refusal(server, "--from", directory, "--stop-before", 3)
        beyond = recover(server, "--from", directory, "--stop-before", (1 << 64) - 1, "--dry-run")
        assert "none of its entries is left out" in beyond.stdout + beyond.stderr
        index = MESSAGE.search(refusal(server, "--from", directory))[1]
        assert "The source keeps them" in recovered(server, "--from", directory, "--stop-before", index)
        assert buckets(server) == {"bucket", "last-kept"}
        check(server, "old")
