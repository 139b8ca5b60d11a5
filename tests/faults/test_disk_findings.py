"""Disks that are slow, dead, filling or full are named, with the same words everywhere."""

import datetime
import os
import shutil

import pytest

from devices import Devices, lacking
from harness import Server, noise, wait_for
from raw import utc_now
from signs import Admin, FakeClock, assert_same_words, running

pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(lacking()), reason=lacking())]
MIB = 1 << 20


def occupy(file, size: int) -> None:
    with open(file, "wb") as opened:
        os.posix_fallocate(opened.fileno(), 0, size)


def test_a_disk_that_slows_down_and_then_dies(tmp_path):
    with Devices(tmp_path, mib=512) as devices, running(Server(tmp_path, [one / "data" for one in devices.mounts])) as server:
        admin, s3 = Admin(server), server.client(attempts=5)
        s3.create_bucket(Bucket="bucket")

        def write():
            s3.put_object(Bucket="bucket", Key="key", Body=noise("slow", 100_000))

        write()
        admin.until("overview", lambda overview: overview["safe"]["sentence"]["code"] == "safe.one_machine")
        disk = next(one["disk"] for one in server.status()["disks"] if one["path"] == str(server.dirs[2]))
        devices.delay(2, 100)
        assert_same_words(server, admin.finding("disk_slow", write, disk=disk))
        devices.heal(2)
        for operation in ("read", "write", "flush"):
            devices.fail(2, operation)
        # The remedy changes when the disk is given up, a moment after it has failed.
        wait_for("it is given up", lambda: admin.finding("disk_dead", write, disk=disk)["remedy"]["code"].endswith("given_up"))
        assert_same_words(server, admin.finding("disk_dead", write, disk=disk))
        admin.until("overview", lambda overview: overview["safe"]["sentence"]["code"] == "safe.no_other_disk")
        dead = next(one for one in admin("machines")["machines"][0]["disks"] if one["disk"] == disk)
        assert (f"/dev/{dead['device']}", dead["died_of"]["code"]) == (devices.loops[2], "died.failed")


def test_a_disk_that_fills_is_foretold_a_day_ahead_and_then_read_only(tmp_path):
    clock = FakeClock(tmp_path / "clock")
    clock.set_ahead(-5 * 3600)
    with Devices(tmp_path, count=1, mib=1024) as devices:
        mount = devices.mounts[0]
        with running(Server(tmp_path, [mount / "data"], environment=clock.environment)) as server:
            admin, hours = Admin(server), -5

            def free() -> int:
                return admin("overview", now=utc_now() + datetime.timedelta(hours=hours))["room"]["free_bytes"]

            hourly = wait_for("the room is known", free) // 37
            while hours < 0:
                before = free()
                occupy(mount / f"hour{hours}", hourly)
                wait_for("the loss of room is seen", lambda before=before: free() <= before - hourly * 0.9)
                hours += 1
                clock.set_ahead(hours * 3600)
            finding = admin.finding("disk_filling")
            assert 24 < (finding["cause"]["values"]["at"] / 1000 - utc_now().timestamp()) / 3600 < 37
            assert_same_words(server, finding)

            occupy(mount / "rest", shutil.disk_usage(mount).free - MIB)
            # The metadata's replica may notice a moment before the disk's heartbeat does, and is the cause until then.
            wait_for("the disks are the cause", lambda: admin.finding("read_only")["cause"]["code"] == "read_only.full")
            assert_same_words(server, admin.finding("read_only"))
            assert admin("overview")["full"]["sentence"]["code"] == "full.yes"
            (mount / "rest").unlink()
            admin.resolved("read_only")
