"""Every feature beside every other, and all that go together at once. A new feature adds its row to FEATURES.

Each case tells one story: a bucket is created and configured, two keys are written and overwritten, the bucket is moved,
and then every feature of the case checks that its promise still holds.
"""

import datetime
import itertools
import json
import subprocess

import botocore.exceptions
import pytest

from backups import Backup, lose_replicas, recovered
from buckets import refused
from identities import Principal, policy, serve, statement, unique
from remotes import REMOTE, Store
from sites import two_sites

OPEN, SECRET = "news", "hr/pay"
OLD, NEW = b"the old text", b"the new text"


def audited(folder):
    yield from serve(folder, "", "--audit-dir", str(folder / "audit"))


@pytest.fixture(scope="module")
def home(tmp_path_factory):
    yield from audited(tmp_path_factory.mktemp("server-home"))


@pytest.fixture(scope="module")
def elsewhere(tmp_path_factory):
    yield from audited(tmp_path_factory.mktemp("server-elsewhere"))


class Story:
    """The bucket, wherever it is by now."""

    def __init__(self, home, elsewhere):
        self.home, self.elsewhere, self.name = home, elsewhere, unique("story")
        self.move_to(home)
        self.first_name, self.kind, self.has_snapshot = self.name, "flat", False
        # The operations that changed a setting.
        self.configured = []

    def move_to(self, server) -> None:
        self.server, self.root = server, Principal(server.access)

    def call(self, operation: str, **parameters):
        return getattr(self.root.s3, operation)(Bucket=self.name, **parameters)

    def set(self, operation: str, **parameters) -> None:
        self.call(operation, **parameters)
        self.configured.append(self.root.s3.meta.method_to_api_mapping[operation])

    def bixi(self, *argv):
        return self.server.command(*argv, check=True)

    def old_states(self, key: str) -> list:
        """The parameters of each request that reads what the key held before."""
        versions = self.call("list_object_versions", Prefix=key)["Versions"]
        found = [{"Key": key, "VersionId": version["VersionId"]} for version in versions if not version["IsLatest"]]
        return found + [{"Key": f".snap/before/{key}"}] * self.has_snapshot

    def states(self, key: str) -> list:
        return [{"Key": key}, *self.old_states(key)]

    def anonymous_status(self, state: dict) -> int:
        query = [("versionId", state["VersionId"])] if "VersionId" in state else []
        return self.root.raw.send("GET", f"/{self.name}/{state['Key']}", query, sign=False).status


class Feature:
    """What a feature does at each stage of the story."""

    def prepare(self, story: Story) -> None:
        """Before the bucket exists."""

    def configure(self, story: Story) -> None:
        """Before the first write."""

    def between_writes(self, story: Story) -> None:
        """Before the keys are overwritten."""

    def move(self, story: Story) -> None:
        """After the last write."""

    def check(self, story: Story) -> None:
        """At the end. By default: both keys have their new text, and each older state the old one."""
        for key in (OPEN, SECRET):
            texts = [story.call("get_object", **state)["Body"].read() for state in story.states(key)]
            assert texts == [NEW] + [OLD] * (len(texts) - 1)


class Policy(Feature):
    def configure(self, story):
        bucket, strangers = f"arn:aws:s3:::{story.name}", {"StringEquals": {"aws:PrincipalType": "Anonymous"}}
        public = statement("s3:GetObject*", f"{bucket}/*", Principal="*")
        story.set(
            "put_bucket_policy",
            Policy=policy(public, statement("s3:GetObject*", f"{bucket}/hr/*", "Deny", Principal="*", Condition=strangers)),
        )

    def check(self, story):
        for key, status in ((OPEN, 200), (SECRET, 403)):
            assert {story.anonymous_status(state) for state in story.states(key)} == {status}, key


class Versions(Feature):
    def configure(self, story):
        story.set("put_bucket_versioning", VersioningConfiguration={"Status": "Enabled"})

    def check(self, story):
        assert len(story.old_states(SECRET)) == 1


class Lock(Versions):
    def configure(self, story):
        super().configure(story)
        rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 2}}
        story.set("put_object_lock_configuration", ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})

    def check(self, story):
        (old,) = story.old_states(SECRET)
        tomorrow = datetime.datetime.now(datetime.UTC) + datetime.timedelta(days=1)
        assert story.call("get_object_retention", **old)["Retention"]["RetainUntilDate"] > tomorrow
        refused("AccessDenied", story.call, "delete_object", **old)


class Snapshots(Feature):
    def prepare(self, story):
        story.kind = "tree"

    def between_writes(self, story):
        story.bixi("fs", "snapshots", story.name, "--take", "before")
        story.has_snapshot = True

    def check(self, story):
        assert [entry["Key"] for entry in story.call("list_objects_v2")["Contents"]] == [SECRET, OPEN]


class Encryption(Feature):
    def configure(self, story):
        rules = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
        story.set("put_bucket_encryption", ServerSideEncryptionConfiguration=rules)

    def check(self, story):
        assert {story.call("head_object", **state)["ServerSideEncryption"] for state in story.states(SECRET)} == {"AES256"}


class Trash(Feature):
    def move(self, story):
        old, story.name = story.name, unique("restored")
        story.bixi("bucket", "delete", old, "--with-objects", "--yes")
        story.bixi("bucket", "restore", old, "--as", story.name)


class Clone(Feature):
    def move(self, story):
        source, story.name = story.name, unique("clone")
        story.bixi("bucket", "snapshot", f"{source}@whole")
        story.root.s3.delete_object(Bucket=source, Key=SECRET)
        story.bixi("bucket", "clone", f"{source}@whole", story.name)
        story.has_snapshot = False


