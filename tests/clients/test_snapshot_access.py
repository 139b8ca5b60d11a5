"""Policies and the snapshots of a tree: `.snap/NAME/PATH` is an old version of `PATH`."""

import pytest

from buckets import refused
from identities import Principal, policy, serve, statement, unique

READS = ["s3:GetObject", "s3:GetObjectTagging", "s3:GetObjectAcl"]
OLD_READS = ["s3:GetObjectVersion", "s3:GetObjectVersionTagging", "s3:GetObjectVersionAcl"]
PAY = (".snap/mon/hr/pay", "hr/.snap/mon/pay")


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("server"))


class Tree:
    """Has `hr/pay` and `news`; its snapshot `mon` also has `gone`."""

    def __init__(self, server):
        self.root, self.name = Principal(server.access), unique("home")
        server.command("bucket", "create", self.name, "--kind", "tree", check=True)
        self.root.s3.delete_bucket_ownership_controls(Bucket=self.name)
        for key in ("hr/pay", "news"):
            self.root.s3.put_object(Bucket=self.name, Key=key, Body=b"x")
        self.root.s3.put_object(Bucket=self.name, Key="gone", Body=b"x", ACL="public-read")
        server.command("fs", "snapshots", self.name, "--take", "mon", check=True)
        self.root.s3.delete_object(Bucket=self.name, Key="gone")

    def rule(self, actions, path="/*", effect="Allow", **more) -> dict:
        return statement(actions, f"arn:aws:s3:::{self.name}{path}", effect, Principal="*", **more)

    def set_policy(self, *rules: dict) -> None:
        self.root.s3.put_bucket_policy(Bucket=self.name, Policy=policy(*rules))

    def reads(self, key: str) -> set:
        """The statuses of all anonymous reads of a key."""
        calls = [("GET", []), ("HEAD", []), ("GET", [("tagging", "")]), ("GET", [("acl", "")]), ("GET", [("versionId", "null")])]
        found = {self.root.raw.send(method, f"/{self.name}/{key}", query, sign=False).status for method, query in calls}
        attributes = self.root.raw.send(
            "GET", f"/{self.name}/{key}", [("attributes", "")], {"x-amz-object-attributes": "ETag"}, sign=False
        )
        return found | {attributes.status}

    def lists(self, prefix: str) -> set:
        kinds = ([], [("list-type", "2")], [("versions", "")])
        return {self.root.raw.send("GET", f"/{self.name}", [*kind, ("prefix", prefix)], sign=False).status for kind in kinds}


@pytest.fixture
def tree(server):
    return Tree(server)


def test_a_snapshot_needs_the_rights_for_old_versions(tree):
    tree.set_policy(tree.rule(READS), tree.rule("s3:ListBucket", ""))
    assert tree.root.raw.send("GET", f"/{tree.name}/news", sign=False).status == 200
    for key in (".snap/mon/news", ".snap/mon/gone", ".snap/mon/never", *PAY):
        assert tree.reads(key) == {403}, key
    assert tree.lists(".snap/") == tree.lists("hr/.snap/mon/") == {403}
    tree.set_policy(tree.rule(OLD_READS, "/hr/*"), tree.rule("s3:ListBucketVersions", ""))
    assert [tree.reads(key) for key in (*PAY, ".snap/mon/news", ".snap/mon/hr/never")] == [{200}, {200}, {403}, {404}]
    assert tree.lists(".snap/mon/") == {200}


@pytest.mark.parametrize("denied", [READS, OLD_READS])
def test_a_deny_on_a_path_holds_in_snapshots(tree, denied):
    tree.set_policy(tree.rule("s3:*"), tree.rule(denied, "/hr/*", "Deny"))
    assert [tree.reads(key) for key in (*PAY, ".snap/mon/news")] == [{403}, {403}, {200}]
    upload = tree.root.s3.create_multipart_upload(Bucket=tree.name, Key="copy")["UploadId"]
    for key in PAY:
        copy = {"Bucket": tree.name, "Key": "copy", "CopySource": f"{tree.name}/{key}"}
        refused("AccessDenied", tree.root.s3.copy_object, **copy)
        refused("AccessDenied", tree.root.s3.upload_part_copy, **copy, UploadId=upload, PartNumber=1)


def test_a_deny_on_the_snapshots_themselves_holds(tree):
    tree.set_policy(tree.rule("s3:*"), tree.rule(READS, "/*.snap/*", "Deny"))
    assert [tree.reads(key) for key in (*PAY, "hr/pay")] == [{403}, {403}, {200}]


def test_a_condition_on_the_prefix_sees_the_live_path(tree):
    below_hr = {"StringLike": {"s3:prefix": "hr/*"}}
    tree.set_policy(tree.rule("s3:List*", ""), tree.rule("s3:ListBucket", "", "Deny", Condition=below_hr))
    assert [tree.lists(prefix) for prefix in (".snap/mon/hr/", "hr/.snap/", ".snap/mon/n")] == [{403}, {403}, {200}]


def test_in_a_flat_bucket_snap_is_a_name_like_any_other(server):
    root, name = Principal(server.access), unique("flat")
    root.s3.create_bucket(Bucket=name)
    root.s3.put_object(Bucket=name, Key=PAY[0])
    root.s3.put_bucket_policy(Bucket=name, Policy=policy(statement("s3:GetObject", Principal="*")))
    assert root.raw.send("GET", f"/{name}/{PAY[0]}", sign=False).status == 200


def test_a_condition_on_the_source_of_a_copy_holds_however_that_is_spelt(tree):
    from_hr = {"StringLike": {"s3:x-amz-copy-source": f"{tree.name}/hr/*"}}
    tree.set_policy(tree.rule("s3:PutObject", effect="Deny", Condition=from_hr))
    for key, status in (("hr/pay", 403), ("%68r/pay", 403), (PAY[0], 403), (".snap/mon/news", 200)):
        for slash in ("", "/"):
            source = {"x-amz-copy-source": f"{slash}{tree.name}/{key}"}
            assert tree.root.raw.send("PUT", f"/{tree.name}/copy", headers=source).status == status, source
