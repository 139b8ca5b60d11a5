"""Every parameter of every S3 operation in botocore's model is honoured, or refused with AWS's code.

The operations and their parameters come from the model, so one without a probe here fails. Each probe has a bucket of its
own, and every response is checked against the model's shape.
"""

import base64
import datetime
import re

import botocore.session
import pytest

from buckets import refused
from cases import long_except
from harness import boto3_client
from identities import serve
from s3_scene import BODY, CUSTOMER_KEY, EVERYBODY, FUTURE, TAGS, Scene, documents
from shapes import checked

# Features that docs/use/s3.md lists as absent, and two deprecated spellings of operations that are covered. Replication needs a
# remote, and has tests/e2e/test_replication.py. Renames have tests/e2e/test_rename_and_append.py.
ABSENT = "Abac|Analytics|Annotation|Directory|Intelligent|Inventory|Metadata|Metrics|Rename|Replication|Restore|Select|Session"
SKIPPED = re.compile(f"{ABSENT}|Torrent|WriteGet|[GP].tBucket(Lifecycle|Notification)$")
OPERATIONS = [name for name in botocore.session.get_session().get_service_model("s3").operation_names if not SKIPPED.search(name)]
SMOKE = ["CopyObject", "ListObjectVersions", "PutBucketLifecycleConfiguration"]
PAST = datetime.datetime(2001, 1, 1, tzinfo=datetime.UTC)
FAILED, NOT_IMPLEMENTED = ("PreconditionFailed", 412), ("NotImplemented", 501)


def zeros(count: int) -> str:
    return base64.b64encode(bytes(count)).decode()


# A value that the server must notice, and its answer.
REFUSED = {
    "AnnotationDirective": ("OTHER", "InvalidArgument"),
    "BucketNamespace": ("account-regional", *NOT_IMPLEMENTED),
    "ContentMD5": (zeros(16), "BadDigest"),
    "CopySource": ("absent/key", "NoSuchBucket", 404),
    "CopySourceIfMatch": ('"other"', *FAILED),
    "CopySourceIfNoneMatch": ("*", *FAILED),
    "CopySourceIfUnmodifiedSince": (PAST, *FAILED),
    "CopySourceRange": ("bytes=5-2", "InvalidArgument"),
    "EncodingType": ("other", "InvalidArgument"),
    "ExpectedBucketOwner": ("111111111111", "AccessDenied", 403),
    "ExpectedSourceBucketOwner": ("111111111111", "AccessDenied", 403),
    "IfMatch": ('"other"', *FAILED),
    "IfMatchInitiatedTime": (PAST, *NOT_IMPLEMENTED),
    "IfMatchLastModifiedTime": (PAST, *FAILED),
    "IfMatchSize": (3, *FAILED),
    "IfUnmodifiedSince": (PAST, *FAILED),
    "MFA": ("serial 123456", *NOT_IMPLEMENTED),
    "MetadataDirective": ("OTHER", "InvalidArgument"),
    "MpuObjectSize": (3, "InvalidRequest"),
    "MultipartUpload": ({"Parts": [{"PartNumber": 2, "ETag": '"other"'}]}, "InvalidPart"),
    "ObjectAttributes": (["Other"], "InvalidArgument"),
    "OptionalObjectAttributes": (["Other"], "InvalidArgument"),
    "PartNumber": (10_001, "InvalidArgument"),
    "Range": ("bytes=50-", "InvalidRange", 416),
    "TaggingDirective": ("OTHER", "InvalidArgument"),
    "UploadId": ("absent", "NoSuchUpload", 404),
    "WebsiteRedirectLocation": ("other", "InvalidRedirectLocation"),
    "WriteOffsetBytes": (3, "InvalidBucketState", 409),
    **{f"Checksum{kind}": (zeros(16), "InvalidRequest") for kind in ("MD5", "SHA512", "XXHASH3", "XXHASH64", "XXHASH128")},
}
# They change nothing for a bucket's owner, or only permit what is permitted here anyway.
ACCEPTED = {"ConfirmRemoveSelfBucketAccess": True, "RequestPayer": "requester", "SkipDestinationValidation": True, "Token": "t"}
HOLD = {"ObjectLockMode": "GOVERNANCE", "ObjectLockEventHold": "ON"}
# Sent together with a new object, and shown by its head.
STORED = [
    {"CacheControl": "no-cache", "ContentDisposition": "inline", "ContentEncoding": "br", "ContentLanguage": "zh"},
    {"ContentType": "a/b", "Expires": FUTURE, "Metadata": {"a": "b"}, "StorageClass": "STANDARD_IA"},
    {"ServerSideEncryption": "aws:kms", "BucketKeyEnabled": True},
    {"ObjectLockMode": "COMPLIANCE", "ObjectLockRetainUntilDate": FUTURE, "ObjectLockLegalHoldStatus": "ON"},
    {**HOLD, "ObjectLockEventHoldDurationDays": 2},
    {**HOLD, "ObjectLockEventHoldDurationYears": 1},
]
PROBES = {}


