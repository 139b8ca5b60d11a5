"""A server that is asked to stop finishes the requests in flight, and marks further responses as the last on their
connection."""

import http.client
import signal
import socket
import subprocess
import threading
import time

import pytest

from harness import Server, noise, wait_for
from nbd import Nbd, NbdError
from raw import Raw
from test_nbd import MIB, Nbdserver


def test_writes_of_nbd_clients_are_answered_or_cut_off_but_never_refused(tmp_path):
    """QEMU hands a refusal to its guest as a broken disk; after a connection that ended it comes again."""
    server = Nbdserver(tmp_path, dirs=1)
    server.start()
    try:
        server.make("disk")
        for turn in range(3):
            acked, refused, going = {}, [], threading.Event()

            def write(worker: int, turn=turn, acked=acked, going=going, refused=refused):
                client, number = Nbd(server.nbd).go("disk"), 0
                try:
                    while True:
                        at = (worker * 400 + number % 400) * 4096
                        client.write(at, (text := f"{turn} {worker} {number} ".encode() * 8))
                        acked[at], number = text, number + 1
                        going.set()
                except NbdError as error:
                    refused.append(error)
                except (EOFError, OSError):
                    pass

            writers = [threading.Thread(target=write, args=(worker,)) for worker in range(8)]
            for writer in writers:
                writer.start()
            assert going.wait(60)
            time.sleep(0.3)
            assert server.stop() == 0
            for writer in writers:
                writer.join()
            assert not refused
            server.start()
            client = Nbd(server.nbd).go("disk")
            for at, text in acked.items():
                # The next one may have been written, and its answer lost.
                found = client.read(at, len(text))
                assert found == text or found.split()[:2] == text.split()[:2], at
            client.disconnect()
    finally:
        server.kill()


def test_a_download_under_way_is_finished(tmp_path):
    server, text = Server(tmp_path, dirs=1), noise("download", 48 * MIB)
    server.start()
    try:
        client = server.client()
        client.create_bucket(Bucket="bucket")
        client.put_object(Bucket="bucket", Key="k", Body=text)
        answer = client.get_object(Bucket="bucket", Key="k")["Body"]
        read = answer.read(MIB)
        server.signal(signal.SIGTERM)
        time.sleep(1)
        assert server.process.poll() is None, "it waits for the download"
        with pytest.raises(OSError):
            socket.create_connection(tuple(server.s3.split(":")), timeout=5).close()
        assert read + answer.read() == text
        assert server.process.wait(30) == 0
    finally:
        server.kill()


def test_the_last_answer_on_a_connection_says_so(tmp_path):
    server = Server(tmp_path, dirs=1)
    server.start()
    raw = Raw(server.access)
    connection = http.client.HTTPConnection(server.s3, timeout=30)

    def ask() -> http.client.HTTPResponse:
        connection.request("GET", "/", headers=raw.signed("GET", "/", (), {"host": server.s3}, b""))
        answer = connection.getresponse()
        answer.read()
        return answer

    try:
        assert ask().headers.get("connection") is None
        server.signal(signal.SIGTERM)

        def is_last() -> bool:
            answer = ask()
            assert answer.status == 200
            return answer.headers.get("connection") == "close"

        wait_for("an answer closes the connection", is_last, patience=20, pause=0.01)
        wait_for("it has ended", lambda: server.process.poll() is not None, patience=20)
        assert server.process.returncode == 0
    finally:
        server.kill()


def test_a_stop_destroys_nothing_that_threads_still_use(tmp_path):
    """RocksDB keeps tables in C++ statics, and a thread may be opening a replica when the process ends.

    The moment is rare, so a preloaded library stands in for those tables: it crashes whenever exit handlers run.
    """
    source, library = tmp_path / "statics.c", tmp_path / "statics.so"
    source.write_text("#include <stdlib.h>\n__attribute__((destructor)) static void destroy(void) { abort(); }\n")
    subprocess.run(["gcc", "-shared", "-fPIC", "-o", library, source], check=True)
    server = Server(tmp_path, environment={"LD_PRELOAD": str(library)})
    server.start()
    assert server.stop() == 0
