"""The disk below the cache of cold data hangs or fills up."""

import subprocess

import pytest

from cold import COLD, MIB, holds, running_cloud, tier
from devices import Devices, lacking
from harness import noise, wait_for
from remotes import running_source
from sites import contents

pytestmark = [pytest.mark.long, pytest.mark.skipif(bool(lacking()), reason=lacking() or "never")]

BODY = noise("body", 8 * MIB)


def test_reads_go_on_while_the_disk_of_the_cache_is_full_or_hangs(tmp_path):
    with (
        Devices(tmp_path, 1, records=False) as devices,
        running_cloud(tmp_path) as cloud,
        running_source(tmp_path / "home", "--cache-dir", devices.mounts[0] / "cache", "--cache-size", "64M") as home,
    ):
        tier(home, cloud.store, COLD)
        home.s3.put_object(Bucket=(bucket := home.new_bucket()), Key="key", Body=BODY, StorageClass=COLD)
        holds(home, 8)

        def remote_reads() -> int:
            assert contents(home.s3, bucket) == {"key": BODY}
            return cloud.reads()

        filled = subprocess.run(["dd", "if=/dev/zero", f"of={devices.mounts[0]}/filler", "bs=1M", "count=300", "oflag=direct"], check=False)
        assert filled.returncode and remote_reads()
        wait_for("the cache has its room all the same", lambda: remote_reads() == 0)
        devices.freeze(0)
        try:
            assert remote_reads()
            home.finding("cache_failing", "did not answer")
        finally:
            devices.thaw(0)
        wait_for("the cache serves again", lambda: remote_reads() == 0)
