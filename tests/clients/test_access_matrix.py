"""Every operation, by every kind of caller, under bucket policies, identity policies and ACLs.

The rows are written from AWS's list of the permissions that operations need. Settings are sent with an empty body, so
a request that is allowed gets as far as a 400 and changes nothing.
"""

import base64
import hashlib
import pathlib
import re
import urllib.parse

import pytest

from buckets import Bucket
from identities import new_account, policy, serve, statement

SETTINGS = {
    "accelerate": "AccelerateConfiguration",
    "cors": "BucketCORS",
    "encryption": "EncryptionConfiguration",
    "lifecycle": "LifecycleConfiguration",
    "logging": "BucketLogging",
    "notification": "BucketNotification",
    "object-lock": "BucketObjectLockConfiguration",
    "ownershipControls": "BucketOwnershipControls",
    "policy": "BucketPolicy",
    "publicAccessBlock": "BucketPublicAccessBlock",
    "replication": "ReplicationConfiguration",
    "requestPayment": "BucketRequestPayment",
    "tagging": "BucketTagging",
    "versioning": "BucketVersioning",
    "website": "BucketWebsite",
}
REMOVABLE = ["cors", "encryption", "lifecycle", "ownershipControls", "publicAccessBlock", "replication", "tagging"]

# Method, target and header; the actions that it needs; the ACL grant that does as well, on the bucket or the key.
ROWS = [
    *[(f"{verb.upper()} ?{name}", verb + action, "") for name, action in SETTINGS.items() for verb in ("Get", "Put")],
    *[(f"DELETE ?{name}", f"Put{SETTINGS[name]}", "") for name in REMOVABLE],
    ("DELETE ?policy", "DeleteBucketPolicy", ""),
    ("DELETE ?website", "DeleteBucketWebsite", ""),
    ("GET ?policyStatus", "GetBucketPolicyStatus", ""),
    ("GET ?location", "GetBucketLocation", ""),
    ("DELETE ?", "DeleteBucket", ""),
    ("HEAD ?", "ListBucket", "bucket read"),
    ("GET ?", "ListBucket", "bucket read"),
    ("GET ?list-type=2", "ListBucket", "bucket read"),
    ("GET ?versions", "ListBucketVersions", "bucket read"),
    ("GET ?uploads", "ListBucketMultipartUploads", "bucket read"),
    ("GET ?acl", "GetBucketAcl", "bucket read-acp"),
    ("PUT ?acl", "PutBucketAcl", "bucket write-acp"),
    *[
        (request.replace("~", query), action.replace("~", word), grant)
        for query, word in (("", ""), ("versionId={version}", "Version"))
        for request, action, grant in [
            ("GET key?~", "GetObject~", "key read"),
            ("HEAD key?~", "GetObject~", "key read"),
            ("GET key?attributes&~ x-amz-object-attributes:ETag", "GetObject~", "key read"),
            ("GET key?acl&~", "GetObject~Acl", "key read-acp"),
            ("PUT key?acl&~", "PutObject~Acl", "key write-acp"),
            ("GET key?tagging&~", "GetObject~Tagging", ""),
            ("PUT key?tagging&~", "PutObject~Tagging", ""),
            ("DELETE key?tagging&~", "DeleteObject~Tagging", ""),
            ("PUT new? x-amz-copy-source:{bucket}/key?~", "PutObject GetObject~", "bucket write,key read"),
            (
                "PUT new?partNumber=1&uploadId={upload} x-amz-copy-source:{bucket}/key?~",
                "PutObject GetObject~",
                "bucket write,key read",
            ),
        ]
    ],
    ("GET key?retention", "GetObjectRetention", ""),
    ("PUT key?retention", "PutObjectRetention", ""),
    ("PUT key?retention x-amz-bypass-governance-retention:true", "PutObjectRetention BypassGovernanceRetention", ""),
    ("GET key?legal-hold", "GetObjectLegalHold", ""),
    ("PUT key?legal-hold", "PutObjectLegalHold", ""),
    ("PUT key?encryption", "UpdateObjectEncryption", ""),
    ("POST key?restore", "RestoreObject", ""),
    ("PUT new?", "PutObject", "bucket write"),
    ("PUT new? x-amz-acl:public-read", "PutObject PutObjectAcl", "bucket write"),
    ("PUT new? x-amz-tagging:a=b", "PutObject PutObjectTagging", "bucket write"),
    ("PUT new? x-amz-object-lock-mode:GOVERNANCE", "PutObject PutObjectRetention", ""),
    ("PUT new? x-amz-object-lock-legal-hold:ON", "PutObject PutObjectLegalHold", ""),
    ("POST new?uploads", "PutObject", "bucket write"),
    ("PUT new?partNumber=1&uploadId={upload}", "PutObject", "bucket write"),
    ("POST new?uploadId={upload}", "PutObject", "bucket write"),
    ("GET new?uploadId={upload}", "ListMultipartUploadParts", "bucket write"),
    ("DELETE new?uploadId={upload}", "AbortMultipartUpload", "bucket write"),
    ("DELETE new?", "DeleteObject", "bucket write"),
    ("POST ?delete", "DeleteObject", "bucket write"),
    ("DELETE new?versionId=null", "DeleteObjectVersion", ""),
    ("DELETE new?versionId=null x-amz-bypass-governance-retention:true", "DeleteObjectVersion BypassGovernanceRetention", ""),
]
# These run only in the long suite. An allowed rename gets as far as its condition, and an append as far as the versioning.
LONG_ROWS = [
    (
        "PUT new?renameObject x-amz-rename-source:key x-amz-rename-source-if-match:other",
        "PutObject DeleteObject GetObject",
        "bucket write,key read",
    ),
    ("PUT key? x-amz-write-offset-bytes:1", "PutObject", "bucket write"),
    ("PUT new? x-amz-website-redirect-location:/key", "PutObject", "bucket write"),
]
CASES = [pytest.param(*row, id=row[0], marks=[pytest.mark.long] if row in LONG_ROWS else []) for row in ROWS + LONG_ROWS]
DELETE = b"<Delete><Object><Key>new</Key></Object></Delete>"
EVERYBODY = "uri=http://acs.amazonaws.com/groups/global/AllUsers"
# The bucket's account has "owner", "idle" without policies and "user"; another account has "other" and "guest".
ALL = {"owner", "idle", "user", "other", "guest", "anonymous"}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    """With several reactors, because a right that one of them takes away must be gone on all."""
    yield from serve(tmp_path_factory.mktemp("matrix"), "", "--threads", "3")


