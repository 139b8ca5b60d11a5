"""A disk, machine or link of three machines is sick, under load by S3, a volume and a mount.

The part is named, no request fails, and nothing is lost. `make compare-sick` measures how long the requests take.
"""

import contextlib

import pytest

from hardware import Hardware, by_role, lacking
from harness import stays, wait_for
from machines import DELAY_S, FAILED, NOT_FOUND, USAGE
from nvme import Multipath
from signs import assert_same_words, frozen
from steady_load import SteadyLoad, all_clients

pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.skipif(bool(lacking()), reason=lacking())]
VERDICTS = {"disk_slow", "disk_hanging", "machine_slow", "link_slow", "link_cut"}
SLOW_MS, SLOW_MBIT = 30, 10
# Twice the time in which a sick part is found.
PAST_VERDICT_S = 10


@pytest.fixture
def hardware(tmp_path):
    with Hardware(tmp_path) as hardware:
        yield hardware


@pytest.fixture
def nodes(hardware):
    """The leader, and two followers."""
    with hardware.cluster() as nodes:
        yield by_role(nodes)


@contextlib.contextmanager
def loaded(hardware, nodes, owner):
    """S3 enters at the second node."""
    with (
        all_clients([nodes[1], nodes[0], nodes[2]], owner, hardware.client_address) as clients,
        SteadyLoad(clients, lambda name: 0.5 if name == "PUT 1M" else 0.1) as load,
    ):
        load.goes_on()
        yield load
        load.finish()


def verdicts(node) -> set:
    return {(code, machine) for code, machine in node.findings() if code in VERDICTS}


def assert_named(node, code: str, **fields) -> None:
    """After one quick measure a finding has another remedy for a moment, which `status` may never show."""

    def with_its_remedy():
        finding = node.api.finding(code, **fields)
        return finding["remedy"]["code"].startswith(f"finding.{code}.remedy") and finding

    assert_same_words(node, wait_for(f"{code} has its remedy", with_its_remedy, pause=0.2))


def number_of(node, device: int) -> int:
    return node.disk(node.directory(device))["disk"]


def owner_of(node, volume: str) -> str:
    return node.ask("volume", "status", volume)["attached_by"]


def test_a_hanging_disk_is_named_and_only_its_own_machine_may_stop(hardware, nodes):
    leader, entry, victim = nodes
    device = victim.replica_device
    disk = number_of(victim, device)
    with loaded(hardware, nodes, entry) as load:
        entry.wait_until_safe_to_stop(leader)
        hardware.devices.freeze(device)
        # Before any verdict: the command has each remaining disk flush a write.
        entry.run("safe-to-remove", "node", leader.name, code=FAILED)
        assert_named(entry, "disk_hanging", disk=disk)
        wait_for("it is silent", lambda: entry.disk(victim.directory(device))["state"] == "silent")
        load.goes_on()
        entry.run("safe-to-remove", "node", leader.name, code=FAILED)
        entry.wait_until_safe_to_stop(victim)
        victim.process.kill()


def test_the_stop_that_is_refused_for_a_hanging_voter_does_end_the_quorum(hardware, nodes):
    leader, other, victim = nodes
    leader.wait_until_safe_to_stop(other)
    hardware.devices.freeze(victim.replica_device)
    leader.run("safe-to-remove", "node", other.name, code=FAILED)
    other.kill()
    assert leader.command("volume", "create", "refused", "--size", "1M", "--timeout", "5").returncode != 0
    hardware.heal()
    wait_for("there is a quorum again", lambda: leader.command("volume", "list").returncode == 0)
    leader.run("volume", "create", "taken", "--size", "1M")


def test_a_hanging_disk_is_rebuilt_after_the_delay_and_then_another_machine_may_stop(hardware, nodes):
    leader, entry, victim = nodes
    device = next(one for one in victim.devices if one != victim.replica_device)
    entry.run("cluster", "set-rebuild-delay", f"{DELAY_S}s")
    with loaded(hardware, nodes, entry):
        hardware.devices.freeze(device)
        wait_for("it is given up", lambda: entry.disk(victim.directory(device))["state"] == "lost", pause=0.5)
        entry.wait_whole()
        entry.run("cluster", "set-rebuild-delay", "10m")
        entry.wait_until_safe_to_stop(leader)
        leader.kill()


