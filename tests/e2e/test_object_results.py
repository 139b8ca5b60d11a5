"""A write is judged by the object that results, exactly as a PUT of that object (docs/use/access.md).

BIXI_TEST_RESULT_SEEDS=200 runs the generated test with that many seeds for each kind of bucket.
"""

import concurrent.futures
import dataclasses
import io
import os
import random
import tarfile
import threading
import xml.sax.saxutils

import botocore.exceptions
import pytest

from buckets import refused
from cases import long_except_first
from identities import new_account, policy, serve, statement, unique
from providers import fetch
from tenants import Caller
from webhdfs import Hdfs, port_flags

SEEDS = int(os.environ.get("BIXI_TEST_RESULT_SEEDS", "12"))
CLASS = "ONEZONE_IA"
BUCKETS = "arn:aws:s3:::bucket-??????????"
WRITES = ["s3:PutObject", "s3:PutObjectTagging", "s3:PutObjectAcl"]
ON_SOURCES = ["s3:GetObject*", "s3:DeleteObject", "s3:ListBucket"]
# Condition keys, each with the values that a policy may name.
KEYS = {
    "s3:RequestObjectTag/scan": ["clean", "dirty"],
    "s3:x-amz-acl": ["public-read", "authenticated-read"],
    "s3:x-amz-storage-class": [CLASS],
    "s3:x-amz-server-side-encryption": ["AES256", "aws:kms"],
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    for running in serve(tmp_path_factory.mktemp("server"), 'compatibility = "minio"\nignore_acls = false', *port_flags()):
        running.command("class", "set", CLASS, "--redundancy", "copies:1", check=True)
        yield running


@dataclasses.dataclass(frozen=True)
class Result:
    """What an object is like."""

    scan: str | None = None
    acl: str | None = None
    storage_class: str | None = None
    encryption: str | None = None

    def parameters(self) -> dict:
        given = {"Tagging": self.scan and f"scan={self.scan}", "ACL": self.acl}
        given |= {"StorageClass": self.storage_class, "ServerSideEncryption": self.encryption}
        return {name: value for name, value in given.items() if value}

    def headers(self) -> dict:
        names = {"Tagging": "tagging", "ACL": "acl", "StorageClass": "storage-class", "ServerSideEncryption": "server-side-encryption"}
        return {f"x-amz-{names[name]}": value for name, value in self.parameters().items()}


class Writer:
    """A user who may read and delete everything in a bucket with ACLs. Each way of writing returns whether it was allowed."""

    def __init__(self, server, kind: str, *statements: dict):
        self.server, self.owner, self.name = server, new_account(server), unique("bucket")
        Caller(server, self.owner).bixi("bucket", "create", self.name, "--kind", kind)
        self.set("put_bucket_ownership_controls", OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
        self.set("delete_public_access_block")
        self.user = self.owner.new_user(statement(ON_SOURCES), *statements)
        self.hdfs = Hdfs(server, self.name, self.user)

    def set(self, operation: str, **parameters):
        return getattr(self.owner.s3, operation)(Bucket=self.name, **parameters)

    def stored(self, key: str, result: Result) -> str:
        self.set("put_object", Key=key, Body=b"old", **result.parameters())
        return key

    def draft(self, result: Result) -> str:
        return self.stored(f"drafts/{unique('folder')}/file", result)

    def is_public(self, key: str) -> bool:
        return self.owner.raw.send("GET", f"/{self.name}/{key}", sign=False).status == 200

    def call(self, operation: str, **parameters):
        return getattr(self.user.s3, operation)(Bucket=self.name, **parameters)

    def by_s3(self, operation: str, **parameters) -> bool:
        try:
            return bool(self.call(operation, **parameters))
        except botocore.exceptions.ClientError as error:
            assert error.response["Error"]["Code"] == "AccessDenied", error.response
            return False

    def by_hdfs(self, *arguments, **parameters) -> bool:
        answer = self.hdfs(*arguments, **parameters)
        assert answer in (True, "AccessControlException"), answer
        return answer is True

    def put(self, key: str, result: Result) -> bool:
        return self.by_s3("put_object", Key=key, Body=b"new", **result.parameters())

    def copy(self, key: str, result: Result) -> bool:
        source = f"{self.name}/{self.draft(Result(result.scan))}"
        return self.by_s3("copy_object", Key=key, CopySource=source, **dataclasses.replace(result, scan=None).parameters())

    def copy_with_new_tags(self, key: str, result: Result) -> bool:
        source = f"{self.name}/{self.draft(Result('dirty', 'public-read'))}"
        return self.by_s3("copy_object", Key=key, CopySource=source, TaggingDirective="REPLACE", **result.parameters())

    def upload(self, key: str, result: Result) -> bool:
        return self.by_s3("create_multipart_upload", Key=key, **result.parameters()) and self.completion(key, result)

    def completion(self, key: str, result: Result) -> bool:
        """Somebody else has begun the upload."""
        target = {"Key": key, "UploadId": self.set("create_multipart_upload", Key=key, **result.parameters())["UploadId"]}
        part = {"PartNumber": 1, "ETag": self.set("upload_part", **target, PartNumber=1, Body=b"new")["ETag"]}
        return self.by_s3("complete_multipart_upload", **target, MultipartUpload={"Parts": [part]})

    def form(self, key: str, result: Result) -> bool:
        fields = {name.replace("x-amz-acl", "acl"): value for name, value in result.headers().items() if name != "x-amz-tagging"}
        if result.scan:
            tag = f"<Key>scan</Key><Value>{xml.sax.saxutils.escape(result.scan)}</Value>"
            fields["tagging"] = f"<Tagging><TagSet><Tag>{tag}</Tag></TagSet></Tagging>"
        form = self.user.s3.generate_presigned_post(self.name, key, dict(fields), [{name: fields[name]} for name in fields])
        answer = fetch("POST", form["url"], data=form["fields"], files={"file": b"new"})
        assert answer.status_code == 204 or "AccessDenied" in answer.text, answer.text
        return answer.ok

    def archive(self, key: str, result: Result) -> bool:
        with tarfile.open(fileobj=(packed := io.BytesIO()), mode="w") as tar:
            member = tarfile.TarInfo(key)
            member.pax_headers = {"minio.metadata.x-amz-tagging": f"scan={result.scan}"} if result.scan else {}
            tar.addfile(member)
        headers = result.headers() | {"x-amz-meta-snowball-auto-extract": "true"}
        answer = self.user.raw.send("PUT", f"/{self.name}/{key}.tar", headers=headers, body=packed.getvalue())
        assert answer.status == 200 or answer.code == "AccessDenied", answer
        return answer.status == 200

    def rename(self, key: str, result: Result) -> bool:
        return self.by_s3("rename_object", Key=key, RenameSource=self.draft(result))

    def append(self, key: str, result: Result) -> bool:
        return self.by_s3("put_object", Key=self.stored(key, result), Body=b"new", WriteOffsetBytes=3)

    def hdfs_append(self, key: str, result: Result) -> bool:
        return self.by_hdfs("APPEND", self.stored(key, result), b"new")

    def hdfs_truncate(self, key: str, result: Result) -> bool:
        return self.by_hdfs("TRUNCATE", self.stored(key, result), newlength=1)

    def hdfs_rename(self, key: str, result: Result) -> bool:
        self.stored(f"{key}-neighbour", Result())
        return self.by_hdfs("RENAME", self.draft(result), to=key)

    def hdfs_rename_directory(self, key: str, result: Result) -> bool:
        self.stored(f"{key}-neighbour", Result())
        return self.by_hdfs("RENAME", self.draft(result).removesuffix("/file"), to=key)


BY_S3 = ["copy", "copy_with_new_tags", "upload", "form", "archive", "rename", "append"]
WAYS = {"flat": BY_S3, "tree": [*BY_S3, "hdfs_append", "hdfs_truncate", "hdfs_rename", "hdfs_rename_directory"]}
EDITS = [(kind, way) for kind, ways in WAYS.items() for way in ways if "append" in way or "truncate" in way]
RENAMES = [("flat", "rename"), ("tree", "rename"), ("tree", "hdfs_rename"), ("tree", "hdfs_rename_directory")]


def random_condition(chance: random.Random) -> dict:
    key = chance.choice(list(KEYS))
    operator = chance.choice(["StringEquals", "StringNotEquals", "StringEqualsIfExists", "StringNotLike", "Null"])
    return {operator: {key: chance.choice(["true", "false"] if operator == "Null" else KEYS[key])}}


def random_statements(chance: random.Random) -> list:
    def on_results(actions, effect: str, is_conditional: bool) -> dict:
        return statement(actions, f"{BUCKETS}/out/*", effect, **({"Condition": random_condition(chance)} if is_conditional else {}))

    allowed = [on_results(action, "Allow", chance.random() < 0.2) for action in WRITES if action == WRITES[0] or chance.random() < 0.8]
    return allowed + [on_results(chance.choice([*WRITES, "s3:Put*"]), "Deny", True) for _ in range(chance.randrange(3))]


def random_result(chance: random.Random, kind: str) -> Result:
    choices = [["clean", "dirty"], ["public-read", "authenticated-read"], [CLASS], ["AES256"] if kind == "flat" else [None]]
    return Result(*(chance.choice(values) if chance.random() < 0.45 else None for values in choices))


@pytest.mark.parametrize("seed", long_except_first(range(SEEDS)))
@pytest.mark.parametrize("kind", WAYS)
def test_every_way_of_writing_is_judged_as_the_put_of_its_result(server, kind, seed):
    chance = random.Random(f"{kind} {seed}")
    statements = random_statements(chance)
    writer = Writer(server, kind, *statements)
    for result in {Result(), *(random_result(chance, kind) for _ in range(6))}:
        expected = writer.put(f"out/{unique('put')}", result)
        found = {way: getattr(writer, way)(f"out/{unique(way)}", result) for way in WAYS[kind]}
        # A directory is an object too, and has no tags or grants.
        of_directory = {"hdfs_rename_directory": expected and writer.put("out/plain", Result())} if kind == "tree" else {}
        assert found == dict.fromkeys(found, expected) | of_directory, (result, statements)


@pytest.mark.parametrize("case", long_except_first(EDITS), ids="-".join)
def test_who_may_set_neither_tags_nor_grants_cannot_change_the_bytes_below_them(server, case):
    kind, way = case
    writer = Writer(server, kind, statement("s3:PutObject"))
    is_clean = {"StringEquals": {"s3:ExistingObjectTag/scan": "clean"}}
    writer.set("put_bucket_policy", Policy=policy(statement("s3:GetObject", f"arn:aws:s3:::{writer.name}/*", Principal="*", Condition=is_clean)))
    for key, result, action in (("tagged", Result("clean"), "s3:PutObjectTagging"), ("granted", Result(acl="public-read"), "s3:PutObjectAcl")):
        assert not getattr(writer, way)(key, result)
        assert writer.owner.raw.send("GET", f"/{writer.name}/{key}", sign=False).body == b"old"
        with pytest.raises(botocore.exceptions.ClientError, match=action):
            writer.call("put_object", Key=key, Body=b"new", WriteOffsetBytes=3)
    assert getattr(writer, way)("plain", Result())


@pytest.mark.parametrize("case", long_except_first(RENAMES), ids="-".join)
def test_a_rename_brings_nothing_to_where_a_policy_denies_it(server, case):
    kind, way = case
    denied = {"s3:x-amz-acl": ["public-read", "authenticated-read"], "s3:x-amz-storage-class": CLASS}
    denials = [statement("s3:PutObject", f"{BUCKETS}/private/*", "Deny", Condition={"StringEquals": {key: denied[key]}}) for key in denied]
    writer = Writer(server, kind, statement("s3:*"), *denials)
    for result in (Result(acl="public-read"), Result(acl="authenticated-read"), Result(storage_class=CLASS)):
        assert not getattr(writer, way)("private/key", result)
        assert getattr(writer, way)(f"open/{unique('key')}", result)
    assert not writer.is_public("private/key") and not writer.is_public("private/key/file")
    assert getattr(writer, way)("private/key", Result("clean"))


@pytest.mark.long
@pytest.mark.parametrize("way", ["rename", "append", "completion"])
def test_the_public_access_block_holds_for_grants_that_are_already_stored(server, way):
    writer = Writer(server, "flat", statement("s3:*"))
    target = {"Key": "key", "UploadId": writer.set("create_multipart_upload", Key="key", ACL="public-read")["UploadId"]}
    part = {"PartNumber": 1, "ETag": writer.set("upload_part", **target, PartNumber=1, Body=b"new")["ETag"]}
    writer.stored("public", Result(acl="public-read"))
    writer.set("put_public_access_block", PublicAccessBlockConfiguration={"BlockPublicAcls": True})
    operation, parameters = {
        "rename": ("rename_object", {"Key": "key", "RenameSource": "public"}),
        "append": ("put_object", {"Key": "public", "Body": b"new", "WriteOffsetBytes": 3}),
        "completion": ("complete_multipart_upload", {**target, "MultipartUpload": {"Parts": [part]}}),
    }[way]
    refused("AccessDenied", writer.call, operation, **parameters)


@pytest.mark.long
@pytest.mark.parametrize("kind", WAYS)
def test_nobody_completes_an_upload_whose_tags_or_grants_they_may_not_set(server, kind):
    writer = Writer(server, kind, statement("s3:PutObject"))
    results = [Result(), Result("clean"), Result(acl="public-read")]
    assert [writer.completion(unique("key"), result) for result in results] == [True, False, False]


@pytest.mark.long
@pytest.mark.parametrize("kind", WAYS)
def test_a_tag_that_is_set_during_an_append_is_never_put_on_its_bytes(server, kind):
    writer, key = Writer(server, kind, statement("s3:PutObject")), "key"
    writer.stored(key, Result())
    has_begun, is_tagged = threading.Event(), threading.Event()

    def body():
        yield bytes(1 << 20)
        has_begun.set()
        assert is_tagged.wait(60)
        yield b"x"

    class Sized:
        __iter__, __len__ = staticmethod(body), staticmethod(lambda: (1 << 20) + 1)

    headers = {"host": writer.user.access.host, "x-amz-write-offset-bytes": "3"}
    headers = writer.user.raw.signed("PUT", f"/{writer.name}/{key}", (), headers, b"", payload_hash="UNSIGNED-PAYLOAD")
    with concurrent.futures.ThreadPoolExecutor() as pool:
        appending = pool.submit(fetch, "PUT", f"{server.endpoint}/{writer.name}/{key}", headers=headers, data=Sized())
        assert has_begun.wait(60)
        writer.set("put_object_tagging", Key=key, Tagging={"TagSet": [{"Key": "scan", "Value": "clean"}]})
        is_tagged.set()
        assert appending.result().status_code == 403
    assert writer.set("get_object", Key=key)["Body"].read() == b"old"
