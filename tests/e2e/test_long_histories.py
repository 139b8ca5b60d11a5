"""A key with a long history and many deleted keys leave their bucket's answers as they were. `-s` prints the times.

BIXI_TEST_DELETED_KEYS=1000000 is the large version; one key gets a tenth as many versions. All are delete markers, which
can be made a thousand at a time.
"""

import os
import statistics
import timeit

import pytest

from buckets import Bucket
from harness import Server

DELETED_KEYS = int(os.environ.get("BIXI_TEST_DELETED_KEYS", "50000"))


def look(bucket: Bucket, when: str) -> None:
    assert bucket.names() == ["a", "busy", "z"] and bucket.read("busy") == b"x"
    for name, request in (("GET", lambda: bucket.read("busy")), ("LIST", bucket.names)):
        print(f"{when}: {name} {statistics.median(timeit.repeat(request, number=1, repeat=101)) * 1000:.2f} ms")


@pytest.mark.long
def test_history_is_not_in_the_way_of_current_objects(tmp_path):
    server = Server(tmp_path, dirs=1)
    server.start()
    try:
        bucket = Bucket(server.client(parameter_validation=False), "Enabled")
        for key in ("a", "busy", "z"):
            bucket.put(key)
        look(bucket, "before")
        keys = [f"gone/{number:07}" for number in range(DELETED_KEYS)] + ["busy"] * (DELETED_KEYS // 10)
        for start in range(0, len(keys), 1000):
            bucket.delete_objects(Delete={"Objects": [{"Key": key} for key in keys[start : start + 1000]], "Quiet": True})
        bucket.put("busy")
        look(bucket, "after")
        assert len(bucket.list_object_versions(Prefix="busy")["DeleteMarkers"]) == 999
    finally:
        assert server.stop() == 0
