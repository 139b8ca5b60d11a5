"""What tests of replication and of cold data do with a remote, and what they ask it."""

import json

import harness
import old_stores
from buckets import Bucket
from identities import policy, statement, unique
from remotes import REMOTE, Store

MIB = 1 << 20
MALFORMED, USAGE, CONFLICT = 1, 2, 4
COLD = "STANDARD_IA"
BODY = harness.noise("body", MIB)
ENABLED = {"Status": "Enabled"}
ROLE = "arn:aws:iam::000000000000:role/replication"
MARKER = None


def rule(prefix: str = "", remote: str = REMOTE, **more) -> dict:
    destination = {"Bucket": f"arn:aws:s3:::{remote}"}
    return {**ENABLED, "Filter": {"Prefix": prefix}, "DeleteMarkerReplication": ENABLED, "Destination": destination, **more}


def replicate(bucket: Bucket, *rules: dict, role: str = ROLE, s3=None) -> None:
    """`s3` is the client that stores the rules, if it is not the bucket's."""
    rules = [{"Priority": number, **one} for number, one in enumerate(rules or [rule()], 1)]
    (s3 or bucket.s3).put_bucket_replication(Bucket=bucket.name, ReplicationConfiguration={"Role": role, "Rules": rules})


def status(bucket: Bucket, key: str, **more):
    return bucket.head_object(Key=key, **more).get("ReplicationStatus")


def settle(source) -> None:
    def is_idle():
        return all(row["state"] == "idle" for row in source.bixi("remote", "status")["buckets"])

    harness.wait_for("all is sent", is_idle, pause=0.2)


def histories(store: Store) -> dict:
    """The bodies of each key's versions at the remote, the oldest first."""
    found, prefix = {}, f"{store.prefix}/"
    for row in all_versions(store):
        named = {"Bucket": store.bucket, "Key": row["Key"], "VersionId": row["VersionId"]}
        if ".bixi/" not in row["Key"]:
            body = store.s3.get_object(**named)["Body"].read() if "Size" in row else MARKER
            found.setdefault(row["Key"].removeprefix(prefix), []).insert(0, body)
    return found


def all_versions(store: Store, directory: str = "") -> list:
    """With delete markers, and the newest of each key first."""
    listing = store.s3.get_paginator("list_object_versions")
    pages = listing.paginate(Bucket=store.bucket, Prefix=f"{store.prefix}/{directory}")
    rows = [row for page in pages for row in page.get("Versions", []) + page.get("DeleteMarkers", [])]
    return sorted(rows, key=lambda row: (row["IsLatest"], row["LastModified"]), reverse=True)


def set_versioning(store: Store, state: str = "Enabled") -> Store:
    store.s3.put_bucket_versioning(Bucket=store.bucket, VersioningConfiguration={"Status": state})
    return store


def url_at(access: harness.Access, store: Store) -> str:
    """The store's place behind another endpoint."""
    return f"{access.endpoint}/{store.bucket}/{store.prefix}"


def minio_key(store: Store, *denied: str) -> tuple:
    """The flags for a new user of MinIO that may do everything but these actions."""
    name, secret = unique("user"), unique("secret")
    denials = [statement(list(denied), "arn:aws:s3:::*", "Deny")] if denied else []
    (store.folder / f"{name}.json").write_text(policy(statement("s3:*", "arn:aws:s3:::*"), *denials))
    for line in (
        f"user add old {name} {secret}",
        f"policy create old {name} {name}.json",
        f"policy attach old {name} --user {name}",
    ):
        old_stores.mc(store.access, store.folder, f"admin {line}")
    return "--access-key", name, "--secret-key-file", store.file(secret)


def holds(site, stored_mib: int) -> None:
    """Until the remote has so much cold data, and nothing waits."""
    seen = {}

    def is_so():
        seen.update(*site.bixi("class", "list")["tiers"])
        return seen["stored_bytes"] // MIB == stored_mib and not (
            seen["to_move_bytes"] or seen["to_fetch_bytes"] or seen["searching"]
        )

    try:
        harness.wait_for(f"the remote holds {stored_mib} MiB", is_so, pause=0.2)
    except AssertionError as error:
        raise AssertionError(f"{error}: {seen}") from None


def cold_bucket(site, *keys: str) -> Bucket:
    """A new bucket whose objects lie in the site's remote, which had no cold data before. Each has `BODY`."""
    bucket = Bucket(site.s3)
    site.bixi("class", "set", COLD, "--remote", REMOTE)
    for key in keys:
        bucket.put(key, BODY, StorageClass=COLD)
    holds(site, len(keys))
    return bucket


def fsck(site) -> dict:
    """Its report, whose verdict must be that of the exit code."""
    done = site.command("fsck", "--output", "json")
    report = json.loads(done.stdout)
    assert report["sound"] == (done.returncode == 0), done
    return report
