"""Random work under all features at once, compared with a model at the primary, at the standby and in a restore.

BIXI_TEST_SEED chooses other work, and BIXI_TEST_ROUNDS more of it. All objects are too large to lie in the metadata.
"""

import contextlib
import copy
import dataclasses
import datetime
import hashlib
import os
import random

import pytest
from botocore.exceptions import ClientError

import harness
from buckets import refused
from identities import new_account, policy, statement
from remotes import REMOTE, Source, Store, running_source
from sites import Site, start_site

SEED, ROUNDS = int(os.environ.get("BIXI_TEST_SEED", "1")), int(os.environ.get("BIXI_TEST_ROUNDS", "3"))
STEPS_PER_ROUND = 80
KIB, MIB = 1 << 10, 1 << 20
VOLUME, VOLUME_SIZE = "disk", 4 * MIB
COLD = "STANDARD_IA"
ENABLED = {"Status": "Enabled"}
CUSTOMER_KEY = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
ENCRYPTIONS = {
    "none": {},
    "AES256": {"ServerSideEncryption": "AES256"},
    "aws:kms": {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": "key"},
    "customer": CUSTOMER_KEY,
}
# In flat buckets a lifecycle rule makes `cold/` cold. In the bucket `plain` another one expires `brief/`.
PREFIXES = ["a/", "b/", "cold/"]
KEYS = [f"{prefix}{number}" for prefix in PREFIXES for number in range(2)]
REPLICATED, REPLICATED_PREFIXES = "versions", ("a/", "cold/")


@dataclasses.dataclass(frozen=True)
class Version:
    """A delete marker has no body."""

    id: str
    body: bytes | None = dataclasses.field(default=None, repr=False)
    encryption: str = "none"
    storage_class: str = "STANDARD"
    note: str = ""
    tag: str = ""
    is_held: bool = False
    retained_until: datetime.datetime | None = None

    @property
    def key_arguments(self) -> dict:
        return CUSTOMER_KEY if self.encryption == "customer" else {}


@dataclasses.dataclass
class ModelBucket:
    name: str
    owner: str
    is_versioned: bool = False
    has_locks: bool = False
    is_tree: bool = False
    is_trashed: bool = False
    # The versions of each key, oldest first.
    keys: dict = dataclasses.field(default_factory=dict)
    snapshots: dict = dataclasses.field(default_factory=dict)
    # The prefixes that its policy grants to the account ben, and denies to anna's user.
    granted: str | None = None
    denied: str | None = None

    def stored(self) -> list:
        """The key and version of everything that has bytes."""
        return [(key, version) for key, versions in self.keys.items() for version in versions if version.body is not None]

    def current(self) -> list:
        return [(key, version) for key, version in self.stored() if version is self.keys[key][-1]]

    def add(self, key: str, version: Version) -> None:
        self.keys[key] = [*(self.keys.get(key, []) if self.is_versioned else []), version]

    def replace(self, key: str, old: Version, *new: Version) -> None:
        self.keys[key] = [one for version in self.keys[key] for one in (new if version is old else [version])]
        if not self.keys[key]:
            del self.keys[key]


class Work:
    """Does random things at the primary, and the same to the model."""

    def __init__(self, primary: Source, standby: Site | None):
        self.primary, self.standby, self.random, self.clients = primary, standby, random.Random(SEED), {}
        anna = new_account(primary.server)
        self.people = {"root": primary.principal, "anna": anna, "ben": new_account(primary.server), "user": anna.new_user()}
        self.user_arn, self.ben_arn = self.people["user"].arn, self.people["ben"].arn
        self.users_prefix, self.image, self.images = None, bytes(VOLUME_SIZE), {}
        # Every key with each body that it has ever had in the replicated bucket.
        self.written = set()
        self.buckets = [
            ModelBucket(REPLICATED, "root", is_versioned=True),
            ModelBucket("locked", "anna", is_versioned=True, has_locks=True),
            ModelBucket("plain", "anna"),
            ModelBucket("tree", "root", is_tree=True),
        ]
        primary.bixi("kms", "create", "key")
        primary.bixi("volume", "create", VOLUME, "--size", VOLUME_SIZE, "--encrypt")
        for bucket in self.buckets:
            self.create(bucket)

    def s3(self, site: Site, name: str):
        """The client of a person at a site."""
        if (site, name) not in self.clients:
            self.clients[site, name] = self.people[name].at(site.server).s3
        return self.clients[site, name]

    def create(self, bucket: ModelBucket) -> None:
        s3, target = self.s3(self.primary, bucket.owner), {"Bucket": bucket.name}
        if bucket.is_tree:
            self.primary.bixi("bucket", "create", bucket.name, "--kind", "tree")
            return
        s3.create_bucket(**target, ObjectLockEnabledForBucket=bucket.has_locks)
        rules = [{**ENABLED, "Filter": {"Prefix": "cold/"}, "Transitions": [{"Days": 0, "StorageClass": COLD}]}]
        if bucket.is_versioned:
            s3.put_bucket_versioning(**target, VersioningConfiguration=ENABLED)
            rules[0]["NoncurrentVersionTransitions"] = [{"NoncurrentDays": 1, "StorageClass": COLD}]
        else:
            rules.append({**ENABLED, "Filter": {"Prefix": "brief/"}, "Expiration": {"Days": 1}})
        s3.put_bucket_lifecycle_configuration(**target, LifecycleConfiguration={"Rules": rules})
        if bucket.name == REPLICATED:
            rule = {**ENABLED, "Destination": {"Bucket": "arn:aws:s3:::cloud"}}
            rules = [{**rule, "Prefix": prefix} for prefix in REPLICATED_PREFIXES]
            s3.put_bucket_replication(**target, ReplicationConfiguration={"Role": "", "Rules": rules})

    def step(self) -> None:
        weights = {self.put: 12, self.copy: 3, self.delete: 3, self.delete_version: 3, self.tag: 3, self.hold: 2, self.expire: 1}
        weights |= {self.share: 2, self.entitle: 1, self.snapshot: 1, self.trash: 1, self.rotate_key: 1, self.use_volume: 3}
        (action,), bucket = self.random.choices(list(weights), weights.values()), self.random.choice(self.buckets)
        action = self.trash if bucket.is_trashed else action
        print(action.__name__, bucket.name)
        action(bucket, self.s3(self.primary, bucket.owner))

    def new_version(self, bucket: ModelBucket, key: str, body: bytes) -> tuple:
        """A version without its id, and the arguments of a request that makes it."""
        choose = self.random.choice
        version = Version("", body, note=str(self.random.randrange(1000)))
        if not bucket.is_tree:
            version = dataclasses.replace(version, encryption=choose(list(ENCRYPTIONS)), tag=choose(["", "red"]))
            version = dataclasses.replace(version, storage_class=choose(["STANDARD", "STANDARD", COLD]))
        arguments = {"Bucket": bucket.name, "Key": key, "Metadata": {"note": version.note}, **ENCRYPTIONS[version.encryption]}
        arguments |= {"StorageClass": version.storage_class} | ({"Tagging": f"colour={version.tag}"} if version.tag else {})
        if bucket.has_locks and self.random.random() < 0.3:
            until = datetime.datetime.now(datetime.UTC).replace(microsecond=0) + datetime.timedelta(days=1)
            version = dataclasses.replace(version, retained_until=until)
            arguments |= {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": until}
        return version, arguments

    def note(self, bucket: ModelBucket, key: str, version: Version, answer: dict) -> None:
        bucket.add(key, dataclasses.replace(version, id=answer.get("VersionId", "null")))
        if bucket.name == REPLICATED:
            self.written.add((key, version.body))

    def put(self, bucket: ModelBucket, s3) -> None:
        key, is_in_parts = self.random.choice(KEYS), self.random.random() < 0.08
        body = self.random.randbytes(5 * MIB * is_in_parts + self.random.randrange(130 * KIB, 300 * KIB))
        version, arguments = self.new_version(bucket, key, body)
        if not is_in_parts:
            self.note(bucket, key, version, s3.put_object(**arguments, Body=body))
            return
        upload = {"Bucket": bucket.name, "Key": key, "UploadId": s3.create_multipart_upload(**arguments)["UploadId"]}
        upload |= version.key_arguments
        parts = [
            {"PartNumber": number, "ETag": s3.upload_part(**upload, PartNumber=number, Body=part)["ETag"]}
            for number, part in enumerate((body[: 5 * MIB], body[5 * MIB :]), 1)
        ]
        self.note(bucket, key, version, s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}))

    def copy(self, bucket: ModelBucket, s3) -> None:
        """From any bucket of the same owner, which may share the bytes."""
        sources = [one for one in self.buckets if one.owner == bucket.owner and not one.is_trashed]
        choices = [(one.name, key, old) for one in sources for key, old in one.current() if old.encryption != "customer"]
        if not choices:
            return
        (source, source_key, old), key = self.random.choice(choices), self.random.choice(KEYS)
        version, arguments = self.new_version(bucket, key, old.body)
        arguments |= {"CopySource": f"{source}/{source_key}", "MetadataDirective": "REPLACE", "TaggingDirective": "REPLACE"}
        self.note(bucket, key, version, s3.copy_object(**arguments))

    def delete(self, bucket: ModelBucket, s3) -> None:
        answer = s3.delete_object(Bucket=bucket.name, Key=(key := self.random.choice(KEYS)))
        bucket.add(key, Version(answer["VersionId"])) if bucket.is_versioned else bucket.keys.pop(key, None)

    def delete_version(self, bucket: ModelBucket, s3) -> None:
        if not bucket.is_versioned or not bucket.keys:
            return
        version = self.random.choice(bucket.keys[key := self.random.choice(list(bucket.keys))])
        if version.is_held or version.retained_until:
            refused("AccessDenied", s3.delete_object, **named(bucket, key, version))
        else:
            s3.delete_object(**named(bucket, key, version))
            bucket.replace(key, version)

    def tag(self, bucket: ModelBucket, s3) -> None:
        if bucket.stored() and not bucket.is_tree:
            (key, version), tag = self.random.choice(bucket.stored()), self.random.choice(["green", "blue"])
            s3.put_object_tagging(**named(bucket, key, version), Tagging={"TagSet": [{"Key": "colour", "Value": tag}]})
            bucket.replace(key, version, dataclasses.replace(version, tag=tag))

    def hold(self, *_) -> None:
        bucket = next(one for one in self.buckets if one.has_locks)
        if bucket.stored():
            key, version = self.random.choice(bucket.stored())
            hold = {"Status": "OFF" if version.is_held else "ON"}
            self.s3(self.primary, bucket.owner).put_object_legal_hold(**named(bucket, key, version), LegalHold=hold)
            bucket.replace(key, version, dataclasses.replace(version, is_held=not version.is_held))

    def expire(self, bucket: ModelBucket, s3) -> None:
        if bucket.name == "plain":
            s3.put_object(Bucket=bucket.name, Key="brief/key", Body=self.random.randbytes(100 * KIB))
            harness.wait_for("it has expired", lambda: not s3.list_objects_v2(Bucket=bucket.name, Prefix="brief/")["KeyCount"])

    def share(self, bucket: ModelBucket, s3) -> None:
        bucket.granted, bucket.denied = self.random.choice(PREFIXES), self.random.choice(PREFIXES)
        below = f"arn:aws:s3:::{bucket.name}/"
        grant = statement("s3:GetObject", f"{below}{bucket.granted}*", Principal={"AWS": self.ben_arn})
        denial = statement("s3:GetObject", f"{below}{bucket.denied}*", "Deny", Principal={"AWS": self.user_arn})
        s3.put_bucket_policy(Bucket=bucket.name, Policy=policy(grant, denial))

    def entitle(self, *_) -> None:
        self.users_prefix = self.random.choice(["", *PREFIXES])
        resources = [f"arn:aws:s3:::{bucket.name}/{self.users_prefix}*" for bucket in self.buckets]
        self.people["anna"].at(self.primary.server).entitle(self.people["user"], statement("s3:GetObject", resources))

    def snapshot(self, bucket: ModelBucket, _) -> None:
        name = self.random.choice(["one", "two"])
        if bucket.snapshots.pop(name, None) is not None:
            self.primary.bixi("bucket", "delete", f"{bucket.name}@{name}")
            return
        # Which class a snapshot records must not depend on how fast the lifecycle rule was.
        self.settle_lifecycle()
        self.primary.bixi("bucket", "snapshot", f"{bucket.name}@{name}")
        bucket.snapshots[name] = copy.deepcopy(bucket.keys)

    def trash(self, bucket: ModelBucket, _) -> None:
        if bucket.is_trashed:
            self.primary.bixi("bucket", "restore", bucket.name)
        elif bucket.has_locks:
            return
        else:
            # The standby's trash has only what was mirrored before the deletion.
            if self.standby:
                self.standby.catch_up(bucket.name)
            self.primary.bixi("bucket", "delete", bucket.name, "--with-objects", "--yes")
        bucket.is_trashed = not bucket.is_trashed

    def rotate_key(self, *_) -> None:
        self.primary.bixi("kms", "rotate", "key")

    def use_volume(self, *_) -> None:
        start, len_bytes = self.random.randrange(768) * 4096, self.random.randrange(1, 256) * 4096
        what = self.random.choice(["write", "write", "write", "trim", "snapshot", "rollback"])
        if what == "snapshot":
            self.primary.bixi("volume", "snapshot", f"{VOLUME}@{(name := f's{len(self.images)}')}")
            self.images[name] = self.image
        elif what == "rollback" and self.images:
            name, self.image = list(self.images.items())[-1]
            self.primary.bixi("volume", "rollback", f"{VOLUME}@{name}", "--yes")
        else:
            data = bytes(len_bytes) if what == "trim" else self.random.randbytes(len_bytes)
            with self.primary.attached(VOLUME) as client:
                client.trim(start, len_bytes) if what == "trim" else client.write(start, data)
            self.image = self.image[:start] + data + self.image[start + len_bytes :]

    def live(self) -> list:
        return [bucket for bucket in self.buckets if not bucket.is_trashed]

    def settle_lifecycle(self) -> None:
        """Waits for the transitions that are due, and makes them in the model."""
        for bucket in (one for one in self.live() if not one.is_tree):
            s3 = self.s3(self.primary, bucket.owner)
            # A version with SSE-C fails to replicate, and lifecycle rules spare it. After the failover nothing replicates.
            spared = "customer" if bucket.name == REPLICATED and self.standby else None
            due = [(key, version) for key, version in bucket.stored() if key.startswith("cold/") and version.encryption != spared]

            def is_cold(name=bucket.name, s3=s3, due=due) -> bool:
                rows = s3.list_object_versions(Bucket=name, Prefix="cold/").get("Versions", [])
                cold = {(row["Key"], row["VersionId"]) for row in rows if row["StorageClass"] == COLD}
                return cold >= {(key, version.id) for key, version in due}

            harness.wait_for(f"cold/ of {bucket.name} is cold", is_cold, pause=0.2)
            for key, version in due:
                bucket.replace(key, version, dataclasses.replace(version, storage_class=COLD))

    def may_read(self, person: str, bucket: ModelBucket, key: str) -> bool:
        def covers(prefix: str | None) -> bool:
            return prefix is not None and key.startswith(prefix)

        if person == "user":
            return bucket.owner == "anna" and covers(self.users_prefix) and not covers(bucket.denied)
        return person == bucket.owner or person == "ben" and covers(bucket.granted)


