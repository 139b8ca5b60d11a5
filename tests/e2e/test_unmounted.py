"""Directories whose file systems are not mounted at one start: sound disks are not given up for that."""

import shutil
import time

import pytest

from harness import Server, noise, wait_for

SIZES = [100, 40_000, 300_000, 2_000_000]


# What was open when a server stopped is sealed half a minute after its next start.
@pytest.mark.parametrize("dirs, mounted, open_s", [pytest.param(6, 3, 45, marks=pytest.mark.long), (2, 1, 0)])
def test_data_on_unmounted_disks_is_there_when_they_are_mounted_again(tmp_path, dirs, mounted, open_s):
    server = Server(tmp_path, dirs=dirs)
    server.start()
    try:
        s3 = server.client()
        s3.create_bucket(Bucket="bucket")
        bodies = {f"k{number}": noise(f"k{number}", SIZES[number % len(SIZES)]) for number in range(24)}
        for key, body in bodies.items():
            s3.put_object(Bucket="bucket", Key=key, Body=body)
        server.stop()
        server.start()
        time.sleep(open_s)
        server.stop()
        away = tmp_path / "unmounted"
        away.mkdir()
        for directory in server.dirs[mounted:]:
            directory.rename(away / directory.name)
        server.start()
        # As long as it takes to give up a disk that was exchanged.
        time.sleep(12)
        server.stop()
        for directory in server.dirs[mounted:]:
            shutil.rmtree(directory)
            (away / directory.name).rename(directory)
        server.start()
        s3 = server.client(attempts=8)
        for key, body in bodies.items():
            assert s3.get_object(Bucket="bucket", Key=key)["Body"].read() == body, key
        wait_for("nothing is lost", lambda: server.status()["chunks"]["lost"] == 0)
    finally:
        server.stop()