@pytest.fixture(scope="module")
def callers(server):
    owner, other = new_account(server), new_account(server)
    users = {"idle": owner.new_user(), "user": owner.new_user(), "guest": other.new_user()}
    return {"owner": owner, "other": other, "anonymous": other, **users}


class Cells:
    """One request against a bucket of its own."""

    def __init__(self, callers: dict, request: str):
        self.callers, self.policy = callers, None
        self.bucket = bucket = Bucket(callers["owner"].s3, "Enabled", ObjectOwnership="ObjectWriter")
        upload = bucket.create_multipart_upload(Key="new")["UploadId"]
        self.method, target, *headers = request.format(bucket=bucket.name, version=bucket.put("key"), upload=upload).split()
        self.key, self.query = target.split("?")
        self.headers = dict(header.rstrip("?").split(":") for header in headers)
        self.resource = f"arn:aws:s3:::{bucket.name}" + ("/*" if self.key or self.query == "delete" else "")

    def set_users(self, *statements):
        self.callers["owner"].entitle(self.callers["user"], *statements)
        self.callers["other"].entitle(self.callers["guest"], *statements)

    def set_policy(self, *statements):
        self.policy = policy(*statements)
        self.bucket.put_bucket_policy(Policy=self.policy)

    def set_grants(self, grants: set, grantee: str):
        for where, key in (("bucket", ""), ("key", "key")):
            headers = {f"x-amz-grant-{grant.split()[1]}": grantee for grant in grants if grant.startswith(where)}
            answer = self.callers["owner"].raw.send(
                "PUT", f"/{self.bucket.name}/{key}", [("acl", "")], headers or {"x-amz-acl": "private"}
            )
            assert answer.status == 200, answer

    def is_allowed(self, name: str) -> bool:
        body = DELETE if self.query == "delete" else b""
        headers = {**self.headers, "content-md5": base64.b64encode(hashlib.md5(body).digest()).decode()}
        query = urllib.parse.parse_qsl(self.query, keep_blank_values=True)
        path = f"/{self.bucket.name}/{self.key}"
        answer = self.callers[name].raw.send(self.method, path, query, headers, body, sign=name != "anonymous")
        assert answer.status < 500 or answer.code == "NotImplemented", answer
        if self.policy and (self.method, self.query) == ("DELETE", "policy"):
            self.bucket.put_bucket_policy(Policy=self.policy)
        return answer.status != 403 and b"AccessDenied" not in answer.body

    def allowed(self) -> set:
        return set(filter(self.is_allowed, sorted(ALL)))