class Migration(Feature):
    def move(self, story):
        source = story.server.access
        story.move_to(story.elsewhere)
        story.bixi(
            "migrate",
            source.endpoint,
            "--access-key",
            source.access_key,
            "--secret-key",
            source.secret_key,
            "--bucket",
            story.name,
        )
        # S3 shows a tree as a bucket of its present files.
        story.has_snapshot = False


class Recovery(Feature):
    def move(self, story):
        with Backup(story.server, story.server.folder / unique("backup")) as backup:
            lose_replicas(story.server)
        recovered(story.server, "--from", backup.directory)
        story.bixi("meta", "recover", "--finish")
        story.move_to(story.server)


class RemoteBackup(Feature):
    """The bucket is backed up to a bucket at home, and restored elsewhere."""

    def move(self, story):
        store = Store(story.home.access, story.home.folder)
        story.bixi("remote", "add", REMOTE, store.url, *store.with_secret)
        story.bixi("backup", "set", REMOTE, "--every", "off", "--only", story.name, *store.with_passphrase)
        story.bixi("backup", "run")
        story.bixi("backup", "stop", REMOTE)
        story.bixi("remote", "remove", REMOTE)
        story.move_to(story.elsewhere)
        story.bixi("remote", "add", REMOTE, store.url, "--read-only", *store.with_secret)
        story.bixi("backup", "restore", REMOTE, story.name, *store.with_passphrase)
        story.bixi("remote", "remove", REMOTE)
        story.has_snapshot = False


class SecondSite(Feature):
    """The bucket is written at east, and ends at west after a switchover."""

    def __init__(self, east, west):
        self.east, self.west = east, west

    def prepare(self, story):
        story.move_to(self.east.server)

    def move(self, story):
        self.west.catch_up(story.name)
        self.west.bixi("site", "switchover", story.name)
        story.server, story.root = self.west.server, story.root.at(self.west.server)


class Audit(Feature):
    def check(self, story):
        def actions(server, resource: str) -> list:
            Principal(server.access).s3.create_bucket(Bucket="flush")  # Its answer follows the earlier records.
            lines = [line for path in sorted((server.folder / "audit").glob("*.jsonl")) for line in path.read_text().splitlines()]
            return [record["action"] for record in map(json.loads, lines) if record.get("resource") == resource]

        changes = [action for action in actions(story.home, story.first_name) if action.startswith("s3:Put")]
        assert changes == [f"s3:{name}" for name in story.configured]
        for state in story.states(SECRET):
            story.anonymous_status(state)
            assert actions(story.server, f"{story.name}/{state['Key']}")[-1] == "s3:GetObject"
        story.bixi("audit", "verify")


FEATURES = {
    "snapshots": Snapshots(),
    "policy": Policy(),
    "versions": Versions(),
    "lock": Lock(),
    "encryption": Encryption(),
    "clone": Clone(),
    "trash": Trash(),
    "migration": Migration(),
    "recovery": Recovery(),
    "audit": Audit(),
}
# The pairs that do not go together, and a word of the refusal.
REFUSED = {
    ("snapshots", "versions"): "snapshots in place of versions",
    ("snapshots", "lock"): "snapshots in place of versions",
    ("snapshots", "encryption"): "Tree buckets have no server-side encryption",
    ("lock", "trash"): "object lock",
}
PAIRS = list(itertools.combinations(FEATURES, 2))


def largest_groups() -> list:
    """The sets of features without a refused pair to which none can be added."""
    groups = [group for size in range(3, len(FEATURES) + 1) for group in itertools.combinations(FEATURES, size)]
    groups = [group for group in groups if REFUSED.keys().isdisjoint(itertools.combinations(group, 2))]
    return [group for group in groups if not any(set(group) < set(other) for other in groups)]


def tell(story: Story, names: tuple, *more: Feature) -> None:
    features = [*more, *(FEATURES[name] for name in names)]

    def stage(name: str) -> None:
        for feature in features:
            getattr(feature, name)(story)

    def write(text: bytes) -> None:
        for key in (OPEN, SECRET):
            story.call("put_object", Key=key, Body=text)

    stage("prepare")
    story.bixi("bucket", "create", story.name, "--kind", story.kind)
    stage("configure")
    write(OLD)
    stage("between_writes")
    write(NEW)
    stage("move")
    Feature().check(story)
    stage("check")


@pytest.mark.parametrize("names", [pair for pair in PAIRS if pair not in REFUSED] + largest_groups(), ids="+".join)
def test_features_keep_their_promises_beside_each_other(home, elsewhere, names):
    tell(Story(home, elsewhere), names)


@pytest.fixture(scope="module")
def second_site(tmp_path_factory):
    with two_sites(tmp_path_factory.mktemp("sites")) as (east, west):
        west.follow(east)
        yield SecondSite(east, west)


@pytest.mark.parametrize("names", [("snapshots", "policy"), ("policy", "versions", "lock", "encryption")], ids="+".join)
def test_features_keep_their_promises_at_a_second_site(home, elsewhere, second_site, names):
    tell(Story(home, elsewhere), names, second_site)


@pytest.mark.parametrize("names", [("snapshots", "policy"), ("policy", "versions", "lock", "encryption", "audit")], ids="+".join)
def test_features_keep_their_promises_after_a_restore(home, elsewhere, names):
    tell(Story(home, elsewhere), names, RemoteBackup())


@pytest.mark.parametrize("names", REFUSED, ids="+".join)
def test_features_that_exclude_each_other_say_so(home, elsewhere, names):
    with pytest.raises((botocore.exceptions.ClientError, subprocess.CalledProcessError)) as refusal:
        tell(Story(home, elsewhere), names)
    assert REFUSED[names] in str(getattr(refusal.value, "stderr", refusal.value))
