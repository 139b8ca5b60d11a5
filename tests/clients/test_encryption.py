"""SSE-S3, SSE-KMS and SSE-C through boto3: every operation, its parameters and its errors; and `bixi kms`."""

import base64
import hashlib
import itertools
import json
import uuid

import botocore.exceptions
import pytest
import urllib3

from harness import Cluster, Server, noise
from raw import Raw

SEGMENT, PART = 64 << 10, 5 << 20
SSE = "x-amz-server-side-encryption"
ARN = "arn:aws:kms:us-east-1:000000000000:key/"
SECRET = b"the customer's key of 32 bytes.."


def b64(data: bytes) -> str:
    return base64.b64encode(data).decode()


def kms(key_id: str) -> dict:
    return {"ServerSideEncryption": "aws:kms", "SSEKMSKeyId": key_id}


def customer_headers(key=SECRET, algorithm="AES256", md5=None) -> dict:
    md5 = md5 or b64(hashlib.md5(key).digest())
    return {f"{SSE}-customer-algorithm": algorithm, f"{SSE}-customer-key": b64(key), f"{SSE}-customer-key-MD5": md5}


CUSTOMER, STRANGER = (
    dict(zip(("SSECustomerAlgorithm", "SSECustomerKey", "SSECustomerKeyMD5"), customer_headers(key).values(), strict=True))
    for key in (SECRET, SECRET[::-1])
)
# By kind: the parameters of a write, those of a read, and what responses report.
WRITE = {"plain": {}, "s3": {"ServerSideEncryption": "AES256"}, "kms": kms("shared"), "customer": CUSTOMER}
READ = {"plain": {}, "s3": {}, "kms": {}, "customer": CUSTOMER}
REPORT = {**WRITE, "customer": {"SSECustomerAlgorithm": "AES256", "SSECustomerKeyMD5": b64(hashlib.md5(SECRET).digest())}}
ENCRYPTED = ["s3", "kms", "customer"]


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("encryption"), dirs=1)
    server.start()
    try:
        manage(server, "create", "shared")
        yield server
    finally:
        server.kill()


@pytest.fixture(scope="module")
def s3(server):
    return server.client()


@pytest.fixture
def at(s3):
    """The parameters that name an object in a new bucket."""
    name = uuid.uuid4().hex
    s3.create_bucket(Bucket=name)
    return {"Bucket": name, "Key": "object"}


def manage(server, *argv) -> bytes:
    done = server.command("kms", *argv)
    assert done.returncode == 0, done.stderr
    return done.stdout


def reported(answer: dict) -> dict:
    return {name: value for name, value in answer.items() if name.startswith(("SSE", "ServerSide", "BucketKey"))}


def read(s3, **parameters) -> bytes:
    return s3.get_object(**parameters)["Body"].read()


def error(call, **parameters) -> str:
    with pytest.raises(botocore.exceptions.ClientError) as raised:
        call(**parameters)
    return raised.value.response["Error"]["Code"]


def of_source(parameters: dict) -> dict:
    return {f"CopySource{name}": value for name, value in parameters.items()}


def complete(s3, upload: dict, **more) -> dict:
    parts = [{"PartNumber": part["PartNumber"], "ETag": part["ETag"]} for part in s3.list_parts(**upload, **more)["Parts"]]
    return s3.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts}, **more)


def rules(at: dict, *rules) -> dict:
    return {"Bucket": at["Bucket"], "ServerSideEncryptionConfiguration": {"Rules": list(rules)}}


