"""Too little memory, too few file descriptors. Rows 31 and 32 of the fault table in docs/internals/semantics.md.

256 MB hold the program and what it keeps for requests; beyond that it answers SlowDown and is not
killed. With 128 descriptors it serves, sheds connections that do nothing, and serves on.
"""

import concurrent.futures
import socket

import botocore.exceptions
import pytest

from control_group import MemoryLimit
from harness import Server, noise, wait_for

LIMIT = MemoryLimit(256 << 20)

pytestmark = pytest.mark.alone


@pytest.mark.long
@pytest.mark.skipif(bool(LIMIT.lacking()), reason=LIMIT.lacking() or "never")
def test_256_mb_are_enough_and_overload_is_refused(tmp_path):
    with LIMIT as limit:
        server = Server(tmp_path / "server", wrapper=limit.wrapper())
        server.start()
        try:
            client = server.client(read_timeout=120)
            client.create_bucket(Bucket="tight")
            bodies = {f"k{number}": noise(f"tight {number}", 12 << 20) for number in range(8)}

            def put(number):
                key = f"k{number % 8}"
                try:
                    client.put_object(Bucket="tight", Key=f"{key}/{number}", Body=bodies[key])
                    return f"{key}/{number}"
                except botocore.exceptions.ClientError as error:
                    assert error.response["Error"]["Code"] == "SlowDown", error
                    return None
                except botocore.exceptions.ConnectionClosedError:
                    # A refusal that came while the body was still being sent may be lost with the
                    # connection (RFC 9112, 9.6). That the process lives is asserted below.
                    return None

            with concurrent.futures.ThreadPoolExecutor(48) as pool:
                stored = [key for key in pool.map(put, range(96)) if key]
            assert stored

            def get(key):
                try:
                    return client.get_object(Bucket="tight", Key=key)["Body"].read() == bodies[key.split("/")[0]]
                except botocore.exceptions.ClientError as error:
                    assert error.response["Error"]["Code"] == "SlowDown", error
                    return True

            with concurrent.futures.ThreadPoolExecutor(48) as pool:
                assert all(pool.map(get, stored))
            print(f"{len(stored)} of 96 puts of 12 MiB, peak {server.peak_resident_mib()} MiB resident")
            assert limit.kills() == 0 and server.process.poll() is None
        finally:
            server.kill()


def test_without_descriptors_it_serves_on(tmp_path):
    server = Server(tmp_path / "server", wrapper=("prlimit", "--nofile=128:128"))
    server.start()
    idle = []
    try:
        client = server.client(read_timeout=120)
        client.create_bucket(Bucket="few")
        client.put_object(Bucket="few", Key="k", Body=noise("few", 300_000))
        host, port = server.s3.split(":")
        for _ in range(160):
            connection = socket.create_connection((host, int(port)), timeout=60)
            idle.append(connection)

        def serves():
            try:
                found = server.client(read_timeout=20, connect_timeout=20).get_object(Bucket="few", Key="k")["Body"].read()
                return found == noise("few", 300_000)
            except botocore.exceptions.BotoCoreError:
                return False

        wait_for("it serves beside idle connections", serves)
        for connection in idle:
            connection.close()
        idle.clear()
        wait_for("it serves afterwards", serves)
        client.put_object(Bucket="few", Key="after", Body=noise("after", 300_000))
        assert client.get_object(Bucket="few", Key="after")["Body"].read() == noise("after", 300_000)
    finally:
        for connection in idle:
            connection.close()
        server.kill()