def probe(*names: str):
    return lambda function: PROBES.update(dict.fromkeys(names, function)) or function


@probe(*REFUSED)
def refusal(scene, name):
    value, *answer = REFUSED[name]
    scene.refuses(*answer, **{name: value})


@probe(*ACCEPTED)
def acceptance(scene, name):
    assert "RequestCharged" not in scene(**{name: ACCEPTED[name]})


@probe(*(name for group in STORED for name in group))
def stored_with_object(scene, name):
    group = next(group for group in STORED if name in group)
    head = scene.store(**group, MetadataDirective="REPLACE" if scene.operation == "CopyObject" else None)
    assert head.get(name) == group[name]


@probe(*documents(""))
def document(scene, name):
    if "Metadata" in scene.members:
        scene.store(Tagging="colour=red", TaggingDirective="REPLACE" if scene.operation == "CopyObject" else None)
        found = scene.send("GetObjectTagging")
    else:
        scene()
        found = scene.send(scene.operation.replace("Put", "Get"))
    sent = documents(scene.bucket.name)[name]
    # Acceleration that was never on has no status.
    expected = {"Status": None} if name == "AccelerateConfiguration" else sent
    assert (found[name] if name in found else {key: found.get(key) for key in sent}) == expected


@probe("Bucket")
def bucket_name(scene, _):
    scene()
    if scene.operation == "CreateBucket":
        scene.refuses("InvalidBucketName", Bucket="UPPER")
    else:
        scene.refuses("NoSuchBucket", 404, Bucket="absent")


@probe("Key")
def key_name(scene, _):
    if "Metadata" in scene.members or scene.operation == "DeleteObject":
        scene.refuses("KeyTooLongError", Key="k" * 1025)
    else:
        scene.refuses("NoSuchUpload" if "UploadId" in scene.members else "NoSuchKey", 404, Key="absent")


@probe("VersionId")
def version_id(scene, _):
    scene.refuses("InvalidArgument", VersionId="malformed")
    scene.bucket.delete_object(Key="key")
    assert scene(VersionId=scene.version).get("VersionId", scene.version) == scene.version


@probe("Body", "ContentLength")
def body(scene, _):
    assert scene(Body=b"abc", ContentLength=3)["ETag"] == '"900150983cd24fb0d6963f7d28e17f72"'


@probe("ChecksumCRC32", "ChecksumCRC32C", "ChecksumCRC64NVME", "ChecksumSHA1", "ChecksumSHA256")
def wrong_checksum(scene, name):
    value = zeros({"ChecksumCRC64NVME": 8, "ChecksumSHA1": 20, "ChecksumSHA256": 32}.get(name, 4))
    # An upload that names no algorithm has CRC64NVME.
    if "MultipartUpload" in scene.members and name != "ChecksumCRC64NVME":
        begin_upload_with(scene, name)
        value += "-1"
    scene.refuses("BadDigest", **{name: value})


@probe("ChecksumType")
def checksum_type(scene, _):
    if "MultipartUpload" in scene.members:
        begin_upload_with(scene, "ChecksumCRC32")
        scene.refuses("InvalidRequest", ChecksumType="FULL_OBJECT")
    else:
        assert scene(ChecksumAlgorithm="CRC32", ChecksumType="FULL_OBJECT")["ChecksumType"] == "FULL_OBJECT"


def begin_upload_with(scene, checksum: str) -> None:
    scene.values["UploadId"] = scene.send("CreateMultipartUpload", ChecksumAlgorithm=checksum.removeprefix("Checksum"))["UploadId"]
    copied = scene.send("UploadPartCopy", CopySource=f"{scene.bucket.name}/key")["CopyPartResult"]
    scene.values["MultipartUpload"] = {"Parts": [{"PartNumber": 1, "ETag": copied["ETag"], checksum: copied[checksum]}]}


@probe("ChecksumAlgorithm")
def checksum_algorithm(scene, _):
    answer = scene(ChecksumAlgorithm="SHA256")
    assert ("SHA256" in str(answer)) == bool({"Metadata", "PartNumber"} & scene.members.keys())