def digest(data: bytes) -> str:
    """Keeps megabytes out of the report of a failure."""
    return hashlib.sha256(data).hexdigest()


def named(bucket: ModelBucket, key: str, version: Version) -> dict:
    return {"Bucket": bucket.name, "Key": key} | ({"VersionId": version.id} if bucket.is_versioned else {})


def assert_objects(s3, bucket: ModelBucket, where: str) -> None:
    listing = s3.list_object_versions(Bucket=bucket.name)
    rows = [row for kind in ("Versions", "DeleteMarkers") for row in listing.get(kind, []) if not row["Key"].endswith("/")]
    listed = {(row["Key"], row["VersionId"], row["IsLatest"], row.get("Size")) for row in rows}
    known = {(key, one.id, one is row[-1], one.body and len(one.body)) for key, row in bucket.keys.items() for one in row}
    assert listed == known, (where, bucket.name)
    for key, version in bucket.stored():
        answer = s3.get_object(**named(bucket, key, version), **version.key_arguments)
        tags = s3.get_object_tagging(**named(bucket, key, version))["TagSet"]
        found = Version(
            id=answer.get("VersionId", "null"),
            body=answer["Body"].read(),
            encryption="customer" if "SSECustomerAlgorithm" in answer else answer.get("ServerSideEncryption", "none"),
            storage_class=answer.get("StorageClass", "STANDARD"),
            note=answer["Metadata"]["note"],
            tag="".join(tag["Value"] for tag in tags),
            is_held=answer.get("ObjectLockLegalHoldStatus") == "ON",
            retained_until=answer.get("ObjectLockRetainUntilDate"),
        )
        is_same = found == version
        assert is_same, (where, bucket.name, key, found, version)


