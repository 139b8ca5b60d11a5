"""The suites and programs of one mount pass while S3, NFS and a mount of the last release work in the same directory."""

import concurrent.futures
import contextlib
import itertools
import threading

import pytest

import test_one_mount as programs
import test_posix_suites as suites
from harness import LEVEL_12, previous_program
from mounts import tree_of_old_store
from nfs import FILE_SYNC, Client, NfsServer

pytestmark = pytest.mark.long

WORKLOADS = {
    "pjdfstest": lambda tree, _: suites.test_pjdfstest_gives_what_it_gives_on_the_local_file_system(tree),
    "fsx": lambda tree, folder: suites.test_fsx_reads_what_it_wrote(tree, folder, "holes"),
    "git": lambda tree, _: programs.test_git_tar_and_rsync_work_on_a_mount(tree),
    "sqlite": lambda tree, _: programs.test_sqlite_keeps_committed_rows_when_killed(tree, "delete"),
    "postgresql": lambda tree, _: programs.test_postgresql_is_whole_after_its_mount_is_killed(tree),
}


class HardMount(Client):
    """Connects and sends a call again, as the kernel's client does, when a gateway that has stalled closes its connections."""

    def __init__(self, server):
        super().__init__(server)
        self.server, self.reconnects = server, 0

    def exchange(self, record: bytes) -> bytes:
        while True:
            with contextlib.suppress(ConnectionError):
                if reply := super().exchange(record):
                    return reply
            self.reconnects += 1
            assert self.reconnects <= self.server.log.read_text().count("the NFS gateway has stalled"), "closed without a stall"
            super().__init__(self.server)


@contextlib.contextmanager
def other_writers(tree, released):
    """They write files in the top directory, which a mount that caches must show at once. S3 also lists what the workload makes."""
    s3, nfs, reader, is_done = tree.server.client(), HardMount(tree.server), tree.mount().path, threading.Event()
    by_nfs = nfs.create(nfs.mount(f"/{tree.name}"), "by-nfs")
    writers = {
        "by-s3": lambda data: s3.put_object(Bucket=tree.name, Key="by-s3", Body=data),
        "by-nfs": lambda data: nfs.write(by_nfs, 0, data, FILE_SYNC),
        "by-release": (released / "by-release").write_bytes,
    }

    def work():
        for number in itertools.count():
            for name, write in writers.items():
                write(data := b"%08d" % number)
                assert (reader / name).read_bytes() == data, name
            s3.list_objects_v2(Bucket=tree.name, MaxKeys=200)
            if is_done.wait(0.3):
                return

    with concurrent.futures.ThreadPoolExecutor(1) as pool:
        working = pool.submit(work)
        try:
            yield
        finally:
            is_done.set()
        working.result()


@pytest.mark.timeout(900)
@pytest.mark.parametrize("options", [(), ("writeback",)], ids=["default", "writeback"])
@pytest.mark.parametrize("workload", WORKLOADS)
def test_workload_passes_beside_other_writers(tmp_path, workload, options):
    with tree_of_old_store(tmp_path, level=12, kind=NfsServer) as tree:
        tree.run("cluster", "finalize")
        released = tree.mount(binary=previous_program(LEVEL_12)).path
        tree.options = options
        with other_writers(tree, released):
            WORKLOADS[workload](tree, tmp_path)
        tree.fsck()
