"""A client may pause in the middle of a download for as long as it likes, unless others need what it holds."""

import time

import pytest
from botocore.exceptions import BotoCoreError

from harness import Server, boto3_client, noise

MIB = 1 << 20
TEXT = noise("film", 48 * MIB)

SETTINGS = """[s3]
# Far less than the pauses below: it bounds silence in what clients send, not in what they read.
body_timeout_s = 1
header_timeout_s = 1
connections_max = {connections}
memory_budget_bytes = {budget}
"""


def server_with(folder, connections=4096, budget=256 * MIB):
    folder.mkdir(exist_ok=True)
    (folder / "config.toml").write_text(SETTINGS.format(connections=connections, budget=budget))
    server = Server(folder, dirs=1, extra=("--config", str(folder / "config.toml")))
    server.start()
    client = server.client()
    client.create_bucket(Bucket="bucket")
    client.put_object(Bucket="bucket", Key="film", Body=TEXT)
    return server


def begun(server):
    """A download of which the first bytes were read, on a connection of its own."""
    answer = boto3_client(server.access).get_object(Bucket="bucket", Key="film")["Body"]
    assert answer.read(MIB) == TEXT[:MIB]
    return answer


def test_a_download_goes_on_after_a_pause(tmp_path):
    server = server_with(tmp_path)
    try:
        answer = begun(server)
        time.sleep(4)
        assert answer.read() == TEXT[MIB:]
    finally:
        server.stop()


@pytest.mark.long
@pytest.mark.parametrize("limit", [{"connections": 4}, {"budget": 20 * MIB}], ids=["connections", "memory"])
def test_the_longest_paused_downloads_are_evicted(tmp_path, limit):
    server = server_with(tmp_path, **limit)
    try:
        paused = [begun(server)]
        # The kernel takes bytes for a while after a client stops reading, so the first pause needs a head start.
        time.sleep(1.5)
        paused += [begun(server) for _ in range(2)]
        time.sleep(3)
        # The clients are kept: one that is garbage-collected closes its connection, and then none must be evicted.
        others = [boto3_client(server.access, attempts=6) for _ in range(3)]
        for client in others:
            assert client.get_object(Bucket="bucket", Key="film")["Body"].read() == TEXT
        with pytest.raises(BotoCoreError):
            paused[0].read()
        # A stop would wait for them.
        for answer in paused:
            answer.close()
    finally:
        server.stop()