def is_allowed(call, **arguments) -> bool:
    try:
        call(**arguments)["Body"].read()
    except ClientError as error:
        assert error.response["Error"]["Code"] == "AccessDenied", error.response
        return False
    return True


def assert_like_model(work: Work, site: Site) -> None:
    """Compares the buckets' bytes, attributes, rights and usage."""
    usage = {row["bucket"]: row["bytes"] for row in site.bixi("usage")["buckets"]}
    for bucket in work.buckets:
        s3 = work.s3(site, bucket.owner)
        if bucket.is_trashed:
            refused("NoSuchBucket", s3.list_objects_v2, Bucket=bucket.name)
            continue
        assert_objects(s3, bucket, site.site_name)
        assert bucket.is_tree or usage[bucket.name] == sum(len(version.body) for _, version in bucket.stored()), site.site_name
        for key, version in bucket.current():
            arguments = {"Bucket": bucket.name, "Key": key, "Range": "bytes=0-9", **version.key_arguments}
            readers = [name for name in ("anna", "ben", "user") if is_allowed(work.s3(site, name).get_object, **arguments)]
            expected = [name for name in ("anna", "ben", "user") if work.may_read(name, bucket, key)]
            assert readers == expected, (site.site_name, bucket.name, key)


def assert_snapshots(work: Work, site: Site, *, reads_clones: bool) -> None:
    for name, image in work.images.items():
        assert digest(site.read(f"{VOLUME}@{name}", VOLUME_SIZE)) == digest(image), (site.site_name, name)
    for bucket in work.live():
        assert {row["name"] for row in site.bixi("bucket", "snapshots", bucket.name)["snapshots"]} == set(bucket.snapshots)
        for name, keys in bucket.snapshots.items() if reads_clones else ():
            site.bixi("bucket", "clone", f"{bucket.name}@{name}", clone := f"{bucket.name}-{name}")
            assert_objects(work.s3(site, bucket.owner), dataclasses.replace(bucket, name=clone, keys=keys), site.site_name)


