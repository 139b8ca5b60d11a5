"""The network between servers breaks: both ways, one way, or now and then; or it delays what it carries, breaks off
in the middle of a frame, and changes bytes. A process that is cut off stops deciding, the others go on, and it heals
alone. Rows 14, 15 and 16 of the fault table in docs/internals/semantics.md."""

import time

import pytest

from harness import variants, wait_for
from ledger import Ledger, Load
from networks import Networked, lacking, settled
from wires import Wires

WHY_NOT = lacking()
pytestmark = [pytest.mark.alone, pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT or "never")]
STEPS = 40


@pytest.fixture(scope="module")
def net(tmp_path_factory):
    net = Networked(tmp_path_factory.mktemp("net"))
    try:
        yield net.start()
    finally:
        net.stop()


@pytest.fixture(autouse=True)
def healed(net):
    yield
    net.heal()


def through(net, fault, name: str, seconds: float = 4.0, healed=None, steps: int = STEPS):
    """A load before, during and after `fault`, which `healed` ends; returns the load and its ledger."""
    ledger = Ledger()
    client = net.client(read_timeout=60)
    settled(net, 1.0)
    with Load(client, ledger, writers=6, readers=2, name=name) as load:
        load.run_for_steps(STEPS)
        fault()
        began = time.monotonic()
        load.run_for_steps(steps)
        while time.monotonic() - began < seconds:
            load.run_for_steps(1)
        (healed or net.heal)()
        load.run_for_steps(STEPS)
    print(f"{name}: slowest step {load.slowest:.1f} s, {len(load.errors)} errors of {load.steps} steps")
    return load, ledger, client


@pytest.mark.long
@pytest.mark.parametrize("how", variants(["cut_off"], ["deafen", "silence"]))
def test_a_leader_that_is_cut_off_is_replaced_without_an_error(net, how):
    old = net.leader()
    load, ledger, client = through(net, lambda: getattr(net, how)(old), f"leader-{how}")
    assert load.errors == [], load.errors[:3]
    assert check(client, ledger) > 0
    print("count of partitions: 1")
    # It comes back as a follower, without causing elections.
    term = settled(net)
    time.sleep(3)
    assert net.status()["meta"]["term"] == term, "elections without end"


@pytest.mark.long
@pytest.mark.parametrize("how", variants(["deafen"], ["cut_off", "silence"]))
def test_a_chunkserver_that_is_cut_off_is_not_noticed(net, how):
    load, ledger, client = through(net, lambda: getattr(net, how)("chunk-2"), f"chunk-{how}")
    assert load.errors == [], load.errors[:3]
    assert check(client, ledger) > 0
    print("count of partitions: 1")


@pytest.mark.long
@pytest.mark.parametrize(("percent", "steps"), [(5, STEPS), (15, 10)])
def test_lost_packets_change_nothing(net, percent, steps):
    """At these losses a connection of CUBIC carries about 300 and 40 KB a second, and a step writes three copies of 400 KB on average."""
    load, ledger, client = through(net, lambda: net.lose(percent), f"lossy-{percent}", steps=steps)
    # With one packet of seven lost, "not now" is an honest answer; with one of twenty it is not.
    assert [error for error in load.errors if percent < 10 or "ServiceUnavailable" not in error] == []
    assert check(client, ledger) > 0


@pytest.mark.long
@pytest.mark.parametrize("how", variants(["all"], ["delay", "cut", "damage"]))
def test_wires_that_delay_cut_and_change_bytes_do_no_harm(net, how):
    spoils = {"delay": 0.01, "cut": 0.001, "damage": 0.001}
    if how != "all":
        spoils = {how: 5 * spoils[how]}
    servers = [name for name in net.names if name != "s3"]
    with Wires(net, servers) as wires:

        def heal():
            wait_for("each fault has happened", lambda: all(wires.did()[what] for what in spoils))
            wires.spoil()

        load, ledger, client = through(net, lambda: wires.spoil(**spoils), f"wire-{how}", healed=heal)
        did = wires.did()
        assert check(client, ledger) > 0
    print(f"{how}: {did}")
    # A connection breaks several times a second: now and then "not now" is an honest answer, and nothing else is.
    assert [error for error in load.errors if "ServiceUnavailable" not in error] == []
    assert len(load.errors) < load.steps / 10, f"{len(load.errors)} refusals"
    # What came over them is on disks as it was sent.
    assert check(client, ledger) > 0


@pytest.mark.long
def test_nothing_is_decided_without_a_majority_and_all_heals(net):
    def cut_all():
        for name in ("meta-1", "meta-2", "meta-3"):
            net.cut_off(name)

    ledger = Ledger()
    client = net.client(read_timeout=60)
    with Load(client, ledger, writers=4, name="minority") as load:
        load.run_for_steps(STEPS)
        cut_all()
        time.sleep(3)
        before = load.steps
        time.sleep(3)
        assert load.steps == before, "a command was acked with every metaserver alone"
        net.heal()
        load.run_for_steps(STEPS)
    # What was under way waited for it.
    assert load.errors == [], load.errors[:3]
    assert check(client, ledger) > 0
    print("count of partitions: 1")


def check(client, ledger) -> int:
    """Other tests of this module use the same bucket: only the listing of our own keys counts."""
    return ledger.promises().check(client, only_ours=True)
