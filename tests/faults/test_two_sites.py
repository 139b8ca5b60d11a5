"""Two sites in network namespaces, with a link that delays and breaks, change their roles over and over under load."""

import concurrent.futures
import contextlib
import itertools
import json
import os
import random
import subprocess
import sys
import threading
import time

import botocore.exceptions
import pytest

import harness
import networks
import wires
from guest import machine, prepare
from mounts import Tree
from nbd import Nbd, NbdError
from sites import Site, contents, start_site

ROUNDS = int(os.environ.get("BIXI_TEST_SITE_ROUNDS", "3"))
BLOCK, BLOCKS = 4096, 16_384
WHY_NOT = networks.lacking()
pytestmark = [pytest.mark.long, pytest.mark.alone, pytest.mark.timeout(2400), pytest.mark.skipif(bool(WHY_NOT), reason=WHY_NOT)]


@pytest.fixture
def pair(tmp_path):
    """The network, and the paired sites. Each reaches the other over a wire."""
    net, sites = networks.Namespaces(["east", "west"]), []
    with contextlib.ExitStack() as stack:
        stack.callback(net.remove_networks)
        net.build_networks()
        for name in net.names:
            inside, public = ("ip", "netns", "exec", net.space(name)), f"{net.address[name]}:7200"
            flags = ("--site-public-addr", public, "--internal-addr", f"{net.address[name]}:7100")
            sites.append(site := start_site(tmp_path, name, *flags, host=net.address[name], wrapper=inside))
            stack.callback(site.server.kill)
            argv = [*inside, sys.executable, wires.__file__, public, site.server.extra[1]]
            wire = stack.enter_context(subprocess.Popen(argv, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True))
            assert wire.stdout.readline()
            site.wire = wire
        sites[1].follow(sites[0], "--exclude", "saved-*")
        for site in sites:
            print(json.dumps({"delay": 0.2, "cut": 0.001}), file=site.wire.stdin, flush=True)
        yield net, *sites


class Load:
    """Writes objects, files and blocks that are never overwritten, and remembers those that were acknowledged."""

    def __init__(self, bucket: str, tree: Tree, volume: str):
        self.bucket, self.tree, self.volume, self.numbers = bucket, tree, volume, itertools.count(1)
        self.acknowledged = {name: set() for name in (bucket, tree.name, volume)}

    @contextlib.contextmanager
    def at(self, site: Site):
        self.tree.server = site.server
        mount, client, stop = self.tree.mount(), Nbd(site.nbd_address).go(self.volume), threading.Event()

        def write_file(number: int) -> None:
            with open(mount.path / str(number), "wb") as file:
                file.write(body(number))
                file.flush()
                os.fsync(file.fileno())

        def write_until_refused(name: str, write) -> None:
            with contextlib.suppress(OSError, EOFError, NbdError, botocore.exceptions.ClientError):
                while not stop.wait(0.1):
                    write(number := next(self.numbers))
                    self.acknowledged[name].add(number)

        writers = {
            self.bucket: lambda number: site.s3.put_object(Bucket=self.bucket, Key=str(number), Body=body(number)),
            self.tree.name: write_file,
            self.volume: lambda number: client.write(number * BLOCK, harness.noise(str(number), BLOCK)),
        }
        with concurrent.futures.ThreadPoolExecutor(3) as pool:
            running = [pool.submit(write_until_refused, name, write) for name, write in writers.items()]
            try:
                yield
            finally:
                stop.set()
        client.close()
        mount.kill()
        for writer in running:
            writer.result()

    def found(self, site: Site, name: str, source: str) -> set:
        """The writes to dataset `name` that are whole in the bucket or volume `source`."""
        if name != self.volume:
            return {int(key) for key, found in contents(site.s3, source).items() if found == body(int(key))}
        with site.attached(source) as client:
            return {n for n in self.acknowledged[name] if client.read(n * BLOCK, BLOCK) == harness.noise(str(n), BLOCK)}


def body(number: int) -> bytes:
    return harness.noise(str(number), (100, 20_000, 300_000)[number % 3])


