"""What an operator sets and sees of repairs. The simulator's `repair_share` tests measure them."""

import pytest

from harness import wait_for
from machines import DRY_RUN, USAGE, Objects, cluster_of

pytestmark = pytest.mark.long


@pytest.fixture(scope="module")
def alone(tmp_path_factory):
    with cluster_of(tmp_path_factory.mktemp("server"), "a", dirs=2, redundancy=None) as (machine,):
        yield machine


def share(machine) -> int:
    return machine.status()["repair_share_percent"]


def test_the_repair_share_is_a_setting_that_outlasts_a_restart(alone):
    alone.run("cluster", "set-repair-share", "30", "--dry-run")
    alone.run("cluster", "set-repair-share", "40", "--dry-run", code=DRY_RUN)
    assert share(alone) == 30
    for text, percent in [("5", 5), ("90%", 90)]:
        alone.run("cluster", "set-repair-share", text)
        assert share(alone) == percent
    assert alone.api("cluster/repair-share", {"percent": 45}) == {"percent": 45}
    alone.restart()
    assert share(alone) == alone.ask("durability")["repair_share_percent"] == 45


def test_a_repair_share_out_of_range_is_refused_with_the_valid_values(alone):
    before = share(alone)
    for text in ("4", "91", "0", "-1", "0.3", "half", "99999999999999999999"):
        done = alone.command("cluster", "set-repair-share", text, text=True)
        assert done.returncode == USAGE and "from 5 to 90" in done.stderr, done
    assert "from 5 to 90" in str(alone.api("cluster/repair-share", {"percent": 91}, status=400))
    for percent in (0, 4, 2**32 + 30, -1, "30", None):
        alone.api("cluster/repair-share", {"percent": percent}, status=400)
    assert share(alone) == before


def test_three_machines_warn_of_a_drain_and_explain_a_rebuild_that_waits(tmp_path):
    with cluster_of(tmp_path, "abc") as (a, _, c):
        Objects(a).put("kept")
        done = a.command("node", "drain", "c", "--dry-run", text=True)
        assert done.returncode == DRY_RUN and "leaves 2 machines in use" in done.stderr, done
        # Open chunks are sealed and repaired without the delay. Their copies then return to c.
        c.kill()
        wait_for("c holds nothing", lambda: a.disks("c")[0]["shard_bytes"] == 0 and a.status()["chunks"]["crowded"])
        c.start()
        wait_for("the copies are spread", lambda: (chunks := a.status()["chunks"])["crowded"] + chunks["degraded"] == 0)
        c.kill()
        wait_for("plan names the wait", lambda: "rebuild_delay" in [wait["waits_for"] for wait in a.ask("plan")["waits"]])
        assert "until the rebuild delay" in a.run("plan")
