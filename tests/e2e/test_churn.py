"""A pool that is four fifths full takes overwrites and deletes without end."""

import concurrent.futures
import contextlib
import os
import random

import pytest

from harness import wait_for
from mounts import Tree
from pools import MIB, free_bytes, payload, pool, settled_bytes, space, used_bytes, wait_for_space

pytestmark = [pytest.mark.long, pytest.mark.timeout(900), pytest.mark.skipif(os.geteuid() != 0, reason="needs root for a loop device")]


class Churn:
    """Places of one size each, which are deleted and written anew at random."""

    def __init__(self, name: str, sizes: list, write, delete, read):
        self.name, self.sizes, self.write, self.delete, self.read = name, sizes, write, delete, read
        self.versions, self.draw = [0] * len(sizes), random.Random(name)
        for place in range(len(sizes)):
            self.write(place, self.bytes_of(place))

    def bytes_of(self, place: int) -> bytes:
        return payload((self.name, place, self.versions[place]), self.sizes[place])

    def run(self, total_bytes: int) -> None:
        while total_bytes > 0:
            place = self.draw.randrange(len(self.sizes))
            if self.draw.random() < 0.5:
                self.delete(place)
            self.versions[place] += 1
            self.write(place, self.bytes_of(place))
            total_bytes -= self.sizes[place]

    def check(self) -> None:
        for place in range(len(self.sizes)):
            assert self.read(place) == self.bytes_of(place), (self.name, place)


def sizes_of(total_bytes: int) -> list:
    draw, sizes = random.Random(1), []
    while total_bytes > 0:
        sizes.append(min(total_bytes, draw.randint(64 << 10, 4 * MIB)))
        total_bytes -= sizes[-1]
    return sizes


def object_churn(site, total_bytes: int) -> Churn:
    bucket = site.new_bucket()
    return Churn(
        "objects",
        sizes_of(total_bytes),
        lambda place, body: site.s3.put_object(Bucket=bucket, Key=str(place), Body=body),
        lambda place: site.s3.delete_object(Bucket=bucket, Key=str(place)),
        lambda place: site.s3.get_object(Bucket=bucket, Key=str(place))["Body"].read(),
    )


def file_churn(root, total_bytes: int) -> Churn:
    return Churn(
        "files",
        sizes_of(total_bytes),
        lambda place, body: (root / str(place)).write_bytes(body),
        lambda place: (root / str(place)).unlink(),
        lambda place: (root / str(place)).read_bytes(),
    )


def volume_churn(nbd, total_bytes: int) -> Churn:
    return Churn(
        "volume",
        [MIB] * (total_bytes // MIB),
        lambda place, body: nbd().write(place * MIB, body),
        lambda place: nbd().trim(place * MIB, MIB),
        lambda place: nbd().read(place * MIB, MIB),
    )


def test_pool_at_four_fifths_that_is_overwritten_takes_at_most_two_raw_bytes_for_one(tmp_path):
    with pool(tmp_path, [768] * 6, "ec:4+2") as site:
        empty_bytes = settled_bytes(site.server.dirs)
        live_bytes = free_bytes(site) * 4 // 5
        churn = object_churn(site, live_bytes)
        churn.run(live_bytes * 3 // 2)
        wait_for_space(site, "compaction has caught up", lambda _: used_bytes(site.server.dirs) - empty_bytes <= 2 * live_bytes)
        churn.check()


def churn_while_a_disk_is_lost(tmp_path, disk_mib: int, times_the_pool: int) -> None:
    with pool(tmp_path, [disk_mib] * 3, "copies:2") as site, Tree(site.server) as tree, contextlib.ExitStack() as attachment:
        # What two disks can store with two copies.
        pool_bytes = space(site)["total_bytes"] // 3
        each_bytes = pool_bytes * 4 // 5 // 3
        site.bixi("volume", "create", "churned", "--size", each_bytes // MIB * MIB)
        clients = [attachment.enter_context(site.attached("churned"))]
        churns = [object_churn(site, each_bytes), file_churn(tree.mount().path, each_bytes), volume_churn(lambda: clients[-1], each_bytes)]

        def churn_half() -> None:
            with concurrent.futures.ThreadPoolExecutor(len(churns)) as threads:
                list(threads.map(lambda churn: churn.run(pool_bytes * times_the_pool // 6), churns))

        churn_half()
        attachment.close()
        lost = next(row["disk"] for row in site.server.status()["disks"] if row["path"] == str(site.server.dirs[-1]))
        site.server.kill()
        site.server.dirs.pop()
        site.server.start()
        site.bixi("disk", "remove", lost, "--lost", "--yes")
        clients.append(attachment.enter_context(site.attached("churned")))
        churn_half()
        wait_for("every chunk is whole", lambda: site.server.status()["chunks"]["degraded"] == 0, pause=1)
        for churn in churns:
            churn.check()
        site.assert_sound()


def test_the_pool_is_written_once_more_at_four_fifths_while_a_disk_is_lost(tmp_path):
    churn_while_a_disk_is_lost(tmp_path, 2560, 1)