@probe("ChecksumMode")
def checksum_mode(scene, _):
    assert scene(ChecksumMode="ENABLED")["ChecksumCRC32"] == "poTHxg=="


@probe("IfNoneMatch", "IfModifiedSince", "CopySourceIfModifiedSince")
def unchanged(scene, name):
    modified = scene.bucket.head_object(Key="source" if name.startswith("Copy") else "key")["LastModified"]
    scene.refuses(*(("304", 304) if "Range" in scene.members else FAILED), **{name: "*" if name == "IfNoneMatch" else modified})


@probe(*(f"Response{name}" for name in (*STORED[0], "ContentType", "Expires")))
def response_header(scene, name):
    value = (STORED[0] | STORED[1])[name.removeprefix("Response")]
    assert scene(**{name: value})[name.removeprefix("Response")] == value


@probe("ACL", "AccessControlPolicy", "GrantFullControl", "GrantRead", "GrantReadACP", "GrantWrite", "GrantWriteACP")
def grant(scene, name):
    permission = re.sub("(?<=[a-z])(?=[A-Z])", "_", name[5:]).upper() if name.startswith("Grant") else "READ"
    expected = {"Grantee": {"Type": "Group", "URI": EVERYBODY}, "Permission": permission}
    value = {"ACL": "public-read", "AccessControlPolicy": {"Owner": {"ID": "root"}, "Grants": [expected]}}.get(name, f"uri={EVERYBODY}")
    scene.store(**{"ACL": None, name: value}, ObjectOwnership="ObjectWriter" if scene.operation == "CreateBucket" else None)
    assert expected in scene.send("GetObjectAcl" if "Key" in scene.members else "GetBucketAcl")["Grants"]


@probe(*(f"{of}SSECustomer{part}" for of in ("", "CopySource") for part in ("Algorithm", "Key", "KeyMD5")))
def customer_key(scene, name):
    of, part = name.split("SSECustomer")
    if of:
        scene.bucket.put("source", BODY, **CUSTOMER_KEY)
    else:
        scene = Scene(scene.s3, scene.operation, **CUSTOMER_KEY)
    right = {of + parameter: value for parameter, value in CUSTOMER_KEY.items()}
    wrong = {name: "ROT13" if part == "Algorithm" else zeros(16)}
    scene.refuses("InvalidEncryptionAlgorithmError" if part == "Algorithm" else "InvalidArgument", **right | wrong)
    scene(**right)


@probe("SSEKMSKeyId", "SSEKMSEncryptionContext")
def kms(scene, name):
    value = "model" if name == "SSEKMSKeyId" else base64.b64encode(b'{"a":"b"}').decode()
    scene.refuses("InvalidArgument", **{name: value})
    assert scene(ServerSideEncryption="aws:kms", **{name: value})[name].endswith(value)


@probe("ObjectEncryption")
def new_encryption(scene, _):
    assert scene.store()["ServerSideEncryption"] == "aws:kms" and scene.bucket.read("key") == BODY
    scene.bucket.put("key", **CUSTOMER_KEY)
    scene.refuses("InvalidRequest")


@probe("BypassGovernanceRetention", "Delete")
def bypass(scene, _):
    scene.bucket.put_object_retention(Key="key", Retention={"Mode": "GOVERNANCE", "RetainUntilDate": FUTURE.replace(year=2091)})
    if scene.operation == "DeleteObjects":
        assert [error["Code"] for error in scene()["Errors"]] == ["AccessDenied"]
        assert scene(BypassGovernanceRetention=True)["Deleted"] == scene.values["Delete"]["Objects"]
    else:
        scene.refuses("AccessDenied", 403, VersionId=scene.version)
        scene(VersionId=scene.version, BypassGovernanceRetention=True)


@probe("CreateBucketConfiguration", "ObjectLockEnabledForBucket", "ObjectOwnership")
def new_bucket(scene, _):
    scene.refuses(*NOT_IMPLEMENTED, CreateBucketConfiguration={"Bucket": {"Type": "Directory"}})
    scene(CreateBucketConfiguration={"Tags": TAGS}, ObjectLockEnabledForBucket=True, ObjectOwnership="ObjectWriter")
    assert scene.send("GetBucketTagging")["TagSet"] == TAGS and scene.send("GetBucketVersioning")["Status"] == "Enabled"
    assert scene.send("GetBucketOwnershipControls")["OwnershipControls"] == {"Rules": [{"ObjectOwnership": "ObjectWriter"}]}


