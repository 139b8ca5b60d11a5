"""Ceph on loopback, for RBD: a monitor and three BlueStore OSDs in files, with three copies and no client cache."""

import contextlib
import pathlib
import shutil
import subprocess
import uuid
from collections.abc import Iterator

from stores import Server, Store, free_address, fresh

OSDS, POOL = 3, "rbd"
SETTINGS = """[global]
fsid = {cluster}
mon host = [v2:{monitor}]
public addr = 127.0.0.1
cluster addr = 127.0.0.1
auth cluster required = none
auth service required = none
auth client required = none
ms mon client mode = crc
run dir = {folder}
crash dir = {folder}
admin socket =
log file = {folder}/$name.log
mon cluster log file = {folder}/cluster.log
mon data = {folder}/mon
mon data avail crit = 0
osd data = {folder}/osd$id
bluestore block size = 20G
osd pool default size = 3
osd pool default pg autoscale mode = off
osd crush chooseleaf type = 0
rbd cache = false
[mon]
public addr = v2:{monitor}
"""


def is_installed() -> bool:
    return all(map(shutil.which, ("ceph", "ceph-mon", "ceph-osd", "monmaptool", "rbd")))


class Ceph:
    def __init__(self, store: Store) -> None:
        self.store, self.conf = store, store.folder / "ceph.conf"

    def run(self, *words: str | pathlib.Path) -> None:
        subprocess.run([*words, "--conf", self.conf], cwd=self.store.folder, check=True, capture_output=True, timeout=300)

    def start(self, *words: str) -> None:
        self.store.add(Server([*words, "--foreground", "--conf", str(self.conf)], s3=""))


@contextlib.contextmanager
def ceph(parent: str | None) -> Iterator[Ceph]:
    with fresh(Store, "", parent) as store:
        cluster, monitor, running = str(uuid.uuid4()), free_address(), Ceph(store)
        running.conf.write_text(SETTINGS.format(cluster=cluster, monitor=monitor, folder=store.folder))
        running.run("monmaptool", "--create", "--fsid", cluster, "--addv", "a", f"[v2:{monitor}]", "monmap")
        running.run("ceph-mon", "--mkfs", "--id", "a", "--monmap", "monmap")
        running.start("ceph-mon", "--id", "a")
        for osd in map(str, range(OSDS)):
            (store.folder / f"osd{osd}").mkdir()
            identity = str(uuid.uuid4())
            running.run("ceph", "osd", "new", identity)
            running.run("ceph-osd", "--mkfs", "--id", osd, "--osd-uuid", identity)
            running.start("ceph-osd", "--id", osd)
        running.run("ceph", "osd", "pool", "create", POOL, "32")
        # It returns once the pool takes writes.
        running.run("rbd", "pool", "init", POOL)
        yield running
