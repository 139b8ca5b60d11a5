"""Ceph on loopback, for RBD: a monitor and BlueStore OSDs in files, with no client cache. Three keep three copies, and six keep 4+2."""

import contextlib
import pathlib
import shutil
import subprocess
import uuid
from collections.abc import Iterator

from stores import Server, Store, free_address, fresh

POOL, STRIPED_POOL = "rbd", "stripes"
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
    return all(map(shutil.which, ("ceph", "ceph-mon", "ceph-osd", "monmaptool", "rados", "rbd")))


class Ceph:
    def __init__(self, store: Store, is_striped: bool) -> None:
        self.store, self.conf, self.is_striped = store, store.folder / "ceph.conf", is_striped

    def run(self, *words: str | pathlib.Path) -> None:
        subprocess.run([*words, "--conf", self.conf], cwd=self.store.folder, check=True, capture_output=True, timeout=300)

    def create_image(self, name: str, mib: int) -> None:
        self.run("rbd", "create", f"{POOL}/{name}", f"--size={mib}M", *([f"--data-pool={STRIPED_POOL}"] if self.is_striped else []))

    def start(self, *words: str) -> None:
        self.store.add(Server([*words, "--foreground", "--conf", str(self.conf)], s3=""))


@contextlib.contextmanager
def ceph(parent: str | None, is_striped: bool) -> Iterator[Ceph]:
    with fresh(Store, "", parent) as store:
        cluster, monitor, running = str(uuid.uuid4()), free_address(), Ceph(store, is_striped)
        running.conf.write_text(SETTINGS.format(cluster=cluster, monitor=monitor, folder=store.folder))
        running.run("monmaptool", "--create", "--fsid", cluster, "--addv", "a", f"[v2:{monitor}]", "monmap")
        running.run("ceph-mon", "--mkfs", "--id", "a", "--monmap", "monmap")
        running.start("ceph-mon", "--id", "a")
        for osd in map(str, range(6 if is_striped else 3)):
            (store.folder / f"osd{osd}").mkdir()
            identity = str(uuid.uuid4())
            running.run("ceph", "osd", "new", identity)
            running.run("ceph-osd", "--mkfs", "--id", osd, "--osd-uuid", identity)
            running.start("ceph-osd", "--id", osd)
        running.run("ceph", "osd", "pool", "create", POOL, "32")
        # It returns once the pool takes writes.
        running.run("rbd", "pool", "init", POOL)
        if is_striped:
            running.run("ceph", "osd", "erasure-code-profile", "set", "four-two", "k=4", "m=2", "crush-failure-domain=osd")
            running.run("ceph", "osd", "pool", "create", STRIPED_POOL, "32", "32", "erasure", "four-two")
            running.run("ceph", "osd", "pool", "set", STRIPED_POOL, "allow_ec_overwrites", "true")
            running.run("rados", "--pool", STRIPED_POOL, "put", "ready", running.conf)
        yield running