def assert_replicated(work: Work, replica: Store) -> int:
    """Compares each version's status with the model and with what the remote has. Returns how many must have failed."""
    bucket, s3 = work.buckets[0], work.s3(work.primary, "root")

    def status(key: str, version: Version) -> str | None:
        return s3.head_object(**named(bucket, key, version), **version.key_arguments).get("ReplicationStatus")

    harness.wait_for("nothing is pending", lambda: all(status(*one) != "PENDING" for one in bucket.stored()), pause=0.3)
    arrived, prefix = set(), f"{replica.prefix}/"
    for row in replica.s3.list_object_versions(Bucket=replica.bucket, Prefix=prefix).get("Versions", []):
        if (key := row["Key"].removeprefix(prefix)) in KEYS:
            answer = replica.s3.get_object(Bucket=replica.bucket, Key=row["Key"], VersionId=row["VersionId"])
            arrived.add((key, answer["Body"].read()))
    assert not [key for key, _ in arrived - work.written], "the remote has bytes that were never written"
    failed_count = 0
    for key, version in bucket.stored():
        is_selected = key.startswith(REPLICATED_PREFIXES) and version.encryption != "aws:kms"
        expected = None if not is_selected else "FAILED" if version.encryption == "customer" else "COMPLETED"
        assert status(key, version) == expected, (key, version)
        has_arrived = (key, version.body) in arrived
        assert has_arrived or expected != "COMPLETED", (key, version)
        failed_count += expected == "FAILED"
    return failed_count


