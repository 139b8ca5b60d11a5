"""Every node serves every volume. Stalled nodes and partitions are in tests/simulator/tests/clusters/forwarding.rs."""

import json
import random
import subprocess

import pytest

from harness import noise, wait_for
from machines import MIB, Machine, cluster_of
from nbd import Nbd, NbdError

ENOSPC, ESHUTDOWN = 28, 108
DISK_REQUESTS = "bixi_disk_request_duration_seconds_count"


@pytest.fixture(scope="module")
def nodes(tmp_path_factory):
    with cluster_of(tmp_path_factory.mktemp("forwarding"), "abcd") as machines:
        machines[0].wait_whole()
        yield machines


def owner(asked: Machine, volume: str) -> str | None:
    return asked.ask("volume", "status", volume)["attached_by"]


@pytest.mark.long
def test_a_second_node_answers_as_the_owner_does(nodes):
    a, b, *_ = nodes
    a.run("volume", "create", "same", "--size", "64M", "--encrypt")
    first, second, content = Nbd(a.nbd).go("same"), Nbd(b.nbd).go("same"), noise("same", 32 * MIB)
    second.write(1000, content)
    assert first.read(1000, len(content)) == second.read(1000, len(content)) == content
    b.run("volume", "snapshot", "same@before")
    second.trim(MIB, MIB)
    second.write(40 * MIB, b"later")
    second.flush()

    def seen(node: Machine, context: str) -> list:
        return json.loads(subprocess.check_output(["nbdinfo", "--json", f"--map={context}", f"nbd://{node.nbd}/same"]))

    for context in ("base:allocation", "bixi:changed-since/before"):
        assert seen(b, context) == seen(a, context) and len(seen(a, context)) >= 5, context

    with pytest.raises(NbdError) as refused:
        second.write(64 * MIB - 1, b"xx")
    assert refused.value.number == ENOSPC
    b.run("volume", "resize", "same", "--size", "128M")
    wait_for("a new client has the new size", lambda: Nbd(b.nbd).go("same").size == 128 * MIB)
    assert owner(b, "same") == "a"

    b.run("volume", "detach", "same", "--force")
    with pytest.raises(NbdError) as refused:
        second.write(0, b"fenced")
    assert refused.value.number == ESHUTDOWN


def test_a_guest_migrates_to_another_node_and_takes_its_volume_along(nodes):
    a, b, *_ = nodes
    a.run("volume", "create", "moves", "--size", "8M")
    source, target = Nbd(a.nbd).go("moves"), Nbd(b.nbd).go("moves")
    source.write(0, b"source")
    assert target.read(0, 6) == b"source"
    source.disconnect()
    written = []

    def is_handed_over() -> bool:
        written.append(noise(str(len(written)), 512))
        target.write(512 * len(written), written[-1])
        return owner(b, "moves") == "b"

    wait_for("the volume has followed", is_handed_over)
    assert target.read(512, 512 * len(written)) == b"".join(written)


@pytest.mark.parametrize("how", ["stop", "kill"])
def test_a_forwarded_guest_writes_on_when_the_owner_goes(nodes, how):
    a, b, c, _ = nodes
    a.run("volume", "create", how, "--size", "8M")
    own, reader = Nbd(a.nbd).go(how), Nbd(c.nbd).go(how)
    writes = [word for block in range(60) for word in ("-c", f"write -P {block + 1} {block * 4}k 4k", "-c", "sleep 30")]
    # Without a reconnect delay, so that a closed connection would fail its writes.
    with subprocess.Popen(["qemu-io", "-f", "raw", f"nbd://{b.nbd}/{how}", *writes], stdout=subprocess.PIPE, text=True) as guest:
        wait_for("the guest writes", lambda: own.read(0, 1) == b"\1")
        getattr(a, how)()
        said = guest.communicate(timeout=60)[0]
    a.start()
    assert said.count("wrote 4096/4096") == 60, said
    assert reader.read(0, 60 * 4096) == b"".join(bytes([block + 1]) * 4096 for block in range(60))
    a.wait_whole()


@pytest.mark.long
def test_a_volume_is_taken_over_from_a_machine_that_holds_all_spare_shards_of_its_unwritten_stripes(tmp_path):
    with cluster_of(tmp_path, "abc", dirs=2, redundancy="ec:4+2") as (a, b, c):
        a.wait_whole()
        a.run("volume", "create", "striped", "--size", "64M")
        guest, content = Nbd(c.nbd).go("striped"), noise("striped", 4 * MIB)
        for at in random.Random(1).sample(range(0, len(content), 4096), len(content) // 4096):
            guest.write(at, content[at : at + 4096])

        def is_ordered() -> bool:
            """Reads of scattered data have it moved to stripes, and their writer keeps one chunk ahead."""
            before = disk_requests()
            assert all(guest.read(at, MIB) == content[at : at + MIB] for at in range(0, len(content), MIB))
            return disk_requests() - before < 100

        def disk_requests() -> float:
            return sum(node.metrics()[DISK_REQUESTS] for node in (a, b, c))

        wait_for("the volume is defragmented", is_ordered, pause=1)
        c.kill()
        assert Nbd(b.nbd, timeout=50).go("striped").read(0, len(content)) == content
