"""A FUSE mount and an NFS client work on one tree at once, and agree."""

import contextlib
import errno
import os
import random
import threading

import pytest

from harness import noise, wait_for
from mounts import in_both_modes, race
from nfs import EXCLUSIVE, UNSTABLE, Client, NfsServer, Op, status, u64

pytestmark = in_both_modes


class ByMount:
    """Operations by path, through the kernel."""

    def __init__(self, tree):
        self.top = tree.mount().path

    def create(self, path):
        (self.top / path).touch(exist_ok=False)

    def mkdir(self, path):
        (self.top / path).mkdir()

    def rename(self, old, new):
        os.rename(self.top / old, self.top / new)

    def link(self, old, new):
        os.link(self.top / old, self.top / new)

    def unlink(self, path):
        (self.top / path).unlink()

    def links(self, path):
        return (self.top / path).stat().st_nlink

    def write(self, path, data):
        (self.top / path).write_bytes(data)

    def read(self, path):
        return (self.top / path).read_bytes()

    def names(self):
        return (entry.name for entry in os.scandir(self.top))


class HardClient(Client):
    """A gateway closes its connections when its machine has stalled. A hard mount then connects again and repeats its call."""

    def __init__(self, server):
        super().__init__(server)
        self.server = server

    def exchange(self, record):
        with contextlib.suppress(ConnectionError):
            if reply := super().exchange(record):
                return reply
        wait_for("the gateway has logged a stall", lambda: "NFS gateway has stalled" in self.server.log.read_text())
        super().__init__(self.server)
        return super().exchange(record)


class ByNfs:
    """The same operations by NFS."""

    def __init__(self, tree):
        self.client = HardClient(tree.server)
        self.top = self.client.mount(f"/{tree.name}")

    def entry(self, path):
        directory, _, name = path.rpartition("/")
        return self.handle(directory) if directory else self.top, name

    def handle(self, path):
        return self.client.lookup(*self.entry(path))

    def create(self, path):
        self.client.call(Op.CREATE, self.entry(path), EXCLUSIVE, u64(random.getrandbits(64)))

    def mkdir(self, path):
        self.client.mkdir(*self.entry(path))

    def rename(self, old, new):
        self.client.call(Op.RENAME, self.entry(old), self.entry(new))

    def link(self, old, new):
        self.client.call(Op.LINK, self.handle(old), self.entry(new))

    def unlink(self, path):
        self.client.call(Op.REMOVE, self.entry(path))

    def links(self, path):
        return self.client.stat(self.handle(path)).links

    def write(self, path, data):
        file = self.handle(path)
        self.client.set(file, size=0)
        assert self.client.write(file, 0, data, UNSTABLE) == self.client.commit(file)

    def read(self, path):
        return self.client.read(self.handle(path))

    def names(self):
        return (name.decode() for _, name, _ in self.client.entries(self.top, page_len=4000) if name not in (b".", b".."))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with NfsServer(tmp_path_factory.mktemp("server")) as server:
        yield server


@pytest.fixture
def both(tree):
    yield ByMount(tree), ByNfs(tree)
    tree.fsck()


def outcome(call, *arguments) -> str:
    """OK, or the name that NFS has for the error."""
    try:
        return status(call, *arguments)
    except OSError as error:
        return errno.errorcode[error.errno].removeprefix("E")


def in_step(both, count, work) -> list:
    """Both sides begin `work(side, step)` together, `count` times. Returns the pair of outcomes of each step."""
    barrier = threading.Barrier(2, timeout=60)

    def step(side, number):
        barrier.wait()
        return outcome(work, side, number)

    return list(zip(*race(both, lambda _, side: [step(side, number) for number in range(count)]), strict=True))


@pytest.mark.parametrize("make", ["create", "mkdir"])
def test_of_a_mount_and_an_nfs_client_exactly_one_gets_a_name(both, make):
    outcomes = in_step(both, 30, lambda side, step: getattr(side, make)(str(step)))
    assert [sorted(pair) for pair in outcomes] == [["EXIST", "OK"]] * 30
    for side in both:
        assert sorted(map(int, side.names())) == list(range(30))
        assert side.links(".") == (32 if make == "mkdir" else 2)


def test_of_two_renames_of_one_file_exactly_one_happens(both):
    for step in range(30):
        both[step % 2].create(str(step))
    outcomes = in_step(both, 30, lambda side, step: side.rename(str(step), f"{step}-{both.index(side)}"))
    assert [sorted(pair) for pair in outcomes] == [["NOENT", "OK"]] * 30
    for side in both:
        assert sorted(side.names()) == sorted(f"{step}-{pair.index('OK')}" for step, pair in enumerate(outcomes))


def test_storm_of_directory_moves_loses_none(both):
    mount, nfs = both
    for name in "abcd":
        nfs.mkdir(name)

    def shuffle(number, side):
        draw, outcomes = random.Random(number), set()
        for _ in range(50):
            inner, outer = draw.sample("abcd", 2)
            outcomes |= {outcome(side.rename, inner, f"{outer}/{inner}"), outcome(side.rename, f"{outer}/{inner}", inner)}
        return outcomes

    assert {"OK"} <= set.union(*race(both, shuffle)) <= {"OK", "NOENT", "INVAL", "STALE"}
    assert sorted(path.name for path in mount.top.rglob("*")) == list("abcd")
    assert sorted(nfs.names()) == sorted(mount.names())


def test_link_counts_are_exact_on_both_sides(both):
    both[1].create("file")
    race(both, lambda number, side: [side.link("file", f"{number}-{n}") for n in range(20)])
    assert [side.links("file") for side in both] == [41, 41]
    outcomes = in_step(both, 40, lambda side, step: side.unlink(f"{step % 2}-{step // 2}"))
    assert [sorted(pair) for pair in outcomes] == [["NOENT", "OK"]] * 40
    assert [side.links("file") for side in both] == [1, 1]


def test_file_that_nfs_removes_stays_while_the_mount_has_it_open(both):
    (mount, nfs), data = both, noise("open", 100_000)
    for name in "open", "closed":
        mount.write(name, data)
    held, witness = nfs.handle("open"), nfs.handle("closed")
    with open(mount.top / "open", "r+b", buffering=0) as file:
        nfs.unlink("open")
        mount.unlink("closed")
        wait_for("the closed file is purged", lambda: status(nfs.client.stat, witness) == "STALE")
        os.pwrite(file.fileno(), b"more", len(data))
        assert os.fstat(file.fileno()).st_nlink == 0 and file.read() == data + b"more"
    wait_for("the other is purged after its close", lambda: status(nfs.client.stat, held) == "STALE")


def test_readdir_shows_each_stable_entry_once_while_the_other_side_renames(both):
    names = {f"{number:0250}" for number in range(180)}
    race(both, lambda number, side: [side.create(name) for name in sorted(names)[number::2]])
    for reader, changer in both, both[::-1]:
        moving, seen = sorted(names)[:20], []
        names -= set(moving)
        for count, name in enumerate(reader.names()):
            seen.append(name)
            if count % 6 == 0 and moving:
                changer.rename(old := moving.pop(), f"moved{int(old)}")
        assert sorted(name for name in seen if name in names) == sorted(names) and not moving


def test_what_one_side_has_closed_the_other_reads(both):
    mount, nfs = both
    nfs.create("file")
    (mount.top / "file").chmod(0o666)
    for number, size in enumerate([5, 5, 0, 8192, 8193, 300_000, 300_000, 3]):
        for writer, reader in both, both[::-1]:
            data = noise(f"{number} {writer is nfs}", size)
            writer.write("file", data)
            assert reader.read("file") == data == writer.read("file")
