"""Servers whose cold data lies in another Bixi."""

import contextlib

import harness
from remotes import REMOTE, Store, running_source
from store_front import Front

MIB = 1 << 20
COLD = "STANDARD_IA"
# With this flag lifecycle rules are applied every second.
SHORT_DAYS = ("--lifecycle-day-seconds", "1")


def tier(site, store: Store, *classes: str) -> None:
    site.bixi("remote", "add", REMOTE, store.url, *store.with_secret)
    for name in classes:
        site.bixi("class", "set", name, "--remote", REMOTE)


def holds(site, stored_mib: int) -> None:
    """Until the remote has so much, and nothing waits."""

    def is_so():
        (row,) = site.bixi("class", "list")["tiers"]
        return row["stored_bytes"] // MIB == stored_mib and not (row["to_move_bytes"] or row["to_fetch_bytes"] or row["searching"])

    harness.wait_for(f"the remote holds {stored_mib} MiB", is_so, pause=0.2)


def cool(s3, bucket: str, storage_class: str = COLD, days: int = 0, **conditions) -> None:
    """Gives the bucket one rule, which is a transition."""
    rule = {"Status": "Enabled", "Filter": conditions, "Transitions": [{"Days": days, "StorageClass": storage_class}]}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [rule]})


class Cloud:
    """A remote whose requests can be counted and answered in its place."""

    def __init__(self, far, front: Front, folder):
        self.far, self.front, self.store = far, front, Store(front.access, folder)

    def reads(self) -> int:
        """The number of requests for cold bytes since the last call."""
        requests, self.front.requests = self.front.requests, []
        return sum(request.method == "GET" and "/blobs/" in request.path for request in requests)


@contextlib.contextmanager
def running_cloud(folder):
    with running_source(folder / "far") as far, Front(far.server.access) as front:
        yield Cloud(far, front, folder)
