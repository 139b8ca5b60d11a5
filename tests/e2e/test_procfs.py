"""Tests can list what a process has while its threads and descriptors come and go."""

import os
import subprocess
import sys

import procfs

RESTLESS = """
import os, threading
print(flush=True)
for _ in range(100_000):
    thread = threading.Thread(target=lambda: os.close(os.open(os.devnull, os.O_RDONLY)))
    thread.start()
    thread.join()
"""


def test_threads_and_descriptors_that_end_while_they_are_listed_are_left_out():
    with subprocess.Popen([sys.executable, "-c", RESTLESS], stdin=subprocess.DEVNULL, stdout=subprocess.PIPE) as process:
        try:
            process.stdout.readline()
            for _ in range(1000):
                assert process.pid in procfs.thread_names(process.pid)
                assert procfs.descriptors(process.pid)[0] == os.devnull
            assert not procfs.is_gone(process.pid)
        finally:
            process.kill()
    assert procfs.is_gone(process.pid)