def assert_mirrored(work: Work, standby: Site) -> None:
    """As soon as the standby's status says that it has caught up, it must equal the model."""
    standby.catch_up("accounts", VOLUME, *(bucket.name for bucket in work.live()))
    for bucket in work.buckets:
        if bucket.is_trashed:
            standby.wait_for(bucket.name, deleted=True)
    assert_like_model(work, standby)
    assert digest(standby.read_copy(VOLUME, VOLUME_SIZE)) == digest(work.image)
    assert_snapshots(work, standby, reads_clones=False)
    troubles = [row for row in standby.datasets().values() if row["ahead"] or row["unreadable_count"] or row["diverged"]]
    assert troubles == []
    standby.bixi("site", "verify")


def assert_findings(site: Site, *codes: str) -> None:
    with contextlib.suppress(AssertionError):
        harness.wait_for("the findings", lambda: site.findings().keys() == set(codes), pause=0.3)
    assert site.findings().keys() == set(codes), site.findings()


@pytest.mark.long
@pytest.mark.timeout(300 + 100 * ROUNDS)
def test_random_work_under_all_features_equals_a_model_at_both_sites_and_in_a_restore(tmp_path):
    with contextlib.ExitStack() as stack:
        far = stack.enter_context(running_source(tmp_path / "far"))
        sites = []
        for name in ("east", "west"):
            site = start_site(tmp_path, name, "--lifecycle-day-seconds", "1")
            stack.callback((source := Source(site.server, name, site.nbd_address)).close)
            sites.append(source)
        east, west = sites
        store, replica = Store(far.server.access, tmp_path), Store(far.server.access, tmp_path)
        replica.s3.put_bucket_versioning(Bucket=replica.bucket, VersioningConfiguration=ENABLED)
        east.bixi("remote", "add", "cloud", replica.url, *replica.with_secret)
        work = Work(east, west)
        east.plan(store)
        east.bixi("class", "set", COLD, "--remote", REMOTE)
        west.follow(east)

        for _ in range(ROUNDS):
            killed, killed_at = work.random.choice(sites), work.random.randrange(STEPS_PER_ROUND)
            for step in range(STEPS_PER_ROUND):
                work.step()
                if step == killed_at:
                    killed.server.kill()
                    killed.server.start()
            if work.buckets[0].is_trashed:
                work.trash(work.buckets[0], None)
            work.settle_lifecycle()
            failed_count = assert_replicated(work, replica)
            assert_like_model(work, east)
            assert digest(east.read(VOLUME, VOLUME_SIZE)) == digest(work.image)
            assert_mirrored(work, west)
            assert east.back_up()["notes"] == []
            assert_findings(east, *["replication_failed"] * bool(failed_count))
            assert_findings(west)

        assert east.bixi("class", "list")["tiers"][0]["stored_bytes"] > 0, "nothing has gone cold"
        east.bixi("backup", "check")
        new = stack.enter_context(running_source(tmp_path / "new"))
        new.add(store, "--read-only")
        new.restore()
        assert_like_model(work, new)
        assert digest(new.read(VOLUME, VOLUME_SIZE)) == digest(work.image)

        # The new primary has the trash and the snapshots, and needs neither the old one nor its remotes.
        for site in (east, far):
            site.assert_sound()
            site.server.kill()
        west.bixi("site", "failover", "--yes")
        work.primary, work.standby = west, None
        for bucket in work.buckets:
            if bucket.is_trashed:
                work.trash(bucket, None)
        for _ in range(STEPS_PER_ROUND // 2):
            work.step()
        work.settle_lifecycle()
        assert_like_model(work, west)
        assert digest(west.read(VOLUME, VOLUME_SIZE)) == digest(work.image)
        assert_snapshots(work, west, reads_clones=True)
        west.finding("protection_left_behind", "west makes no backups")
        west.assert_sound()
        new.assert_sound()
