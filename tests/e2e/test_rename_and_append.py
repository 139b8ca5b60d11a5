"""RenameObject and appends, as docs/use/rename-and-append.md describes them. What the tests leave must pass `bixi fsck`."""

import base64
import datetime
import fcntl
import hashlib
import json
import os
import stat
import urllib.parse
import zlib

import botocore.exceptions
import pytest

from buckets import Bucket, refused
from copying import running_clusters
from harness import Access, Cluster, noise, wait_for
from identities import new_account, policy, statement, unique
from mounts import Tree, delegated, in_both_modes, race, tree_of_old_store
from old_stores import follow, migrate
from raw import Raw
from remotes import REMOTE, Store, running_source
from sites import contents
from tenants import Caller

long = pytest.mark.long
in_both_kinds = pytest.mark.parametrize("kind", ["flat", "tree"])
PAST = datetime.datetime(2001, 1, 1, tzinfo=datetime.UTC)
FUTURE = datetime.datetime(2090, 1, 1, tzinfo=datetime.UTC)
# Too large to be stored inside the metadata.
LARGE = noise("large", 200_000)
CUSTOMER = {"SSECustomerAlgorithm": "AES256", "SSECustomerKey": "k" * 32}
ENCRYPTIONS = {"s3": {"ServerSideEncryption": "AES256"}, "kms": {"ServerSideEncryption": "aws:kms"}, "customer": CUSTOMER}
DEFAULT_ENCRYPTION = {"Rules": [{"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}]}
CONFLICT = "ConditionalRequestConflict"


class Edited(Bucket):
    """A bucket that exists already."""

    def __init__(self, owner: Caller, name: str):
        self.owner, self.s3, self.name = owner, owner.principal.s3, name

    def rename(self, source: str, key: str, **more) -> dict:
        return self.rename_object(Key=key, RenameSource=urllib.parse.quote(f"{self.name}/{source}"), **more)

    def append(self, key: str, offset: int, body: bytes = b"+", **more) -> dict:
        return self.put_object(Key=key, WriteOffsetBytes=offset, Body=body, **more)

    def grow(self, key: str, *pieces: bytes, offset: int = 0, **more) -> bytes:
        for piece in pieces:
            assert self.append(key, offset, piece, **more)["Size"] == offset + len(piece)
            offset += len(piece)
        return b"".join(pieces)

    def head(self, key: str, **more) -> dict:
        return self.head_object(Key=key, ChecksumMode="ENABLED", **more) | {"ResponseMetadata": None}

    def contents(self) -> dict:
        return contents(self.s3, self.name)

    def snapshot(self, name: str) -> None:
        self.owner.bixi("bucket", "snapshot", f"{self.name}@{name}")

    def clone(self, snapshot: str) -> "Edited":
        self.owner.bixi("bucket", "clone", f"{self.name}@{snapshot}", name := unique("clone"))
        return Edited(self.owner, name)

    def wait_until_older(self, key: str) -> None:
        """Until a new write has a later time than this object, in the whole seconds of HTTP."""
        later = self.head(key)["LastModified"] + datetime.timedelta(seconds=1.1)
        wait_for("the next second has begun", lambda: datetime.datetime.now(datetime.UTC) > later)


def new_bucket(owner: Caller, kind: str = "flat") -> Edited:
    owner.bixi("bucket", "create", name := unique(kind), "--kind", kind)
    return Edited(owner, name)


def outcome(call, *arguments, **named) -> str:
    try:
        call(*arguments, **named)
    except botocore.exceptions.ClientError as error:
        return error.response["Error"]["Code"]
    return "done"


def allow_acls(bucket: Edited) -> None:
    bucket.put_bucket_ownership_controls(OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    folder = tmp_path_factory.mktemp("server")
    with running_source(folder, "--notify", f"log={folder}/events", "--lifecycle-day-seconds", "1", "--threads", "2") as root:
        yield root
        root.assert_sound()


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    with running_clusters(tmp_path_factory.mktemp("server-copies")) as clusters:
        yield clusters
        for site in (clusters.east, clusters.west, clusters.far):
            site.assert_sound()


@pytest.fixture
def far(clusters):
    return clusters.far


@pytest.fixture
def tenant(root) -> Caller:
    return Caller(root.server, new_account(root.server))


@pytest.fixture
def kind() -> str:
    return "flat"


@pytest.fixture
def bucket(tenant, kind):
    """The only bucket of a new account. After the test, the account's usage must be the sum of what it lists."""
    yield new_bucket(tenant, kind)
    s3, usage = tenant.principal.s3, tenant.usage()
    listings = [s3.list_object_versions(Bucket=row["Name"]) for row in s3.list_buckets()["Buckets"]]
    assert usage["bytes"] + usage["tree_bytes"] == sum(row["Size"] for page in listings for row in page.get("Versions", []))


@pytest.fixture
def tree(root, request):
    with Tree(root.server, getattr(request, "param", ())) as tree:
        yield tree
        tree.fsck()


# --- rename -----------------------------------------------------------------------------------


def test_a_rename_takes_the_old_key_away_and_replaces_the_object_of_the_new_one(root):
    for bucket in (new_bucket(root), new_bucket(root, "tree")):
        bucket.put("incoming/a.log", LARGE)
        bucket.put("done/a.log", b"replaced")
        refused("PreconditionFailed", bucket.rename, "incoming/a.log", "done/a.log", DestinationIfNoneMatch="*")
        bucket.rename("incoming/a.log", "done/a.log")
        assert bucket.contents() == {"done/a.log": LARGE}
        refused("NoSuchKey", bucket.rename, "incoming/a.log", "done/a.log")


@long
@in_both_kinds
def test_a_renamed_object_keeps_all_that_describes_it(bucket):
    def described(key: str) -> list:
        tags, grants = bucket.get_object_tagging(Key=key)["TagSet"], bucket.get_object_acl(Key=key)["Grants"]
        return [bucket.head(key), bucket.head(key, PartNumber=1), tags, grants, hashlib.md5(bucket.read(key)).digest()]

    allow_acls(bucket)
    labels = {"Metadata": {"a": "b"}, "Tagging": "c=d", "ACL": "public-read", "ContentType": "a/b", "StorageClass": "STANDARD_IA"}
    bucket.put("empty", b"", WebsiteRedirectLocation="/there")
    bucket.put("large", LARGE, ChecksumAlgorithm="SHA256", **labels)
    bucket.upload("parts", bytes(5 << 20), b"end", **labels)
    bucket.grow("appended", b"one", LARGE)
    bucket.wait_until_older("appended")
    for key in bucket.names():
        before = described(key)
        bucket.rename(key, f"new/{key}")
        assert described(f"new/{key}") == before, key


@long
@in_both_kinds
def test_the_source_is_percent_encoded_and_may_name_its_bucket(bucket):
    for key in ("plain", "a b+c", "50%25", "照片/猫", "what?versionId=1", "a#b&c=d"):
        for beginning in ("", "/", f"{bucket.name}/", f"/{bucket.name}/"):
            bucket.put(key, beginning.encode())
            bucket.rename_object(Key=f"{key}.new", RenameSource=beginning + urllib.parse.quote(key))
            assert bucket.contents() == {f"{key}.new": beginning.encode()}
        bucket.delete_object(Key=f"{key}.new")
    bucket.put("key", b"outer")
    bucket.put(f"{bucket.name}/key", b"inner")
    bucket.rename(f"{bucket.name}/key", "new")
    assert bucket.contents() == {"key": b"outer", "new": b"inner"}


@long
@in_both_kinds
def test_a_malformed_rename_or_append_changes_nothing(bucket, tenant):
    other = new_bucket(tenant)
    for holder, key in ((bucket, "a"), (bucket, "b"), (other, "a")):
        holder.put(key, key.encode())
    renaming, source, offset = [("renameObject", "")], "x-amz-rename-source", "x-amz-write-offset-bytes"
    additions = [
        {"if-unmodified-since": "yesterday"},
        {f"{source}-if-modified-since": "soon"},
        {f"{source}-if-size": "1"},
        {"x-amz-client-token": "t" * 65},
        {"x-amz-client-token": "two words"},
        {"if-none-match": '"other"'},
        {"x-amz-meta-a": "b"},
        {"x-amz-copy-source": f"{bucket.name}/a"},
        {offset: "1"},
    ]
    requests = [
        *[(renaming, {source: text}, b"") for text in ("", "/", "b", "%ff", "a?versionId=null", "k" * 1025, f"{other.name}/a")],
        *[(renaming, {source: "a"} | more, b"") for more in additions],
        (renaming, {}, b""),
        (renaming, {source: "a"}, b"body"),
        ([*renaming, ("versionId", "1" * 32)], {source: "a"}, b""),
        ([], {source: "a"}, b""),
        *[([], {offset: text}, b"+") for text in ("", "-1", "one", "1.0", "0x1", "1,1", str(2**64 - 1), str(2**64 + 1))],
        ([], {offset: "1", "x-amz-copy-source": f"{bucket.name}/a"}, b""),
    ]
    for request in requests:
        answer = tenant.principal.raw.send("PUT", f"/{bucket.name}/b", *request)
        assert answer.status in (400, 404, 501), (request, answer)
    refused("KeyTooLongError", bucket.rename, "a", "k" * 1025)
    assert (bucket.contents(), other.contents()) == ({"a": b"a", "b": b"b"}, {"a": b"a"})


@long
def test_an_empty_offset_overwrites_nothing_in_the_dialect_of_minio(tmp_path):
    with running_source(tmp_path, "--s3-compatibility", "minio") as root:
        bucket = new_bucket(root)
        bucket.grow("log", b"one", b"two")
        root.principal.raw.send("PUT", f"/{bucket.name}/log", headers={"x-amz-write-offset-bytes": ""}, body=b"+")
        bucket.rename("log", "new")
        assert bucket.contents() == {"new": b"onetwo"}


@long
@in_both_kinds
@pytest.mark.parametrize("side", ["Source", "Destination"])
def test_a_rename_happens_only_if_its_conditions_hold(bucket, side):
    for condition in ("IfMatch", "IfNoneMatch", "IfModifiedSince", "IfUnmodifiedSince"):
        etags = {key: bucket.put_object(Key=key, Body=key.encode())["ETag"] for key in ("Source", "Destination")}
        own, (other,), time = etags.pop(side), etags.values(), bucket.head(side)["LastModified"]
        *failing, holding = {
            "IfMatch": (other, own),
            "IfNoneMatch": ("*", own, other) if side == "Source" else ("*", None),
            "IfModifiedSince": (time, PAST),
            "IfUnmodifiedSince": (PAST, time),
        }[condition]
        for value in failing:
            refused("PreconditionFailed", bucket.rename, "Source", "Destination", **{side + condition: value})
        assert bucket.contents() == {"Source": b"Source", "Destination": b"Destination"}
        bucket.rename("Source", "Destination", **({side + condition: holding} if holding else {}))
        assert bucket.contents() == {"Destination": b"Source"}


@long
@pytest.mark.parametrize("side", ["Source", "Destination"])
def test_a_condition_of_a_rename_that_holds_does_not_excuse_one_that_fails(bucket, side):
    etags = {key: bucket.put_object(Key=key, Body=key.encode())["ETag"] for key in ("Source", "Destination")}
    time = bucket.head(side)["LastModified"]
    pairs = [{"IfMatch": etags[side], "IfUnmodifiedSince": PAST}, {"IfNoneMatch": '"other"', "IfModifiedSince": time}]
    for pair in pairs if side == "Source" else pairs[:1]:
        refused("PreconditionFailed", bucket.rename, "Source", "Destination", **{side + name: pair[name] for name in pair})


@long
@in_both_kinds
def test_a_missing_key_matches_nothing_and_was_never_modified(bucket):
    etag = bucket.put_object(Key="a", Body=b"x")["ETag"]
    refused("NoSuchKey", bucket.rename, "a", "deep/b", DestinationIfMatch=etag)
    refused("NoSuchKey", bucket.rename, "missing", "deep/b", SourceIfMatch=etag)
    refused("PreconditionFailed", bucket.rename, "a", "deep/b", DestinationIfModifiedSince=PAST)
    bucket.rename("a", "b", DestinationIfUnmodifiedSince=PAST)
    bucket.rename("b", "c", DestinationIfNoneMatch="*")
    assert bucket.names() == ["c"]


@long
@pytest.mark.parametrize(("kind", "versioning"), [("flat", ""), ("flat", "Enabled"), ("tree", "")])
def test_a_rename_that_is_repeated_with_its_token_does_nothing(bucket, versioning):
    if versioning:
        bucket.set_versioning(versioning)
    request = {"ClientToken": "t" * 64, "DestinationIfNoneMatch": "*"}
    bucket.put("a", b"first")
    bucket.rename("a", "b", **request)
    bucket.rename("a", "b", **request)
    bucket.put("a", b"second")
    bucket.put_object_tagging(Key="b", Tagging={"TagSet": [{"Key": "c", "Value": "d"}]})
    added = b"" if versioning else bucket.grow("b", b"+", offset=5)
    versions = bucket.versions()
    bucket.rename("a", "b", **request)
    refused("IdempotencyParameterMismatch", bucket.rename, "other", "b", **request)
    refused("IdempotencyParameterMismatch", bucket.rename, "a", "b", ClientToken=request["ClientToken"])
    assert (bucket.contents(), bucket.versions()) == ({"a": b"second", "b": b"first" + added}, versions)

    bucket.copy_object(Key="copy", CopySource=f"{bucket.name}/b")
    bucket.put("b", b"another object")
    for key in ("copy", "b"):
        refused("PreconditionFailed", bucket.rename, "a", key, **request)


@long
@in_both_kinds
def test_of_racing_renames_one_wins_and_no_object_is_lost(bucket):
    keys = [f"to/{number}" for number in range(6)]
    for _ in range(8):
        bucket.put("one", b"one")
        found = race(keys, lambda _, key: outcome(bucket.rename, "one", key))
        assert sorted(found) == ["NoSuchKey"] * 5 + ["done"]
        assert bucket.contents() == {keys[found.index("done")]: b"one"}

        race(keys, lambda _, key: bucket.put(key, key.encode()))
        found = race(keys, lambda _, key: outcome(bucket.rename, key, "one", DestinationIfNoneMatch="*"))
        assert sorted(found) == ["PreconditionFailed"] * 5 + ["done"]
        assert bucket.contents() == {"one" if key == keys[found.index("done")] else key: key.encode() for key in keys}

        assert set(race([unique("token")] * 6, lambda _, token: outcome(bucket.rename, "one", "to/0", ClientToken=token))) == {"done"}
        race(keys, lambda _, key: bucket.delete_object(Key=key))


@long
@in_both_kinds
def test_a_listing_shows_exactly_one_key_of_an_object_that_is_being_renamed(bucket):
    def rename_often():
        for _ in range(40):
            bucket.rename("a/key", "z/key")
            bucket.rename("z/key", "a/key")

    bucket.put("a/key")
    _, counts = race([rename_often, lambda: {len(bucket.names()) for _ in range(200)}], lambda _, work: work())
    assert counts == {1}


@long
@in_both_kinds
@pytest.mark.parametrize(
    ("labels", "more"),
    [({}, ""), ({"Tagging": "a=b"}, "GetObjectTagging:old PutObjectTagging:new"), ({"ACL": "public-read"}, "PutObjectAcl:new")],
)
def test_a_rename_needs_each_of_its_rights_and_no_other(bucket, tenant, labels, more):
    allow_acls(bucket)
    bucket.put("old", **labels)
    needs = [need.split(":") for need in f"GetObject:old DeleteObject:old PutObject:new {more}".split()]
    rights = [statement(f"s3:{action}", f"arn:aws:s3:::{bucket.name}/{key}") for action, key in needs]
    for lacking in rights:
        user = tenant.new_user(statement("s3:*"), lacking | {"Effect": "Deny"})
        refused("AccessDenied", Edited(user, bucket.name).rename, "old", "new")
    entitled = Edited(tenant.new_user(*rights), bucket.name)
    for _ in range(2):
        entitled.rename("old", "new", ClientToken="once")
    assert bucket.names() == ["new"]
    refused("AccessDenied", entitled.rename, "old", "new")


@long
def test_a_rename_obeys_policies_about_tags_and_overwrites(bucket, tenant):
    bucket.put("secret", Tagging="class=secret")
    bucket.put("plain")
    denials = [
        statement("s3:GetObject", effect="Deny", Condition={"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}),
        statement("s3:PutObject", effect="Deny", Condition={"StringEquals": {"s3:RequestObjectTag/class": "secret"}}),
    ]
    for denial in denials:
        refused("AccessDenied", Edited(tenant.new_user(statement("s3:*"), denial), bucket.name).rename, "secret", "new")
    only_new_keys = statement("s3:PutObject", effect="Deny", Condition={"Null": {"s3:if-none-match": "true"}})
    creator = Edited(tenant.new_user(statement("s3:*"), only_new_keys), bucket.name)
    refused("AccessDenied", creator.append, "secret", 1)
    refused("AccessDenied", creator.s3.put_object, Bucket=bucket.name, Key="secret", Body=b"x", IfNoneMatch='"another"')
    refused("AccessDenied", creator.rename, "plain", "secret")
    creator.rename("plain", "new", DestinationIfNoneMatch="*")


# --- append -----------------------------------------------------------------------------------


def test_an_append_is_added_only_at_the_end_of_its_object(root):
    for bucket in (new_bucket(root), new_bucket(root, "tree")):
        refused("NoSuchKey", bucket.append, "logs/a", 1)
        whole = bucket.grow("logs/a", b"first", LARGE, b"last")
        for offset in (0, len(whole) - 4, len(whole) + 1):
            refused("InvalidWriteOffset", bucket.append, "logs/a", offset, b"last")
        assert bucket.contents() == {"logs/a": whole}


@long
@pytest.mark.parametrize(("kind", "method"), [("tree", ""), ("flat", ""), *[("flat", name) for name in ENCRYPTIONS]])
def test_appended_and_renamed_objects_keep_their_encryption_and_are_read_at_every_border(bucket, method):
    asked, secret = ENCRYPTIONS.get(method, {}), CUSTOMER if method == "customer" else {}
    bucket.put("empty", b"", **asked)
    bucket.append("created", 0, b"x", **asked)
    upload = {"Key": "parts", "UploadId": bucket.create_multipart_upload(Key="parts", **asked)["UploadId"], **secret}
    etag = bucket.upload_part(**upload, PartNumber=10_000, Body=LARGE)["ETag"]
    bucket.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 10_000, "ETag": etag}]})
    for key, whole in {"empty": b"", "created": b"x", "parts": LARGE}.items():
        for size in (1, 8192, 8193, 65_536, 7, 300_001):
            border = len(whole)
            whole += bucket.grow(key, noise(f"{key}{size}", size), offset=border, **(asked if size % 2 else secret))
            (rename_with_key if secret else Edited.rename)(bucket, key, f"{key}+")
            key += "+"
            start = max(border - 3, 0)
            assert bucket.read(key, Range=f"bytes={start}-{border + 2}", **secret) == whole[start : border + 3]
        assert bucket.read(key, **secret) == bucket.read(key, PartNumber=1, **secret) == whole
        assert asked.items() <= (bucket.head(key, **secret) | {"SSECustomerKey": secret.get("SSECustomerKey")}).items()
        of_source = {f"CopySource{name}": value for name, value in secret.items()}
        bucket.copy_object(Key="copy", CopySource={"Bucket": bucket.name, "Key": key}, **of_source, **asked)
        bucket.append("copy", len(whole), b"copy", **secret)
        bucket.append(key, len(whole), b"own", **secret)
        assert (bucket.read("copy", **secret), bucket.read(key, **secret)) == (whole + b"copy", whole + b"own")


def rename_with_key(bucket: Edited, source: str, key: str, secret: bytes = b"k" * 32, status: int = 200) -> None:
    """boto3 has no parameters for SSE-C in a rename."""
    values = {"algorithm": b"AES256", "key": base64.b64encode(secret), "key-md5": base64.b64encode(hashlib.md5(secret).digest())}
    headers = {f"x-amz-server-side-encryption-customer-{name}": value.decode() for name, value in values.items()}
    headers["x-amz-rename-source"] = urllib.parse.quote(source)
    answer = bucket.owner.principal.raw.send("PUT", f"/{bucket.name}/{key}", [("renameObject", "")], headers)
    assert answer.status == status, answer


@long
def test_another_encryption_or_a_wrong_key_is_refused(bucket):
    for stored, parameters in {"plain": {}, **ENCRYPTIONS}.items():
        bucket.put(stored, **parameters)
        for asked in ENCRYPTIONS.keys() - {stored}:
            refused("EncryptionTypeMismatch", bucket.append, stored, 1, **ENCRYPTIONS[asked])
    refused("InvalidRequest", bucket.rename, "customer", "new")
    refused("InvalidRequest", bucket.append, "customer", 1)
    wrong = CUSTOMER | {"SSECustomerKey": "w" * 32}
    with pytest.raises(botocore.exceptions.ClientError) as of_read:
        bucket.read("customer", **wrong)
    refused(of_read.value.response["Error"]["Code"], bucket.append, "customer", 1, **wrong)
    rename_with_key(bucket, "customer", "new", b"w" * 32, of_read.value.response["ResponseMetadata"]["HTTPStatusCode"])
    assert bucket.read("customer", **CUSTOMER) == b"x"

    bucket.put_bucket_encryption(ServerSideEncryptionConfiguration=DEFAULT_ENCRYPTION)
    refused("EncryptionTypeMismatch", bucket.append, "plain", 1)
    bucket.rename("plain", "renamed")
    bucket.append("kms", 1)
    bucket.grow("created", b"a", b"b")
    assert [bucket.head(key).get("ServerSideEncryption") for key in ("renamed", "kms", "created")] == [None, "aws:kms", "AES256"]


@long
def test_the_appended_bytes_of_an_encrypted_object_are_on_no_disk(tmp_path):
    with running_source(tmp_path) as root:
        bucket, added = new_bucket(root), {}
        for key in ("plain", "s3"):
            bucket.put(key, **ENCRYPTIONS.get(key, {}))
            added[key] = bucket.grow(key, noise(key, 100), noise(f"large {key}", 100_000), offset=1)
        root.server.kill()
        found = set()
        for stored in (path.read_bytes() for path in root.server.dirs[0].rglob("*") if path.is_file()):
            found |= {(key, start) for key in added for start in (0, 100) if added[key][start : start + 32] in stored}
        assert found == {("plain", 0), ("plain", 100)}
        root.server.start()
        assert bucket.contents() == {key: b"x" + end for key, end in added.items()}


@long
@in_both_kinds
def test_of_racing_appends_one_wins_at_each_offset(bucket):
    whole = b""
    for turn in range(20):
        bodies = [noise(f"{turn} {writer}", 20_000 if turn % 3 else 10) for writer in range(6)]
        found = race([(len(whole), body) for body in bodies], lambda _, sent: outcome(bucket.append, "log", *sent))
        assert sorted(found) == ["InvalidWriteOffset"] * 5 + ["done"]
        whole += bodies[found.index("done")]
    assert bucket.read("log") == whole


@long
@in_both_kinds
def test_an_append_that_races_with_a_rename_is_kept_or_refused(bucket):
    calls = [(bucket.append, "log", 3, b"new"), (bucket.rename, "log", "rotated")]
    for _ in range(30):
        bucket.put("log", b"old")
        appended, renamed = race(calls, lambda _, call: outcome(*call))
        assert renamed == "done" and appended in ("done", "NoSuchKey")
        assert bucket.contents() == {"rotated": b"oldnew" if appended == "done" else b"old"}


@long
@in_both_kinds
def test_an_append_whose_object_is_replaced_while_it_runs_is_a_conflict(bucket, tenant):
    def body():
        # More than the sockets hold, so the server has begun to store it.
        yield bytes(24 << 20)
        bucket.put("log", b"new")
        yield b"+"

    bucket.put("log", b"old")
    headers = {"x-amz-write-offset-bytes": "3", "content-length": str((24 << 20) + 1)}
    answer = tenant.principal.raw.send("PUT", f"/{bucket.name}/log", (), headers, body(), payload_hash="UNSIGNED-PAYLOAD")
    assert (answer.status, answer.code, bucket.read("log")) == (409, CONFLICT, b"new")


@long
@in_both_kinds
def test_an_append_needs_the_right_and_meets_the_conditions_of_a_put(bucket, tenant):
    etag = bucket.append("log", 0, b"x", IfNoneMatch="*")["ETag"]
    refused("PreconditionFailed", bucket.append, "log", 1, IfNoneMatch="*")
    refused("PreconditionFailed", bucket.append, "log", 1, IfMatch='"other"')
    refused("NoSuchKey", bucket.append, "missing", 0, IfMatch=etag)
    refused("BadDigest", bucket.append, "log", 1, LARGE, ChecksumCRC32="AAAAAA==")
    refused("BadDigest", bucket.append, "log", 1, ContentMD5=base64.b64encode(bytes(16)).decode())
    refused("InvalidRequest", bucket.append, "log", 1, b"")
    denied = tenant.new_user(statement("s3:*"), statement("s3:PutObject", effect="Deny"))
    for offset in (1, 5):
        refused("AccessDenied", Edited(denied, bucket.name).append, "log", offset)
    etag = bucket.append("log", 1, IfMatch=etag)["ETag"]
    bucket.append("log", 2, IfMatch=etag)
    Edited(tenant.new_user(statement("s3:PutObject")), bucket.name).append("log", 3)
    assert bucket.contents() == {"log": b"x+++"}


@long
@in_both_kinds
def test_an_append_keeps_the_headers_and_gives_a_new_time_and_etag(bucket):
    allow_acls(bucket)
    headers = {"ContentType": "text/plain", "CacheControl": "no-cache", "Metadata": {"a": "b"}}
    bucket.append("log", 0, b"x", Tagging="c=d", ACL="public-read", **headers)
    before, grants = bucket.head("log"), bucket.get_object_acl(Key="log")["Grants"]
    changes = {"Metadata": {"a": "c"}, "Tagging": "c=e", "ACL": "private", "GrantRead": "id=root", "StorageClass": "STANDARD_IA"}
    for name, value in changes.items():
        refused("InvalidRequest", bucket.append, "log", 1, **{name: value})
    bucket.wait_until_older("log")
    etag = bucket.append("log", 1, ContentType="other/type", StorageClass="STANDARD")["ETag"]
    after = bucket.head("log")
    assert {name: after[name] for name in headers} == headers and after["LastModified"] > before["LastModified"]
    assert bucket.list_objects_v2()["Contents"][0]["ETag"] == after["ETag"] == etag != before["ETag"] and "-" in etag
    assert bucket.get_object_tagging(Key="log")["TagSet"] == [{"Key": "c", "Value": "d"}]
    assert bucket.get_object_acl(Key="log")["Grants"] == grants


@long
def test_an_object_keeps_its_crc_while_each_append_sends_the_same_kind(bucket):
    def checksums(key: str) -> dict:
        return {name: value for name, value in bucket.head(key).items() if name.startswith("Checksum")}

    for key, parameters in {"plain": {}, "encrypted": ENCRYPTIONS["s3"]}.items():
        whole = bucket.grow(key, b"a", LARGE, b"bc", ChecksumAlgorithm="CRC32", **parameters)
        crc = base64.b64encode(zlib.crc32(whole).to_bytes(4)).decode()
        assert checksums(key) == {"ChecksumCRC32": crc, "ChecksumType": "FULL_OBJECT"}
        bucket.append(key, len(whole), ChecksumAlgorithm="SHA256")
        bucket.append(key, len(whole) + 1, ChecksumAlgorithm="CRC32")
        assert checksums(key) == {}
    bucket.grow("digest", b"a", b"b", ChecksumAlgorithm="SHA256")
    assert checksums("digest") == {}


@long
def test_a_copy_onto_itself_joins_a_few_parts(bucket):
    whole = bucket.grow("log", b"a", LARGE, b"b")
    bucket.copy_object(Key="log", CopySource=f"{bucket.name}/log", MetadataDirective="REPLACE")
    assert bucket.head("log")["ETag"] == f'"{hashlib.md5(whole).hexdigest()}"'


def append_often(access: Access, path: str, count: int, len_bytes: int) -> bytes:
    """Without boto3, which takes longer than the server."""
    whole = noise(path, count * len_bytes)
    for offset in range(0, len(whole), len_bytes):
        headers = {"x-amz-write-offset-bytes": str(offset)}
        answer = Raw(access).send("PUT", path, (), headers, whole[offset : offset + len_bytes])
        assert answer.status == 200, (offset, answer)
    return whole


@long
def test_an_object_of_many_small_appends_stays_readable(far, tmp_path):
    """Each is small enough to be stored inside the metadata, and together they are more than a message between processes holds."""
    cluster = Cluster(tmp_path / "cluster", meta=1, chunk=1, redundancy="copies:1", environment={"BIXI_LIFECYCLE_DAY_SECONDS": "1"})
    try:
        bucket = Bucket(cluster.start().client(attempts=1))
        whole = append_often(cluster.access, f"/{bucket.name}/log", 2300, 8000)
        assert hashlib.md5(bucket.read("log")).digest() == hashlib.md5(whole).digest()
        store = Store(far.server.access, tmp_path)
        for argv in (
            ("remote", "add", REMOTE, store.url, *store.with_secret),
            ("backup", "set", REMOTE, "--every", "off", *store.with_passphrase),
            ("backup", "run"),
            ("backup", "restore", REMOTE, bucket.name, "--as", "restored", *store.with_passphrase),
        ):
            done = cluster.command(*argv)
            assert done.returncode == 0, done.stderr
        assert hashlib.md5(contents(bucket.s3, "restored")["log"]).digest() == hashlib.md5(whole).digest()
        bucket.set_rules({"Transitions": [{"Days": 0, "StorageClass": "GLACIER_IR"}]})
        wait_for("it has changed its class", lambda: bucket.head_object(Key="log").get("StorageClass"), pause=0.5)
        assert hashlib.md5(bucket.read("log")).digest() == hashlib.md5(whole).digest()
    finally:
        cluster.stop()


@long
def test_an_object_of_ten_thousand_parts_takes_no_more_until_it_is_copied(bucket):
    whole = append_often(bucket.owner.principal.access, f"/{bucket.name}/log", 10_000, 10)
    refused("TooManyParts", bucket.append, "log", len(whole))
    bucket.rename("log", "new")
    bucket.copy_object(Key="new", CopySource=f"{bucket.name}/new", MetadataDirective="REPLACE")
    bucket.append("new", len(whole))
    assert bucket.read("new") == whole + b"+"


@long
@in_both_kinds
def test_the_command_line_downloads_an_appended_object(root, kind, tmp_path):
    bucket = new_bucket(root, kind)
    bucket.upload("log", bytes(5 << 20), bytes(5 << 20))
    whole = bytes(10 << 20) + bucket.grow("log", LARGE, b"end", offset=10 << 20)
    root.bixi("object", "cp", f"s3://{bucket.name}/log", tmp_path / "log")
    assert (tmp_path / "log").read_bytes() == whole


# --- beside other features --------------------------------------------------------------------


@long
@pytest.mark.parametrize("status", ["Enabled", "Suspended"])
def test_with_versioning_a_rename_is_a_new_version_and_a_marker_and_appends_are_refused(bucket, status):
    bucket.set_versioning("Enabled")
    kept = {(key, bucket.put(key, body)): body for key, body in (("old", b"first"), ("new", b"hidden"), ("old", LARGE))}
    bucket.set_versioning(status)
    refused("InvalidBucketState", bucket.append, "old", len(LARGE))
    refused("InvalidBucketState", bucket.append, "missing", 0)
    before = bucket.head("old")
    bucket.wait_until_older("old")
    bucket.rename("old", "new")
    after = bucket.head("new")
    assert after["ETag"] == before["ETag"] and after["LastModified"] > before["LastModified"]
    assert (after["VersionId"] == "null") == (status == "Suspended")
    assert [(row["Key"], row["IsLatest"]) for row in bucket.list_object_versions()["DeleteMarkers"]] == [("old", True)]
    refused("NoSuchKey", bucket.rename, "old", "other")
    for (key, version), body in kept.items():
        assert bucket.read(key, VersionId=version) == body
        bucket.delete_object(Key=key, VersionId=version)
    bucket.rename("new", "old", DestinationIfNoneMatch="*")
    assert bucket.contents() == {"old": LARGE}


@long
def test_an_object_of_over_1024_parts_reaches_every_copy_but_is_not_renamed_with_versioning(clusters):
    bucket = new_bucket(clusters.east)
    whole = append_often(clusters.east.server.access, f"/{bucket.name}/log", 1024, 10)
    bucket.snapshot("most")
    clone = bucket.clone("most")
    bucket.append("log", len(whole))
    for versioned in (bucket, clone):
        versioned.set_versioning("Enabled")
    clone.rename("log", "new")
    assert clone.contents() == {"new": whole}
    refused("InvalidBucketState", bucket.rename, "log", "new")
    clusters.back_up(bucket.name)
    clusters.west.catch_up(bucket.name)
    for copy in (Edited(clusters.west, bucket.name), Edited(clusters.east, clusters.east.restored(bucket.name))):
        assert copy.contents() == {"log": whole + b"+"}


@long
def test_a_locked_object_is_not_renamed_and_a_new_version_gets_the_default_retention(root):
    bucket = Edited(root, Bucket(root.s3, ObjectLockEnabledForBucket=True).name)
    bucket.put("held", ObjectLockLegalHoldStatus="ON")
    for mode in ("GOVERNANCE", "COMPLIANCE"):
        locked = bucket.put(mode, b"k", ObjectLockMode=mode, ObjectLockRetainUntilDate=FUTURE)
    for key in bucket.names():
        refused("AccessDenied", bucket.rename, key, "new")
        refused("InvalidBucketState", bucket.append, key, 1)
    assert len(bucket.versions()) == 3
    rule = {"DefaultRetention": {"Mode": "GOVERNANCE", "Years": 1}}
    bucket.put_object_lock_configuration(ObjectLockConfiguration={"ObjectLockEnabled": "Enabled", "Rule": rule})
    bucket.put_object_legal_hold(Key="held", LegalHold={"Status": "OFF"})
    bucket.rename("held", "COMPLIANCE")
    assert bucket.head("COMPLIANCE")["ObjectLockMode"] == "GOVERNANCE"
    assert bucket.read("COMPLIANCE", VersionId=locked) == b"k"


@long
def test_a_rename_is_replicated_as_a_copy_and_a_delete_marker(root, far):
    bucket, store = new_bucket(root), Store(far.server.access, far.server.folder, create={"ObjectLockEnabledForBucket": True})
    whole = bucket.grow("appended", b"a", LARGE, b"b")
    bucket.set_versioning("Enabled")
    root.bixi("remote", "add", "replicas", store.url, *store.with_secret)
    rule = {"Status": "Enabled", "Priority": 1, "Filter": {}, "DeleteMarkerReplication": {"Status": "Enabled"}}
    rule["Destination"] = {"Bucket": "arn:aws:s3:::replicas"}
    bucket.put_bucket_replication(ReplicationConfiguration={"Role": "", "Rules": [rule]})
    for source, key in (("appended", "first"), ("first", "second")):
        bucket.rename(source, key)
        wait_for("only the new key is there", lambda old=source, new=key: store.sizes(new) and not store.sizes(old), pause=0.2)
    assert contents(store.s3, store.bucket)[f"{store.prefix}/second"] == whole
    wait_for("it counts as sent", lambda: bucket.head("second")["ReplicationStatus"] == "COMPLETED")
    refused("InvalidBucketState", bucket.append, "second", len(whole))


@long
@pytest.mark.parametrize(("kind", "removal"), [("flat", "Delete"), ("tree", "Delete"), ("flat", "DeleteMarkerCreated")])
def test_an_append_is_announced_as_a_put_and_a_rename_as_a_copy_and_a_removal(root, bucket, removal):
    def events() -> list:
        path = root.server.folder / "events"
        lines = path.read_text().split("\n")[:-1] if path.exists() else []
        records = [record for line in lines for record in json.loads(line).get("Records", [])]
        return [record["s3"]["object"] | record for record in records if record["s3"]["bucket"]["name"] == bucket.name]

    root.bixi("event-target", "grant", "log", "*")
    queue = {"QueueArn": "arn:aws:sqs:::log", "Events": ["s3:ObjectCreated:*", "s3:ObjectRemoved:*"]}
    bucket.put_bucket_notification_configuration(NotificationConfiguration={"QueueConfigurations": [queue]})
    bucket.grow("old", b"one", b"two")
    refused("InvalidWriteOffset", bucket.append, "old", 3)
    if removal != "Delete":
        bucket.set_versioning("Enabled")
    for _ in range(2):
        bucket.rename("old", "new", ClientToken="once")
    bucket.put("end")
    wait_for("the last event has arrived", lambda: "end" in [event["key"] for event in events()])
    assert [(event["eventName"], event["key"], event.get("size")) for event in events()[:-1]] == [
        ("ObjectCreated:Put", "old", 3),
        ("ObjectCreated:Put", "old", 6),
        ("ObjectCreated:Copy", "new", 6),
        (f"ObjectRemoved:{removal}", "old", None),
    ]
    assert {f'"{event["eTag"]}"' for event in events()[1:3]} == {bucket.head("new")["ETag"]}
    if removal != "Delete":
        assert {(event["key"], event["versionId"]) for event in events()[2:]} < set(bucket.versions())


@long
@in_both_kinds
@pytest.mark.parametrize("limited", ["account", "bucket"])
def test_appended_bytes_count_for_a_quota_and_a_rename_needs_no_room(root, bucket, tenant, kind, limited):
    if (kind, limited) == ("tree", "bucket"):
        root.bixi("fs", "quota", bucket.name, "--bytes", 1000)
    else:
        root.bixi("quota", "set", f"--{limited}", tenant.name if limited == "account" else bucket.name, "--bytes", 1000, "--objects", 1)
    bucket.put("log", bytes(600))
    refused("QuotaExceeded", bucket.append, "log", 600, bytes(401))
    bucket.append("log", 600, bytes(400))
    bucket.rename("log", "deep/new")
    assert bucket.contents() == {"deep/new": bytes(1000)} and tenant.usage()["quota_used_bytes"] == 1000


@long
@pytest.mark.parametrize("keeper", ["version", "snapshot"])
def test_a_rename_needs_room_if_something_keeps_the_old_key(root, bucket, tenant, keeper):
    bucket.put("old", bytes(600))
    bucket.snapshot("before") if keeper == "snapshot" else bucket.set_versioning("Enabled")
    root.bixi("quota", "set", "--account", tenant.name, "--bytes", 1199)
    refused("QuotaExceeded", bucket.rename, "old", "new")
    root.bixi("quota", "set", "--account", tenant.name, "--bytes", 1200)
    bucket.rename("old", "new")
    assert tenant.usage()["quota_used_bytes"] == 1200


@long
@pytest.mark.parametrize("kind", ["tree"])
def test_a_rename_into_a_directory_obeys_its_quota(root, bucket):
    bucket.put("small/", b"")
    bucket.put("fits", bytes(100))
    bucket.put("more")
    root.bixi("fs", "quota", f"{bucket.name}/small", "--bytes", 100)
    bucket.rename("fits", "small/fits")
    refused("QuotaExceeded", bucket.rename, "more", "small/deep/more")
    assert bucket.names() == ["more", "small/", "small/fits"]


@long
def test_a_renamed_object_keeps_its_age_and_an_appended_one_begins_again(bucket):
    """A day lasts a second here. A scan goes through the keys in their order."""
    for key in ("aging/appended", "aging/witness", "elsewhere", "timer/leaves", "timer/stays"):
        bucket.put(key)
    bucket.set_rules({"Prefix": "timer/", "Expiration": {"Days": 20}})
    bucket.rename("timer/leaves", "saved")
    wait_for("twenty days have passed", lambda: "timer/stays" not in bucket.names(), pause=0.5)
    bucket.append("aging/appended", 1)
    bucket.rename("elsewhere", "aging/renamed")
    bucket.set_rules({"Prefix": "aging/", "Expiration": {"Days": 20}})
    wait_for("the old ones have expired", lambda: not {"aging/renamed", "aging/witness"} & set(bucket.names()), pause=0.2)
    assert bucket.names() == ["aging/appended", "saved"]


@long
def test_cold_bytes_stay_in_their_remote_and_take_no_append(far, tmp_path):
    with running_source(tmp_path, "--lifecycle-day-seconds", "1") as root:
        bucket, store = new_bucket(root), Store(far.server.access, tmp_path)
        root.bixi("remote", "add", "cold", store.url, *store.with_secret)
        for name in ("GLACIER_IR", "DEEP_ARCHIVE"):
            root.bixi("class", "set", name, "--remote", "cold")
        whole = bucket.grow("log", LARGE, b"inline", LARGE)
        bucket.put("archived", LARGE, StorageClass="DEEP_ARCHIVE")
        bucket.set_rules({"Prefix": "log", "Transitions": [{"Days": 0, "StorageClass": "GLACIER_IR"}]})
        wait_for("they have moved", lambda: root.bixi("class", "list")["tiers"][0]["stored_bytes"] == len(whole + LARGE), pause=0.3)
        stored = store.sizes()
        for key in ("log", "archived"):
            assert outcome(bucket.append, key, bucket.head(key)["ContentLength"]) in ("InvalidRequest", "InvalidArgument")
            bucket.rename(key, f"new/{key}")
        refused("InvalidObjectState", bucket.read, "new/archived")
        bucket.restore_object(Key="new/archived", RestoreRequest={"Days": 1000})
        bucket.rename("new/archived", "restored")
        wait_for("it is restored", lambda: "expiry-date" in bucket.head("restored")["Restore"], pause=0.3)
        assert bucket.contents() == {"new/log": whole, "restored": LARGE} and store.sizes() == stored
        root.assert_sound()


def edit_in_steps(bucket: Edited):
    """Yields what the bucket holds after each step. The last ones swap two objects of one size, and replace one by the other."""
    other = noise("other", 2 * len(LARGE) + 1)
    bucket.put("other", other)
    whole = bucket.grow("in/log", LARGE)
    yield {"in/log": whole, "other": other}
    whole += bucket.grow("in/log", b"+", LARGE, offset=len(whole))
    yield {"in/log": whole, "other": other}
    bucket.rename("in/log", "out/log")
    yield {"out/log": whole, "other": other}
    for source, key in (("other", "aside"), ("out/log", "other"), ("aside", "out/log")):
        bucket.rename(source, key)
    yield {"out/log": other, "other": whole}
    bucket.append("other", len(whole))
    bucket.rename("other", "out/log")
    yield {"out/log": whole + b"+"}


@in_both_kinds
def test_an_append_drops_the_md5_that_rclone_keeps_and_no_other_metadata(bucket):
    bucket.put("log", b"old", Metadata={"md5chksum": "stale", "mtime": "1"})
    bucket.append("log", 3)
    assert bucket.head("log")["Metadata"] == {"mtime": "1"}


def bucket_of(owner: Caller, variant: str) -> Edited:
    bucket = new_bucket(owner, "tree" if variant == "tree" else "flat")
    if variant == "encrypted":
        bucket.put_bucket_encryption(ServerSideEncryptionConfiguration=DEFAULT_ENCRYPTION)
    return bucket


def assert_takes_edits(copy: Edited, expected: dict) -> None:
    assert copy.contents() == expected
    for key, body in expected.items():
        copy.append(key, len(body), b"own")
        copy.rename(key, f"{key}.own")
    assert copy.contents() == {f"{key}.own": body + b"own" for key, body in expected.items()}


in_all_variants = pytest.mark.parametrize("variant", ["flat", "encrypted", "tree"])


@long
@in_all_variants
def test_each_snapshot_keeps_the_keys_and_lengths_that_it_has_seen(root, tenant, variant):
    bucket, states = bucket_of(tenant, variant), {}
    for number, state in enumerate(edit_in_steps(bucket)):
        bucket.snapshot(f"s{number}")
        states[f"s{number}"] = state
    changes = tenant.bixi("bucket", "diff", f"{bucket.name}@s0", "@s1")["changes"]
    assert [(row["change"], row["name"].lstrip("/")) for row in changes] == [("modified", "in/log")]
    changes = tenant.bixi("bucket", "diff", f"{bucket.name}@s2", "@s3")["changes"]
    assert {"other", "out/log"} <= {row["name"].lstrip("/") for row in changes if row["change"] != "metadata"}
    for name in ("s1", "s4", "s0", "s3", "s2"):
        assert_takes_edits(bucket.clone(name), states[name])
        tenant.bixi("bucket", "delete", f"{bucket.name}@{name}")
    wait_for("no snapshot holds bytes", lambda: tenant.usage()["snapshot_bytes"] == 0, pause=0.3)
    assert bucket.contents() == states["s4"]
    root.assert_sound()


@long
@in_both_kinds
def test_snapshots_of_a_deleted_log_hold_only_the_length_that_they_have_seen(bucket, tenant):
    for number in range(3):
        bucket.append("log", number * len(LARGE), LARGE)
        bucket.snapshot(f"s{number}")
    bucket.append("log", 3 * len(LARGE), LARGE)
    assert tenant.usage()["snapshot_bytes"] == 0
    bucket.delete_object(Key="log")
    for count in (3, 2, 1):
        wait_for(f"{count} pieces are held", lambda count=count: tenant.usage()["snapshot_bytes"] == count * len(LARGE), pause=0.3)
        tenant.bixi("bucket", "delete", f"{bucket.name}@s{count - 1}")


@long
@in_both_kinds
def test_an_append_by_a_stranger_does_not_publish_what_a_clone_withholds(root, bucket, tenant):
    bucket.put("deleted", b"secret")
    bucket.snapshot("private")
    bucket.delete_object(Key="deleted")
    bucket.put_bucket_policy(Policy=policy(statement("s3:*Object", f"arn:aws:s3:::{bucket.name}/*", Principal="*")))
    clone = Edited(Caller(root.server, new_account(root.server)), bucket.clone("private").name)
    refused("AccessDenied", clone.rename, "deleted", "new")
    outcome(clone.append, "deleted", 6)
    refused("AccessDenied", clone.read, "deleted")


@long
@in_all_variants
def test_each_backup_keeps_the_keys_and_lengths_that_it_has_seen(clusters, variant):
    bucket = bucket_of(clusters.east, variant)
    for state in edit_in_steps(bucket):
        clusters.back_up(bucket.name)
        assert_takes_edits(Edited(clusters.east, clusters.east.restored(bucket.name)), state)


@long
@in_all_variants
def test_the_second_site_follows_renames_and_appends_and_takes_them_after_a_switchover(clusters, variant):
    bucket = bucket_of(clusters.east, variant)
    copy = Edited(clusters.west, bucket.name)
    for state in edit_in_steps(bucket):
        clusters.west.catch_up("accounts", bucket.name)
        assert copy.contents() == state
    refusal = outcome(copy.put, "new")
    refused(refusal, copy.rename, "out/log", "new")
    refused(refusal, copy.append, "out/log", len(state["out/log"]))
    clusters.west.bixi("site", "switchover", bucket.name)
    assert_takes_edits(copy, state)
    clusters.east.catch_up(bucket.name)
    assert bucket.contents() == copy.contents()


@long
@in_all_variants
def test_a_migration_brings_appended_objects_and_later_what_was_added(root, far, variant):
    bucket = bucket_of(root, variant)
    copy = Edited(far, bucket.name)
    bucket.grow("small", b"a", b"b", b"c")
    bucket.upload("parts", bytes(5 << 20), LARGE)
    for _ in range(2):
        for key in bucket.names():
            bucket.append(key, bucket.head(key)["ContentLength"])
        migrate(far.server, root.server.access, bucket)
        assert copy.contents() == bucket.contents()
    assert_takes_edits(copy, bucket.contents())


@long
def test_a_second_migration_brings_an_older_object_that_was_renamed_over_a_newer_one(root, far):
    bucket = new_bucket(root)
    bucket.put("staged", b"older")
    bucket.wait_until_older("staged")
    bucket.put("live", b"newer")
    migrate(far.server, root.server.access, bucket)
    bucket.rename("staged", "live")
    migrate(far.server, root.server.access, bucket)
    assert Edited(far, bucket.name).read("live") == b"older"


@long
@pytest.mark.parametrize("edit", ["append", "rename"])
def test_a_second_migration_does_not_undo_what_a_client_has_done_here(root, far, edit):
    bucket = new_bucket(root)
    copy = Edited(far, bucket.name)
    bucket.put("staged", b"old+")
    bucket.put("live", b"old")
    migrate(far.server, root.server.access, bucket)
    copy.append("live", 3) if edit == "append" else copy.rename("staged", "live")
    migrate(far.server, root.server.access, bucket)
    assert copy.read("live") == b"old+"
    bucket.put("live", b"changed there")
    migrate(far.server, root.server.access, bucket)
    assert copy.read("live") == b"old+"


@long
def test_both_are_refused_while_a_bucket_follows_another_store(root, far):
    bucket = new_bucket(root)
    copy = Edited(far, bucket.name)
    bucket.put("there")
    copy.create_bucket()
    follow(far.server, root.server.access, bucket)
    copy.put("here")
    for key in ("here", "there"):
        refused("InvalidBucketState", copy.append, key, 0)
        refused("InvalidBucketState", copy.append, key, 1)
        refused("InvalidBucketState", copy.rename, key, "new")
    migrate(far.server, root.server.access, bucket, more=["--follow"])
    assert_takes_edits(copy, {"here": b"x", "there": b"x"})


@long
def test_both_are_refused_until_the_cluster_is_finalized(tmp_path):
    with tree_of_old_store(tmp_path, 23) as tree:
        s3 = tree.server.client()
        calls = []
        for name in (tree.name, Bucket(s3).name):
            s3.put_object(Bucket=name, Key="old", Body=b"x")
            calls += [
                (s3.put_object, {"Bucket": name, "Key": "created", "Body": b"+", "WriteOffsetBytes": 0}),
                (s3.put_object, {"Bucket": name, "Key": "old", "Body": b"+", "WriteOffsetBytes": 1}),
                (s3.rename_object, {"Bucket": name, "Key": "new", "RenameSource": "old"}),
            ]
        for call, parameters in calls:
            with pytest.raises(botocore.exceptions.ClientError, match="NotImplemented.*bixi cluster finalize"):
                call(**parameters)
        tree.run("cluster", "finalize")
        for call, parameters in calls:
            call(**parameters)
        assert contents(s3, tree.name) == contents(s3, name) == {"created": b"+", "new": b"x+"}


# --- trees ------------------------------------------------------------------------------------


@long
@pytest.mark.parametrize("kind", ["tree"])
def test_in_a_tree_only_files_are_renamed_and_only_to_keys_that_a_put_takes(bucket):
    before = {"file": b"x", "folder/inner": b"x", "marked/": b"", "other": b"x"}
    for key, body in before.items():
        bucket.put(key, body)
    bucket.snapshot("before")
    for key in ("folder", "other/below", "file/below", "a//b", "a/../b", ".snap/before/new", "new/" + "n" * 256):
        refused(outcome(bucket.put, key), bucket.rename, "file", key)
        refused(outcome(bucket.put, key), bucket.append, key, 0)
    for source, key in (("marked/", "new/"), ("marked/", "new"), ("file", "new/")):
        refused("InvalidRequest", bucket.rename, source, key)
    refused("NoSuchKey", bucket.rename, "folder", "new")
    refused(outcome(bucket.put, "marked/"), bucket.append, "marked/", 0)
    refused(outcome(bucket.put, ".snap/before/file"), bucket.append, ".snap/before/file", 1)
    refused(outcome(bucket.delete_object, Key=".snap/before/file"), bucket.rename, ".snap/before/file", "new")
    assert bucket.contents() == before


def working_directory(tree: Tree):
    mount = tree.mount()
    (mount.path / "top").mkdir()
    return delegated(tree, mount) if tree.options else mount.path / "top"


@long
@in_both_modes
def test_a_mount_sees_a_renamed_file_as_the_same_inode(root, tree):
    bucket, top = Edited(root, tree.name), working_directory(tree)
    (top / "old").write_bytes(b"one")
    (top / "old").chmod(0o640)
    (top / "replaced").write_bytes(b"replaced")
    before = (top / "old").stat()
    assert not (top / "deep").exists()
    with open(top / "old", "ab") as writer, open(top / "replaced", "rb") as reader:
        bucket.rename("top/old", "top/replaced")
        head = bucket.head("top/replaced")
        bucket.rename("top/replaced", "top/deep/er/new")
        after = (top / "deep/er/new").stat()
        assert (after.st_ino, after.st_mode, after.st_mtime_ns) == (before.st_ino, before.st_mode, before.st_mtime_ns)
        assert os.listdir(top) == ["deep"] and not (top / "old").exists() and reader.read() == b"replaced"
        assert bucket.head("top/deep/er/new") == head
        writer.write(b"two")
    assert bucket.read("top/deep/er/new") == b"onetwo"


@long
def test_a_rename_leaves_the_other_names_of_a_file_and_follows_no_link(root, tree):
    bucket, top = Edited(root, tree.name), working_directory(tree)
    (top / "first").write_bytes(b"x")
    for name in ("second", "third"):
        os.link(top / "first", top / name)
    (top / "link").symlink_to("third")
    head = bucket.head("top/first")
    bucket.rename("top/first", "top/second")
    bucket.rename("top/second", "top/new")
    assert bucket.head("top/new") == head
    refused("NoSuchKey", bucket.rename, "top/link", "top/other")
    refused(outcome(bucket.put, "top/link"), bucket.rename, "top/new", "top/link")
    refused("NoSuchKey", bucket.append, "top/link", 1)
    bucket.append("top/new", 1)
    assert sorted(os.listdir(top)) == ["link", "new", "third"]
    assert ((top / "third").read_bytes(), (top / "third").stat().st_nlink) == (b"x+", 2)


@long
@in_both_modes
def test_appends_take_turns_with_a_mount_and_take_no_file_lock(root, tree):
    bucket, path, whole = Edited(root, tree.name), working_directory(tree) / "log", b""
    for piece in (b"small", LARGE, b"small again"):
        with open(path, "ab") as file:
            file.write(piece)
        refused("InvalidWriteOffset", bucket.append, "top/log", len(whole))
        whole += piece + bucket.grow("top/log", piece[::-1], offset=len(whole + piece))
        assert path.read_bytes() == whole
    path.chmod(0o6755)
    with open(path, "r+b") as held:
        fcntl.lockf(held, fcntl.LOCK_EX)
        bucket.append("top/log", len(whole))
        assert held.read() == whole + b"+"
    assert stat.S_IMODE(path.stat().st_mode) == 0o755


@long
@in_both_modes
def test_appends_that_race_with_a_mount_lie_at_their_offsets_and_overwrite_nothing(root, tree):
    def by_mount():
        for _ in range(150):
            with open(path, "ab") as file:
                file.write(b"m")

    def by_s3() -> list:
        offsets = (bucket.head("top/log")["ContentLength"] for _ in range(60))
        return [(offset, outcome(bucket.append, "top/log", offset)) for offset in offsets]

    bucket, path = Edited(root, tree.name), working_directory(tree) / "log"
    path.touch()
    _, found = race([by_mount, by_s3], lambda _, work: work())
    whole = bucket.read("top/log")
    assert {code for _, code in found} <= {"done", "InvalidWriteOffset", CONFLICT}
    assert [at for at, byte in enumerate(whole) if byte == ord("+")] == [offset for offset, code in found if code == "done"]
    assert whole.count(b"m") == 150 and path.read_bytes() == whole