def by_default(algorithm: str, **more) -> dict:
    return {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": algorithm, **more}}


def to_key(arn: str, **more) -> dict:
    return {"ObjectEncryption": {"SSEKMS": {"KMSKeyArn": arn, **more}}}


@pytest.mark.parametrize("kind", ENCRYPTED)
def test_objects_of_any_size_and_their_ranges_come_back(s3, at, kind):
    for size in (0, 1, 8192, SEGMENT - 1, SEGMENT, SEGMENT + 1, 40 * SEGMENT + 5):
        body = noise(kind, size)
        put, head = s3.put_object(**at, Body=body, **WRITE[kind]), s3.head_object(**at, **READ[kind])
        got = s3.get_object(**at, **READ[kind])
        assert got["Body"].read() == body
        assert reported(put) == reported(head) == reported(got) == REPORT[kind]
        assert head["ContentLength"] == s3.list_objects_v2(Bucket=at["Bucket"])["Contents"][0]["Size"] == size
    for first, last in ((0, 0), (SEGMENT - 1, SEGMENT), (16 * SEGMENT - 300, 35 * SEGMENT), (size - 3, size + 9)):
        assert read(s3, **at, Range=f"bytes={first}-{last}", **READ[kind]) == body[first : last + 1]
    assert s3.get_object_attributes(**at, ObjectAttributes=["ObjectSize"], **READ[kind])["ObjectSize"] == size


@pytest.mark.parametrize("kind", ENCRYPTED)
def test_parts_are_encrypted_also_when_sent_twice_or_across_a_rotation(server, s3, at, kind):
    made = s3.create_multipart_upload(**at, **WRITE[kind])
    upload = {**at, "UploadId": made["UploadId"]}
    first, second = noise("first", PART + 7), noise("second", 100)
    for number, body in ((9, b"replaced"), (2, first), (9, second)):
        assert reported(s3.upload_part(**upload, PartNumber=number, Body=body, **READ[kind])) == REPORT[kind]
        manage(server, "rotate", "shared")
    assert [part["Size"] for part in s3.list_parts(**upload)["Parts"]] == [len(first), len(second)]
    assert reported(made) == REPORT[kind]
    assert reported(complete(s3, upload, **READ[kind])) == ({} if kind == "customer" else REPORT[kind])
    assert read(s3, **at, **READ[kind]) == first + second
    assert read(s3, **at, PartNumber=2, **READ[kind]) == second
    assert read(s3, **at, Range="bytes=-110", **READ[kind]) == first[-10:] + second


@pytest.mark.parametrize("source, target", list(itertools.product(WRITE, WRITE)))
def test_copies_go_from_any_kind_to_any_other(s3, at, source, target):
    body, to = noise("copy", 2 * SEGMENT + 9), {**at, "Key": "copy"}
    s3.put_object(**at, Body=body, **WRITE[source])
    origin = {"CopySource": at, **of_source(READ[source])}
    upload = {**to, "UploadId": s3.create_multipart_upload(**to, **WRITE[target])["UploadId"]}
    part = s3.upload_part_copy(**upload, PartNumber=1, CopySourceRange="bytes=5-99999", **origin, **READ[target])
    assert reported(part) == REPORT[target]
    complete(s3, upload)
    assert read(s3, **to, **READ[target]) == body[5:100_000]
    # Another kind of checksum makes the bytes stream.
    for more in ({"ChecksumAlgorithm": "SHA1"}, {}):
        assert reported(s3.copy_object(**to, **origin, **WRITE[target], **more)) == REPORT[target]
        assert read(s3, **to, **READ[target]) == body
    s3.delete_object(**at)
    assert read(s3, **to, **READ[target]) == body


def test_a_copy_that_changes_only_the_key_writes_no_record(server, s3, at):
    def records(answer: dict) -> list:
        request = answer["ResponseMetadata"]["RequestId"]
        return server.command("debug", "records", server.dirs[0], "--request", request, "-o", "json").stdout.splitlines()

    body = noise("rekey", 1 << 20)
    assert records(s3.put_object(**at, Body=body, **WRITE["kms"]))
    assert not records(s3.copy_object(**at, CopySource=at, **CUSTOMER))
    assert not records(s3.copy_object(**at, CopySource=at, **of_source(CUSTOMER), **STRANGER))
    assert read(s3, **at, **STRANGER) == body
    assert error(s3.get_object, **at, **CUSTOMER) == "AccessDenied"


@pytest.mark.parametrize("kind, fields", [("s3", {SSE: "AES256"}), ("customer", customer_headers())])
def test_forms_are_encrypted(s3, at, kind, fields):
    form = s3.generate_presigned_post(**at, Fields=dict(fields), Conditions=[{name: fields[name]} for name in fields])
    answer = urllib3.PoolManager().request("POST", form["url"], fields={**form["fields"], "file": ("f", b"posted")})
    assert answer.status == 204 and answer.headers[next(iter(fields))] == "AES256"
    got = s3.get_object(**at, **READ[kind])
    assert (got["Body"].read(), reported(got)) == (b"posted", REPORT[kind])


@pytest.mark.parametrize("body", [b"", b"secret"])
def test_a_wrong_or_missing_customer_key_opens_nothing(s3, at, body):
    s3.put_object(**at, Body=body, **CUSTOMER)
    for key, code, status in (({}, "InvalidRequest", "400"), (STRANGER, "AccessDenied", "403")):
        assert error(s3.get_object, **at, **key) == code
        assert error(s3.head_object, **at, **key) == status
        assert error(s3.get_object_attributes, **at, ObjectAttributes=["ETag"], **key) == code
        assert error(s3.copy_object, Bucket=at["Bucket"], Key="copy", CopySource=at, **of_source(key)) == code
    for kind in ("plain", "s3"):
        s3.put_object(**at, Body=body, **WRITE[kind])
        assert error(s3.get_object, **at, **CUSTOMER) == "InvalidRequest"


def test_parts_need_the_key_of_their_upload(s3, at):
    for created, sent in ((CUSTOMER, {}), ({}, CUSTOMER), (WRITE["s3"], CUSTOMER), (CUSTOMER, STRANGER)):
        upload = {**at, "UploadId": s3.create_multipart_upload(**at, **created)["UploadId"]}
        assert error(s3.upload_part, **upload, PartNumber=1, Body=b"part", **sent) == "InvalidRequest"
        assert "Parts" not in s3.list_parts(**upload)
    parts = [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part", **CUSTOMER)["ETag"]}]
    assert error(s3.list_parts, **upload, **STRANGER) == "InvalidRequest"
    assert error(s3.complete_multipart_upload, **upload, MultipartUpload={"Parts": parts}, **STRANGER) == "InvalidRequest"


def test_bad_headers_store_nothing(server, s3, at):
    invalid = [
        {SSE: "aes:kms"},
        {SSE: "AES256", f"{SSE}-aws-kms-key-id": "shared"},
        {f"{SSE}-aws-kms-key-id": "shared"},
        {SSE: "AES256", f"{SSE}-context": b64(b"{}")},
        {SSE: "aws:kms", f"{SSE}-context": b64(b"[" * 2000)},
        {SSE: "aws:kms", f"{SSE}-bucket-key-enabled": "perhaps"},
        {SSE: "aws:kms", f"{SSE}-aws-kms-key-id": "k" * 3000},
        {SSE: "AES256", **customer_headers()},
        customer_headers(key=b"short"),
        customer_headers(md5=b64(bytes(16))),
        *map(dict, itertools.combinations(customer_headers().items(), 2)),
    ]
    raw, path = Raw(server.access), "/{Bucket}/{Key}".format(**at)
    for headers, status, code in (
        *((headers, 400, "InvalidArgument") for headers in invalid),
        (customer_headers(algorithm="DES"), 400, "InvalidEncryptionAlgorithmError"),
        ({SSE: "aws:kms", f"{SSE}-aws-kms-key-id": "absent"}, 400, "KMS.NotFoundException"),
        ({SSE: "aws:kms:dsse"}, 501, "NotImplemented"),
    ):
        answer = raw.send("PUT", path, headers=headers, body=b"body")
        assert (answer.status, answer.code) == (status, code), headers
    assert error(s3.get_object, **at) == "NoSuchKey"
    s3.put_object(**at, **WRITE["s3"])
    assert [raw.send(method, path, headers={SSE: "AES256"}).status for method in ("GET", "HEAD")] == [400, 400]


def test_key_ids_context_and_bucket_key_are_reported(s3, at):
    more = {"SSEKMSEncryptionContext": b64(b'{"team": "blue"}'), "BucketKeyEnabled": True}
    for key_id in ("alias/shared", ARN + "shared", "arn:aws:kms:eu-west-1:111122223333:alias/shared", "alias/aws/s3"):
        assert reported(s3.put_object(**at, Body=b"body", **kms(key_id), **more)) == {**kms(key_id), **more}
        got = s3.get_object(**at)
        assert (got["Body"].read(), reported(got)) == (b"body", {**kms(key_id), "BucketKeyEnabled": True})
    assert reported(s3.put_object(**at, ServerSideEncryption="aws:kms")) == kms(ARN + "default")


def test_bucket_default_applies_to_writes_that_ask_for_nothing(s3, at):
    s3.put_object(**at, Body=b"body")
    named = {**by_default("aws:kms", KMSMasterKeyID="shared"), "BucketKeyEnabled": True}
    blocking = {**by_default("AES256"), "BucketKeyEnabled": False, "BlockedEncryptionTypes": {"EncryptionType": ["SSE-C"]}}
    for rule, report in ((named, {**kms("shared"), "BucketKeyEnabled": True}), (blocking, REPORT["s3"])):
        s3.put_bucket_encryption(**rules(at, rule))
        assert s3.get_bucket_encryption(Bucket=at["Bucket"])["ServerSideEncryptionConfiguration"] == {"Rules": [rule]}
        assert reported(s3.copy_object(**at, CopySource=at)) == report and read(s3, **at) == b"body"
        assert reported(s3.put_object(**at, Body=b"body")) == reported(s3.create_multipart_upload(**at)) == report
        assert reported(s3.put_object(**at, Body=b"body", **WRITE["s3"])) == REPORT["s3"]
    assert error(s3.put_object, **at, **CUSTOMER) == "AccessDenied"
    s3.delete_bucket_encryption(Bucket=at["Bucket"])
    assert read(s3, **at) == b"body" and reported(s3.put_object(**at)) == {}


def test_bad_bucket_defaults_change_nothing(s3, at):
    for bad in ([], [by_default("AES256")] * 2, [by_default("DES")], [{"BlockedEncryptionTypes": {"EncryptionType": ["X"]}}]):
        assert error(s3.put_bucket_encryption, **rules(at, *bad)) == "MalformedXML"
    assert error(s3.put_bucket_encryption, **rules(at, by_default("AES256", KMSMasterKeyID="shared"))) == "InvalidArgument"
    assert error(s3.get_bucket_encryption, Bucket=at["Bucket"]) == "ServerSideEncryptionConfigurationNotFoundError"


def test_update_moves_a_version_to_another_key(server, s3, at):
    manage(server, "create", "retired")
    s3.put_bucket_versioning(Bucket=at["Bucket"], VersioningConfiguration={"Status": "Enabled"})
    assert error(s3.update_object_encryption, **at, **to_key(ARN + "shared")) == "NoSuchKey"
    old = {**at, "VersionId": s3.put_object(**at, Body=b"old", **kms("retired"))["VersionId"]}
    for kind in ("plain", "customer"):
        s3.put_object(**at, **WRITE[kind])
        assert error(s3.update_object_encryption, **at, **to_key(ARN + "shared")) == "InvalidRequest"
    assert error(s3.update_object_encryption, **old, **to_key("a-name-that-is-not-an-arn")) == "InvalidRequest"
    assert error(s3.update_object_encryption, **old, **to_key(ARN + "absent")) == "KMS.NotFoundException"
    s3.update_object_encryption(**old, **to_key(ARN + "shared", BucketKeyEnabled=True))
    manage(server, "delete", "retired", "--yes")
    got = s3.get_object(**old)
    assert (got["Body"].read(), reported(got)) == (b"old", {**kms(ARN + "shared"), "BucketKeyEnabled": True})


def test_a_key_is_rotated_disabled_enabled_and_deleted(server, s3, at):
    manage(server, "create", "cycle")
    s3.put_object(**at, Body=b"body", **kms("cycle"))
    manage(server, "rotate", "cycle")
    manage(server, "disable", "cycle")
    (key,) = (key for key in json.loads(manage(server, "list", "-o", "json"))["keys"] if key["name"] == "cycle")
    assert (key["arn"], key["versions"], key["is_enabled"]) == (ARN + "cycle", 2, False)
    assert error(s3.get_object, **at) == error(s3.put_object, **at, **kms("cycle")) == "KMS.DisabledException"
    assert reported(s3.head_object(**at)) == kms("cycle")
    manage(server, "enable", "cycle")
    for refused in ("create cycle", "create a/b", "rotate absent", "delete cycle", "delete cycle --dry-run", "disable default"):
        assert server.command("kms", *refused.split()).returncode != 0, refused
    assert read(s3, **at) == b"body"
    manage(server, "delete", "cycle", "--yes")
    assert error(s3.get_object, **at) == "KMS.NotFoundException"
    manage(server, "create", "cycle")
    assert error(s3.get_object, **at) == "KMS.NotFoundException"


def test_key_of_a_locked_bucket_is_disabled_but_not_deleted(server, s3, at):
    manage(server, "create", "locked")
    s3.put_bucket_versioning(Bucket=at["Bucket"], VersioningConfiguration={"Status": "Enabled"})
    version = s3.put_object(**at, Body=b"body", **kms("locked"))["VersionId"]
    s3.put_object_lock_configuration(Bucket=at["Bucket"], ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    s3.put_object_legal_hold(**at, LegalHold={"Status": "ON"})
    assert error(s3.update_object_encryption, **at, **to_key(ARN + "shared")) == "AccessDenied"
    assert b"object lock" in server.command("kms", "delete", "locked", "--yes").stderr
    manage(server, "disable", "locked")
    s3.put_object_legal_hold(**at, LegalHold={"Status": "OFF"})
    s3.delete_object(**at, VersionId=version)
    s3.delete_bucket(Bucket=at["Bucket"])
    manage(server, "delete", "locked", "--yes")


def test_tree_buckets_refuse_encryption(server, s3):
    assert server.command("bucket", "create", "tree", "--kind", "tree").returncode == 0
    at = {"Bucket": "tree", "Key": "file"}
    for call, kind in itertools.product((s3.put_object, s3.create_multipart_upload), ENCRYPTED):
        assert error(call, **at, **WRITE[kind]) == "NotImplemented"
    assert error(s3.put_bucket_encryption, **rules(at, by_default("AES256"))) == "NotImplemented"


def test_no_disk_holds_plaintext_and_restarts_keep_objects_readable(tmp_path):
    config, root_key = tmp_path / "bixi.toml", tmp_path / "root-key"
    extra = ("--config", str(config), "--root-key", str(root_key), "--bucket", "vault")
    server = Server(tmp_path, dirs=1, extra=extra, environment={"BIXI_LOG": "debug"})

    def restart(settings: str):
        server.kill()
        config.write_text(f"[s3]\n{settings}\n")
        server.start()
        return server.client()

    written = []
    try:
        for cipher in ("sm4-gcm", "aes-256-gcm"):
            s3 = restart(f'cipher = "{cipher}"\ncreate_kms_keys = true')
            # Inline in the metadata, packed with others, and appended alone.
            for kind, count in itertools.product(WRITE, (1, 1000, 20_000)):
                at, body = {"Bucket": "vault", "Key": f"{cipher}/{kind}/{count}"}, f"canary {kind} {count};".encode() * count
                s3.put_object(**at, Body=body, **WRITE[kind])
                written.append(({**at, **READ[kind]}, body))
        assert all(read(s3, **parameters) == body for parameters, body in written)
        root_key.write_text("ab" * 32)
        s3 = restart("sse_c_needs_tls = true")
        assert error(s3.get_object, Bucket="vault", Key="sm4-gcm/s3/1") == "ServiceUnavailable"
        assert error(s3.put_object, Bucket="vault", Key="new", **WRITE["s3"]) == "ServiceUnavailable"
        assert error(s3.put_object, Bucket="vault", Key="new", **CUSTOMER) == "InvalidArgument"
    finally:
        server.kill()
    visible = {f"canary plain {count};".encode() for count in (1, 1000, 20_000)}
    sought = visible | {SECRET, b64(SECRET).encode()} | {f"canary {kind}".encode() for kind in ENCRYPTED}
    contents = (path.read_bytes() for path in tmp_path.rglob("*") if path.is_file() and path.name != "reserve")
    assert {text for content in contents for text in sought if text in content} == visible


@pytest.mark.long
def test_a_new_leader_has_the_keys(tmp_path):
    cluster = Cluster(tmp_path / "cluster")
    try:
        s3, at, body = cluster.start().client(), {"Bucket": "vault", "Key": "object"}, noise("leader", 3 << 20)
        s3.create_bucket(Bucket="vault")
        s3.put_object(**at, Body=body, **WRITE["s3"])
        cluster.kill(cluster.leader())
        assert read(s3, **at) == body
        assert reported(s3.put_object(**at, Body=body, **WRITE["s3"])) == REPORT["s3"]
    finally:
        cluster.stop()