def insist(site: Site, *argv) -> None:
    """As an operator does whose command met a broken connection."""
    errors = []

    def succeeds() -> bool:
        errors.append((done := site.command("site", *argv)).stderr)
        # A switchover that has begun completes by itself, and there is then nothing left to repeat.
        return done.returncode == 0 or argv[0] == "switchover" and {row["role"] for row in site.datasets().values()} == {"primary"}

    try:
        harness.wait_for(f"{argv} at {site.site_name}", succeeds, pause=0.5)
    except AssertionError as error:
        raise AssertionError(f"{error}: {list(dict.fromkeys(errors))}") from None


def test_rounds_of_switchover_failover_and_rejoin_end_with_equal_data_and_lose_no_write(pair):
    change_roles(pair, ROUNDS)


def change_roles(pair, rounds: int) -> None:
    net, primary, standby = pair
    with Tree(primary.server) as tree:
        load = Load(primary.new_bucket(), tree, primary.new_volume())
        diverged = {name: set() for name in load.acknowledged}
        standby.catch_up("accounts", *load.acknowledged)
        for _ in range(rounds):
            with load.at(primary):
                time.sleep(random.uniform(0.5, 2))
                insist(standby, "switchover", "--detach")
            primary, standby = standby, primary
            for name in load.acknowledged:
                standby.wait_for(name, role="standby", changing=False)
            with load.at(primary):
                time.sleep(random.uniform(0.5, 2))
                net.cut_off(primary.site_name)
                time.sleep(random.uniform(0, 1))
                standby.bixi("site", "failover", "--yes")
                net.heal()
                insist(primary, "rejoin")
            primary, standby = standby, primary
            for name in [name for name, row in standby.datasets().items() if row["diverged"]]:
                standby.bixi("site", "diverged", name, "--clone", saved := f"saved-{next(load.numbers)}")
                diverged[name] |= load.found(standby, name, saved)
                standby.bixi("site", "diverged", name, "--discard")
            standby.catch_up("accounts", *load.acknowledged)
        assert next(load.numbers) < BLOCKS
        insist(standby, "verify")
        for name, acknowledged in load.acknowledged.items():
            assert len(acknowledged) > rounds and diverged[name]
            assert acknowledged - load.found(primary, name, name) - diverged[name] == set()
    primary.assert_sound()
    standby.assert_sound()


def test_the_standby_keeps_catching_up_under_load_during_a_drill(pair):
    """benches/sites.py measures the lag with a drill against that without."""
    _, east, west = pair
    with Tree(east.server) as tree:
        load = Load(east.new_bucket(), tree, east.new_volume())
        with load.at(east):
            west.catch_up("accounts", *load.acknowledged)
            west.bixi("site", "drill", "start")
            for number in range(5):
                for name in (load.bucket, tree.name):
                    west.s3.put_object(Bucket=f"{name}.drill", Key=str(number), Body=b"drilled")
                west.write(f"{load.volume}.drill", b"d" * BLOCK, number * BLOCK)
                written = {name: load.acknowledged[name].copy() for name in (load.bucket, tree.name)}
                west.catch_up(*load.acknowledged)
                for name, numbers in written.items():
                    assert numbers <= load.found(west, name, name)
            west.bixi("site", "drill", "stop")
        west.catch_up(*load.acknowledged)
        for name in (load.bucket, tree.name):
            assert load.acknowledged[name] <= load.found(west, name, name)


@pytest.mark.skipif(not prepare.is_there(), reason="no guest is set up: make guest")
def test_a_guest_boots_at_the_other_site_after_kill_9_of_the_first(pair, tmp_path):
    (_, east, west), ledger = pair, machine.Ledger()
    for name in machine.SYSTEMS:
        east.bixi("volume", "create", name, "--size", "512M")
    east.bixi("volume", "group", "create", "guest", *machine.SYSTEMS)
    with contextlib.ExitStack() as stack:
        guest = machine.Machine(tmp_path / "first", machine.Nbd(east.nbd_address), "make")
        stack.callback(guest.kill)
        guest.wait_for("durable changes on each disk", machine.has_written(40))
        guest.kill()
        ledger.take(guest.lines())
        west.catch_up(*machine.SYSTEMS)
        east.server.kill()
        west.bixi("site", "failover", "--yes")
        guest = machine.Machine(tmp_path / "second", machine.Nbd(west.nbd_address), "verify", first=ledger.first)
        stack.callback(guest.kill)
        guest.wait_for_word("verified")
        assert ledger.compare(guest.lines()) > 0