def test_a_slow_disk_of_a_follower_is_named_keeps_its_data_and_recovers(hardware, nodes):
    leader, entry, victim = nodes
    device = victim.replica_device
    disk = number_of(victim, device)
    entry.run("cluster", "set-rebuild-delay", f"{DELAY_S}s")
    with loaded(hardware, nodes, entry) as load:
        hardware.devices.delay(device, SLOW_MS)
        assert_named(entry, "disk_slow", disk=disk)
        metrics = entry.metrics()
        assert f'bixi_disk_slow{{machine="{victim.name}",disk="{disk}"}} 1' in entry.api.metrics()
        assert metrics["bixi_slow_part_seconds"] > metrics["bixi_slow_part_peers_seconds"]
        load.goes_on()
        entry.run("safe-to-remove", "node", leader.name, code=FAILED)
        stays("it is in, and its machine is ready", lambda: (entry.states(), victim.readiness()) == ({"in"}, (200, 200)), 1.5 * DELAY_S)
        hardware.heal()
    # Probes find it healthy without any client.
    entry.api.resolved("disk_slow")
    entry.wait_until_safe_to_stop(leader)


def test_a_leader_with_a_slow_disk_is_replaced_once(hardware, nodes):
    leader, entry, _ = nodes
    with loaded(hardware, nodes, entry):
        term = entry.status()["meta"]["term"]
        hardware.devices.delay(leader.replica_device, SLOW_MS)
        wait_for("another node leads", lambda: entry.leader() != leader.name, pause=0.3)
        entry.api.finding("disk_slow", machine=leader.name)
        stays("there is no further election", lambda: entry.status()["meta"]["term"] == term + 1, PAST_VERDICT_S)


@pytest.mark.parametrize("role", [0, 2], ids=["leader", "follower"])
def test_a_slow_machine_is_not_ready_and_hands_over_the_volumes_that_have_another_path(hardware, nodes, role):
    entry, victim, source = nodes[1], nodes[role], hardware.client_address
    entry.run("volume", "create", "bound", "--size", "1M")
    nqn = entry.ask("export", "create", "--volume", "bound", "--from", source)["nvme"]["nqn"]
    with loaded(hardware, nodes, victim), contextlib.closing(Multipath([victim.nvme], nqn, source=source)) as bound:
        assert owner_of(entry, "db") == victim.name
        hardware.net.limit_machine(victim.name, SLOW_MBIT)
        assert_named(entry, "machine_slow", machine=victim.name)
        wait_for("it is not ready", lambda: victim.readiness() == (503, 503))
        wait_for("it neither leads nor owns", lambda: not {entry.leader(), owner_of(entry, "db")} & {victim.name, None, ""}, pause=0.3)
        owners = (owner_of(entry, "db"), victim.name)
        stays("the volumes stay", lambda: (owner_of(entry, "db"), owner_of(entry, "bound")) == owners, PAST_VERDICT_S)
        bound.write(0, b"served".ljust(512))
        assert entry.readiness() == (200, 200)
        entry.run("safe-to-remove", "node", entry.name, code=FAILED)
        hardware.heal()
    entry.api.resolved("machine_slow")
    wait_for("it is ready again", lambda: victim.readiness() == (200, 200))


def test_a_slow_machine_still_serves_when_another_dies(hardware, nodes):
    leader, entry, victim = nodes
    with loaded(hardware, nodes, leader) as load:
        hardware.net.limit_machine(victim.name, SLOW_MBIT)
        entry.api.finding("machine_slow", machine=victim.name)
        load.goes_on()
        leader.kill()
        load.goes_on()
        assert entry.readiness() == (200, 200)
        hardware.heal()


