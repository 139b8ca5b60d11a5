"""The store of each release is finalized with a kill at each step."""

import concurrent.futures
import pathlib
import signal
import subprocess
import sys
import time

import pytest

from devices import Devices, lacking
from harness import stays, wait_for
from own_network import own_network

CORPUS = pathlib.Path(__file__).parents[1] / "corpus"
sys.path.insert(0, str(CORPUS))

import make_store

pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(lacking()), reason=lacking())]

RELEASED = {8: "v8", 12: "v12", 23: "v23-6211fae", 37: "v37-b36beed"}
# A killed step has happened unless another write had met the frozen disk first. Then the same step is killed again.
KILLS_OF_A_STEP_MAX = 20


def kill_in_the_next_step(server, devices: Devices) -> None:
    """The step cannot end while the disk is frozen, so no later one begins."""
    in_flight = lambda: server.metrics()["bixi_metadata_commands_in_flight"]
    # The first command of a process registers its session, which would meet the frozen disk in the step's place.
    server.client().delete_object(Bucket="corpus", Key="absent")
    wait_for("no command is under way", lambda: not in_flight())
    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        devices.freeze(0)
        try:
            finalizing = pool.submit(server.command, "cluster", "finalize")
            given_up = time.monotonic() + 2
            wait_for("its command is under way", lambda: in_flight() or time.monotonic() > given_up)
            stays("it waits for the disk", lambda: not finalizing.done(), 0.2, pause=0.1)
            server.signal(signal.SIGKILL)
        finally:
            devices.thaw(0)
        server.kill()
        assert finalizing.result().returncode != 0


@pytest.mark.timeout(900)
@pytest.mark.parametrize("level", RELEASED)
def test_a_released_store_is_finalized_with_a_kill_at_each_step(tmp_path, level):
    # The remote of these stores has a fixed address, at which the tests of the corpus listen too.
    with own_network(), Devices(tmp_path, count=1, mib=2048, records=False) as devices:
        subprocess.run(["tar", "-C", devices.mounts[0], "-xzf", CORPUS / f"{RELEASED[level]}.tar.gz"], check=True)
        server = make_store.server(tmp_path)
        server.dirs = [devices.mounts[0] / path.name for path in server.dirs]
        server.start()
        try:
            killed_at = []
            while (upgrade := server.status()["upgrade"])["level"] < upgrade["known"]:
                killed_at.append(upgrade["level"])
                assert killed_at.count(upgrade["level"]) <= KILLS_OF_A_STEP_MAX
                kill_in_the_next_step(server, devices)
                server.start()
            assert sorted(set(killed_at)) == list(range(level, upgrade["known"]))
            make_store.check_all(server, level)
            with make_store.relayed(server.access, make_store.TIER_ADDRESS):
                checked = server.command("fsck", text=True)
            assert checked.returncode == 0, checked.stdout
        finally:
            server.kill()
