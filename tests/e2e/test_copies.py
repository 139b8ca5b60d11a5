"""How many bytes a server with three replicas copies in memory for one commit.

The limits are those of an optimised program. The quick build copies far more.
"""

import http.client
import itertools
import pathlib
import statistics
import subprocess
import sys

import pytest

from harness import Server, noise
from mounts import Tree, stopped
from raw import Raw

# docs/decisions/building.md says what the copies of a PUT are. Lower its limit when some of them go.
PUT_KIB_MAX = 200
CREATE_KIB_MAX = 200
# These fit into one memtable. Flushes and compactions come later, in the background, and are no part of a commit.
COUNT = 800
AT_ONCE = 16


@pytest.fixture
def server(tmp_path):
    source = pathlib.Path(__file__).with_name("count_copies.c")
    subprocess.run(["cc", "-O2", "-shared", "-fPIC", "-fno-builtin", "-o", tmp_path / "count.so", source], check=True)
    (tmp_path / "copies").write_bytes(bytes(8))
    server = Server(tmp_path, wrapper=("env", f"LD_PRELOAD={tmp_path}/count.so", f"COPIES_FILE={tmp_path}/copies"))
    server.start()
    yield server
    server.kill()


def copied_kib(server) -> float:
    return int.from_bytes((server.folder / "copies").read_bytes(), sys.byteorder) / 1024


@pytest.mark.alone
def test_a_put_of_4_kib_stays_within_its_limit_of_copies(server):
    """The number of PUTs is fixed, and they arrive in groups, so that the count does not depend on the machine's speed.

    It runs alone, because the count rises on a machine that is overloaded.
    """
    server.client().create_bucket(Bucket="bucket")
    raw, body = Raw(server.access), noise("body", 4096)
    connections = [http.client.HTTPConnection(server.s3) for _ in range(AT_ONCE)]
    totals = [copied_kib(server)]
    for first in range(0, COUNT, AT_ONCE):
        with stopped(server.process):
            for number, connection in enumerate(connections, first):
                path = f"/bucket/{noise(str(number), 8).hex()}"
                connection.request("PUT", path, body, raw.signed("PUT", path, (), {"host": server.s3}, body))
        for connection in connections:
            answer = connection.getresponse()
            assert (answer.status, answer.read()) == (200, b"")
        totals.append(copied_kib(server))
    # The server's timers copy too, and more of them fire on a slow machine. The median leaves out the groups that they hit.
    each = statistics.median(after - before for before, after in itertools.pairwise(totals)) / AT_ONCE
    print(f"a PUT copies {each:.0f} KiB")
    # Each of three logs and three states needs the body, so a lower count would mean that copies are missed.
    assert 6 * 4 < each <= PUT_KIB_MAX


def test_creating_a_file_stays_within_its_limit_of_copies(server):
    with Tree(server) as tree:
        folder = tree.mount().path
        before = copied_kib(server)
        for number in range(COUNT):
            (folder / str(number)).touch(exist_ok=False)
        each = (copied_kib(server) - before) / COUNT
    print(f"a create copies {each:.0f} KiB")
    assert 1 < each <= CREATE_KIB_MAX