@pytest.mark.parametrize(("sent", "needed", "grants"), CASES)
def test_each_cell_of_the_matrix_has_the_right_answer(callers, sent, needed, grants):
    cells, actions = Cells(callers, sent), [f"s3:{name}" for name in needed.split()]
    allow = statement(actions, cells.resource)
    cells.set_users(allow)
    assert cells.allowed() == {"owner", "user"}, "identity policies open only their own account's buckets"

    grants = set(filter(None, grants.split(",")))
    every_grant = {f"{where} {what}" for where in ("bucket", "key") for what in ("read", "write", "read-acp", "write-acp")}
    cells.set_grants(every_grant - set(sorted(grants)[-1:]), EVERYBODY)
    assert cells.allowed() == {"owner", "user"}, "other grants do not help"
    if grants:
        cells.set_grants(grants, EVERYBODY)
        assert cells.allowed() == ALL - {"idle"}
        cells.set_grants(grants, f"id={callers['other'].name}")
        assert cells.allowed() == ALL - {"idle", "anonymous"}
    cells.set_grants(set(), "")

    cells.set_policy({**allow, "Principal": {"AWS": [callers["guest"].arn, callers["owner"].arn]}})
    assert cells.allowed() == {"owner", "user", "guest"}
    for action in actions:
        cells.set_policy(statement("s3:*", Principal="*"), statement(action, cells.resource, "Deny", Principal="*"))
        assert cells.allowed() == ({"owner"} if action.endswith("BucketPolicy") else set()), f"{action} is denied"
    cells.set_policy({**allow, "Principal": "*"})
    cells.set_users({"Effect": "Allow", "NotAction": actions[-1], "Resource": "*"})
    assert cells.allowed() == ALL - {"guest"}, "another account's user needs both accounts"
    cells.set_users(allow, statement(actions[-1], effect="Deny"))
    assert cells.allowed() == ALL - {"user", "guest"}, "the bucket's Allow does not skip a user's Deny"


def test_every_action_of_the_operation_table_has_a_row():
    source = pathlib.Path(__file__).parents[2] / "s3-gateway/src"
    tables = (source / "authorization/permissions.rs").read_text() + (source / "operations/settings/mod.rs").read_text()
    covered = {action for _, needed, _ in ROWS for action in needed.split()}
    # test_iam.py has those that are about no existing bucket.
    elsewhere = {"CreateBucket", "ListAllMyBuckets", "TagResource"}
    assert set(re.findall(r'"s3:([A-Z]\w+)"', tables)) - covered == elsewhere