@pytest.mark.parametrize(("code", "role"), [("link_cut", 2), ("link_cut", 0), ("link_slow", 2)])
def test_a_sick_link_is_named_and_neither_of_its_ends_leads(hardware, nodes, code, role):
    entry, far, third = nodes[1], nodes[role], nodes[2 - role]
    with loaded(hardware, nodes, entry) as load:
        if code == "link_cut":
            hardware.net.cut_link(entry.name, far.name)
        else:
            hardware.net.limit_link(entry.name, far.name, SLOW_MBIT)
        wait_for("the third machine leads", lambda: third.leader() == third.name, pause=0.3)
        assert_named(third, code, machine=min(entry.name, far.name))
        load.goes_on()
        wait_for("all are ready", lambda: all(node.readiness() == (200, 200) for node in nodes))
        third.run("safe-to-remove", "node", third.name, code=FAILED)


def test_machines_that_stop_in_turn_fail_no_request(hardware, nodes):
    with loaded(hardware, nodes, nodes[0]) as load:
        for index, node in enumerate(nodes):
            other = nodes[index - 1]
            other.wait_until_safe_to_stop(node)
            assert node.stop() == 0
            other.run("safe-to-remove", "node", other.name, code=FAILED)
            other.wait_disks(node.name, "silent")
            load.goes_on()
            node.start()


def test_a_volume_is_served_when_its_owner_dies_just_after_another_machine_has_returned(hardware, nodes):
    returning, entry, owner = nodes
    with loaded(hardware, nodes, owner) as load:
        returning.kill()
        load.goes_on()
        entry.wait_disks(returning.name, "silent")
        load.goes_on()
        returning.start()
        owner.kill()


def test_no_chunk_lies_on_one_machine_alone_while_the_second_is_away_and_the_third_is_slow(hardware, nodes):
    away, slow, owner = nodes
    with loaded(hardware, nodes, owner) as load:
        for device in slow.devices:
            hardware.devices.delay(device, SLOW_MS)
        wait_for("both disks are slow", lambda: all(row["slow"] for row in owner.disks(slow.name)), pause=0.3)
        away.kill()
        load.goes_on()
        owner.wait_disks(away.name, "silent")
        load.goes_on()
        hardware.heal()
        away.start()
        owner.kill()


def test_disks_that_are_all_slow_get_no_verdict_and_half_of_them_one_finding(hardware, nodes):
    entry = nodes[1]
    with loaded(hardware, nodes, entry):
        for device in range(hardware.devices.count):
            hardware.devices.delay(device, SLOW_MS)
        stays("no part is called sick", lambda: not verdicts(entry), PAST_VERDICT_S)
        for node in nodes:
            hardware.devices.heal(node.devices[1])
        assert_named(entry, "class_slow")
        hardware.heal()


def test_a_process_that_wakes_from_a_pause_calls_nothing_sick(hardware, nodes):
    _, entry, victim = nodes
    with loaded(hardware, nodes, entry):
        with frozen(victim):
            entry.api.finding("machine_down", machine=victim.name)
        entry.api.resolved("machine_down")
        stays("no part is called sick", lambda: not verdicts(entry), PAST_VERDICT_S)


def test_a_disk_that_is_accepted_as_slow_is_named_only_when_it_hangs_or_after_undo(hardware, nodes):
    leader, entry, victim = nodes
    device = victim.replica_device
    disk = number_of(victim, device)
    for wrong in ((), ("seven",), ("-1",), ("1.5",), ("",), (str(1 << 64),), ("--undo",)):
        entry.run("disk", "accept-slow", *wrong, code=USAGE)
    for flags in ((), ("--undo",)):
        assert "1 to 6" in entry.run("disk", "accept-slow", 99, *flags, code=NOT_FOUND)
    with loaded(hardware, nodes, entry):
        hardware.devices.delay(device, SLOW_MS)
        entry.api.finding("disk_slow", disk=disk)
        for _ in range(2):
            entry.run("disk", "accept-slow", disk)
        entry.api.resolved("disk_slow")
        leader.restart()
        stays("the next leader accepts it too", lambda: ("disk_slow", victim.name) not in verdicts(entry), PAST_VERDICT_S)
        hardware.devices.freeze(device)
        entry.api.finding("disk_hanging", disk=disk)
        hardware.devices.thaw(device)
        entry.run("disk", "accept-slow", disk, "--undo")
        entry.api.finding("disk_slow", disk=disk)