@probe("TransitionDefaultMinimumObjectSize")
def small_transitions(scene, name):
    scene(**{name: "varies_by_storage_class"})
    assert scene.send("GetBucketLifecycleConfiguration")[name] == "varies_by_storage_class"


@probe("MaxParts", "PartNumberMarker")
def parts_page(scene, _):
    upload = {"Key": "key", "UploadId": scene.bucket.create_multipart_upload(Key="key", ChecksumAlgorithm="CRC32")["UploadId"]}
    sent = [scene.bucket.upload_part(**upload, PartNumber=number, Body=bytes(size)) for number, size in ((1, 5 << 20), (2, 1))]
    if scene.operation == "GetObjectAttributes":
        parts = [{"PartNumber": at, "ETag": part["ETag"], "ChecksumCRC32": part["ChecksumCRC32"]} for at, part in enumerate(sent, 1)]
        scene.bucket.complete_multipart_upload(**upload, MultipartUpload={"Parts": parts})
    scene.values |= upload
    pages = [scene(MaxParts=1), scene(PartNumberMarker=1)]
    assert [[part["PartNumber"] for part in page.get("ObjectParts", page)["Parts"]] for page in pages] == [[1], [2]]


@probe("BucketRegion", "ContinuationToken", "Delimiter", "FetchOwner", "KeyMarker", "Marker", "Prefix", "StartAfter")
@probe("MaxBuckets", "MaxKeys", "MaxUploads", "UploadIdMarker", "VersionIdMarker")
def listing(scene, name):
    if scene.operation == "ListBuckets":
        return bucket_listing(scene)
    for key in ("a/1", "a/1", "a/2", "b"):
        (scene.bucket.create_multipart_upload if "MaxUploads" in scene.members else scene.bucket.put_object)(Key=key)
    rows = {"ListMultipartUploads": "Uploads", "ListObjectVersions": "Versions"}.get(scene.operation, "Contents")
    everything = scene()[rows]
    if name == "FetchOwner":
        assert "Owner" not in everything[0] and scene(FetchOwner=True)[rows][0]["Owner"]["ID"] == "root"
    elif name in (narrowing := {"Delimiter": "/", "Marker": "a/2", "Prefix": "b", "StartAfter": "a/2"}):
        assert scene(**{name: narrowing[name]})[rows] == everything[-1:]
    else:
        paginator = scene.s3.get_paginator(botocore.xform_name(scene.operation))
        pages = paginator.paginate(Bucket=scene.bucket.name, PaginationConfig={"PageSize": 1})
        assert [page[rows] for page in pages] == [[row] for row in everything]


def bucket_listing(scene):
    names = [scene.bucket.name, f"{scene.bucket.name}-2"]
    scene.s3.create_bucket(Bucket=names[1])
    pages = scene.s3.get_paginator("list_buckets").paginate(Prefix=names[0], MaxBuckets=1, BucketRegion="us-east-1")
    assert [[row["Name"] for row in page["Buckets"]] for page in pages] == [names[:1], names[1:]]
    assert scene(BucketRegion="eu-west-1")["Buckets"] == []


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("model")
    yield from serve(folder, f"create_kms_keys = true\n[s3.notify.events]\nfile = '{folder}/events'")


@pytest.fixture(scope="module")
def client(server):
    s3 = checked(boto3_client(server.access))
    s3.create_bucket(Bucket="logs")
    return s3


@pytest.mark.parametrize("operation", long_except(SMOKE, OPERATIONS))
def test_each_parameter_is_honoured_or_refused(client, operation, subtests):
    for name in client.meta.service_model.operation_model(operation).input_shape.members:
        with subtests.test(name):
            PROBES[name](Scene(client, operation), name)


@pytest.mark.parametrize(
    ("setting", "code"),
    [
        ("BucketCors", "NoSuchCORSConfiguration"),
        ("BucketLifecycleConfiguration", "NoSuchLifecycleConfiguration"),
        ("BucketOwnershipControls", "OwnershipControlsNotFoundError"),
        ("BucketPolicy", "NoSuchBucketPolicy"),
        ("BucketTagging", "NoSuchTagSet"),
        ("PublicAccessBlock", "NoSuchPublicAccessBlockConfiguration"),
    ],
)
def test_a_deleted_setting_has_its_own_error(client, setting, code):
    scene = Scene(client, f"Get{setting}")
    scene.send(f"Delete{setting.removesuffix('Configuration')}")
    refused(code, scene)
