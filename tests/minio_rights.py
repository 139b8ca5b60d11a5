"""Random policies in MinIO's dialect, the requests that tell them apart, and a real MinIO to ask."""

import base64
import dataclasses
import hashlib
import json
import os
import pathlib
import random
import subprocess
import zipfile

from harness import Access, boto3_client, free_port, wait_for
from raw import Raw

LOCKED, PLAIN = "box", "web-logs"
ACTIONS = """* Get* Put* Delete* List* *Object *Tagging GetObject GetObject GetObjectVersion PutObject PutObject DeleteObject
    DeleteObjectVersion ListBucket ListBucket ListBucketVersions ListAllMyBuckets GetBucketLocation GetObjectTagging
    GetObjectVersionTagging PutObjectTagging DeleteObjectTagging PutObjectRetention GetObjectRetention GetObjectLegalHold
    GetBucketPolicy PutBucketPolicy DeleteBucket CreateBucket AbortMultipartUpload ListBucketMultipartUploads""".split()  # noqa: SIM905
RESOURCES = ["*", "*", "*/*", "box", "box/", "box/*", "box/*", "box*", "bo?", "box?", "b*x/*", "*-logs", "*-logs/*", "web-logs/*"]
RESOURCES += ["box/pub/*", "box/secret/*", "*/secret/*", "box/pub", "*/a", "*/home/${aws:username}/*", "box/home/${aws:userid}/*"]
# Conditions that MinIO accepts with any action.
CONDITIONS = [
    {"IpAddress": {"aws:SourceIp": "127.0.0.0/8"}},
    {"NotIpAddress": {"aws:SourceIp": "127.0.0.0/8"}},
    {"Bool": {"aws:SecureTransport": "false"}},
    {"StringLike": {"aws:Referer": "*"}},
    {"StringLike": {"aws:Referer": "http://app.*"}},
    {"StringNotLike": {"aws:Referer": "*"}},
    {"StringNotEquals": {"aws:Referer": ""}},
    {"ForAllValues:StringEquals": {"aws:Referer": "http://app.test"}},
    {"Null": {"aws:Referer": "true"}},
    {"Null": {"aws:UserAgent": "false"}},
    {"StringLike": {"aws:userid": "user1*"}},
    {"StringNotLike": {"ldap:username": "user*2"}},
    {"DateGreaterThan": {"aws:CurrentTime": "2020-01-01T00:00:00Z"}},
    {"StringEquals": {"s3:authType": "REST-HEADER"}},
]
CONDITIONS_OF_ACTION = {
    "ListBucket": [
        {"StringLike": {"s3:prefix": "pub/*"}},
        {"StringNotEquals": {"s3:prefix": ["", "pub/"]}},
        {"StringLike": {"s3:prefix": "home/${aws:username}/*"}},
        {"BinaryEquals": {"s3:prefix": "cHViLw=="}},
        {"NumericNotEquals": {"s3:max-keys": "5"}},
        {"NumericLessThan": {"s3:max-keys": "10"}},
        {"Null": {"s3:prefix": "true"}},
    ],
    "GetObject": [
        {"StringEquals": {"s3:ExistingObjectTag/team": "red"}},
        {"StringNotEquals": {"s3:ExistingObjectTag/team": "red"}},
    ],
    "DeleteObject": [{"StringEquals": {"s3:versionid": "null"}}, {"Null": {"s3:versionid": "false"}}],
    "PutObject": [
        {"StringEquals": {"s3:RequestObjectTag/team": "red"}},
        {"ForAllValues:StringEquals": {"s3:RequestObjectTagKeys": "team"}},
        {"ForAllValues:StringNotEquals": {"s3:RequestObjectTagKeys": "team"}},
        {"ForAnyValue:StringNotEquals": {"s3:RequestObjectTagKeys": "team"}},
    ],
}
# On a read, MinIO puts the stored tags into s3:RequestObjectTagKeys. That has no translation, and the key is withheld.
CONDITIONS_OF_ACTION["*"] = [one for some in CONDITIONS_OF_ACTION.values() for one in some if "TagKeys" not in str(one)]
TAGS = b"<Tagging><TagSet><Tag><Key>team</Key><Value>red</Value></Tag></TagSet></Tagging>"
RETENTION = b"<Retention><Mode>GOVERNANCE</Mode><RetainUntilDate>2090-01-01T00:00:00Z</RetainUntilDate></Retention>"


def document(*statements: dict) -> dict:
    return {"Version": "2012-10-17", "Statement": list(statements)}


def statement(effect: str, actions: list, resources: list, **more) -> dict:
    arns = [f"arn:aws:s3:::{resource}" for resource in resources]
    return {"Effect": effect, "Action": [f"s3:{action}" for action in actions], "Resource": arns, **more}


def random_statement(rng: random.Random, effect: str, resources: list) -> dict:
    actions = [rng.choice(list(CONDITIONS_OF_ACTION))] if rng.random() < 0.5 else rng.sample(ACTIONS, rng.randint(1, 4))
    made = statement(effect, actions, rng.sample(resources, rng.randint(1, 2)), Sid=rng.choice(["", "Same"]))
    if len(actions) == 1 and actions[0] in CONDITIONS_OF_ACTION and rng.random() < 0.5:
        made["Condition"] = rng.choice(CONDITIONS_OF_ACTION[actions[0]])
    elif rng.random() < 0.25:
        made["Condition"] = rng.choice(CONDITIONS)
    return made


def random_policy(rng: random.Random) -> dict:
    """Without NotAction, with which MinIO fails to export."""
    statements = [random_statement(rng, rng.choice(["Allow", "Deny"]), RESOURCES) for _ in range(rng.randint(1, 3))]
    if rng.random() < 0.15:
        statements[0]["NotResource"] = statements[0].pop("Resource")
    first = statement("Allow", ["*"], ["*"]) if rng.random() < 0.4 else random_statement(rng, "Allow", RESOURCES)
    return document(first, *statements)


def random_bucket_policy(rng: random.Random, bucket: str) -> dict:
    """MinIO wants a bucket among the resources of a bucket's actions, and an object among those of an object's."""
    statements = []
    for effect in ["Allow", "Allow", "Allow", "Deny", "Deny"]:
        made = random_statement(rng, effect, [f"{bucket}/{keys}" for keys in ("*", "pub/*", "secret/*", "*/a")])
        made["Resource"].append(f"arn:aws:s3:::{bucket}")
        made["Principal"] = {"AWS": [rng.choice(["*", "*", "*", "*", "user1"])]}
        statements.append(made)
    return document(*statements)


@dataclasses.dataclass
class Request:
    """Its answer does not depend on earlier ones. `named_as` is the action by which a warning may excuse a refusal."""

    method: str
    path: str
    query: dict = dataclasses.field(default_factory=dict)
    headers: dict = dataclasses.field(default_factory=dict)
    body: bytes = b""
    named_as: str = ""

    def is_allowed(self, access: Access, versions: dict) -> bool:
        query = [(name, versions[self.path] if value == "VERSION" else value) for name, value in self.query.items()]
        digest = {"content-md5": base64.b64encode(hashlib.md5(self.body).digest()).decode()} if self.body else {}
        answer = Raw(access).send(self.method, self.path, query, self.headers | digest, self.body, sign=bool(access.access_key))
        assert answer.status < 500 and answer.code != "SignatureDoesNotMatch", (self, answer)
        return answer.status != 403 and b"AccessDenied" not in answer.body


def requests() -> list:
    version, referer = {"versionId": "VERSION"}, {"referer": "http://app.test"}
    made = [Request("GET", "/", named_as="s3:ListAllMyBuckets")]
    for bucket in (f"/{LOCKED}", f"/{PLAIN}"):
        listings = [{}, {"prefix": "pub/", "max-keys": "5"}, {"prefix": "home/user1/", "max-keys": "50"}]
        settings = ["location", "policy", "acl", "versioning", "uploads", "cors", "tagging", "object-lock", "website"]
        made += [Request("GET", bucket, query) for query in [*listings, *({name: ""} for name in settings)]]
        made += [
            Request("GET", bucket, {"versions": ""}, named_as="s3:ListBucketVersions"),
            Request("HEAD", bucket, named_as="s3:HeadBucket"),
            Request("PUT", bucket, {"policy": ""}, body=b"{"),
            Request("DELETE", bucket, {"lifecycle": ""}),
            Request("DELETE", bucket),
            Request("PUT", f"{bucket}/home/user1/new"),
            Request("PUT", f"{bucket}/pub/"),
        ]
        for folder in (f"{bucket}/pub", f"{bucket}/secret"):
            deletion = f"<Delete><Object><Key>{folder.split('/')[2]}/gone</Key><VersionId>null</VersionId></Object></Delete>"
            made += [
                Request("GET", f"{folder}/a"),
                Request("GET", f"{folder}/a", version, referer),
                Request("GET", f"{folder}/a", {"tagging": ""} | version),
                Request("PUT", f"{folder}/new", headers=referer),
                Request("PUT", f"{folder}/new", headers={"x-amz-tagging": "team=red&cost=1"}),
                Request("DELETE", f"{folder}/gone"),
                Request("DELETE", f"{folder}/gone", {"versionId": "null"}),
                Request("POST", bucket, {"delete": ""}, body=deletion.encode(), named_as="DeleteObjects"),
            ]
        made += [
            Request("PUT", f"{bucket}/pub/a", {"tagging": ""} | version, body=TAGS),
            Request("DELETE", f"{bucket}/secret/a", {"tagging": ""} | version),
            Request("POST", f"{bucket}/pub/parts", {"uploads": ""}),
        ]
    return made + [
        Request("GET", f"/{LOCKED}/pub/a", {"acl": ""}, named_as="s3:GetObjectAcl"),
        Request("PUT", f"/{LOCKED}/pub/held", headers={"x-amz-object-lock-legal-hold": "ON"}, body=b"x"),
        Request("PUT", f"/{LOCKED}/pub/copy", headers={"x-amz-copy-source": f"/{PLAIN}/secret/a"}),
        Request("GET", f"/{LOCKED}/pub/a", {"retention": ""}),
        Request("GET", f"/{LOCKED}/pub/a", {"legal-hold": ""}),
        Request("PUT", f"/{LOCKED}/pub/a", {"retention": ""}, body=RETENTION),
    ]


def versions(access: Access) -> dict:
    """The ids of the objects that `requests` reads, by path."""
    s3 = boto3_client(access)
    return {
        f"/{bucket}/{key}": s3.head_object(Bucket=bucket, Key=key).get("VersionId", "null")
        for bucket in (LOCKED, PLAIN)
        for key in ("pub/a", "secret/a")
    }


def write_export(path: pathlib.Path, **files: dict) -> pathlib.Path:
    """An archive as `mc admin cluster iam export` writes it."""
    with zipfile.ZipFile(path, "w") as archive:
        for name, content in files.items():
            archive.writestr(f"iam-assets/{name}.json", json.dumps(content))
    return path


class Minio:
    """A real MinIO with the two buckets."""

    def __init__(self, folder: pathlib.Path):
        self.folder, self.access = folder, Access(f"127.0.0.1:{free_port()}", "admin", "old-secret")
        settings = {"ROOT_USER": "admin", "ROOT_PASSWORD": "old-secret", "UPDATE": "off", "BROWSER": "off"}
        self.environment = os.environ | {f"MINIO_{name}": value for name, value in settings.items()}
        self.environment |= {"HOME": str(folder), "MC_HOST_old": f"http://admin:old-secret@{self.access.host}"}
        argv = ["minio", "server", folder / "data", "--quiet", "--address", self.access.host]
        self.process = subprocess.Popen(argv, env=self.environment)

    def prepare(self) -> None:
        wait_for("MinIO", lambda: self.mc("admin", "user", "list", "old").returncode == 0, pause=0.3)
        s3 = boto3_client(self.access)
        for bucket in (LOCKED, PLAIN):
            s3.create_bucket(Bucket=bucket, ObjectLockEnabledForBucket=bucket == LOCKED)
            s3.put_object(Bucket=bucket, Key="pub/a", Body=b"a", Tagging="team=red")
            s3.put_object(Bucket=bucket, Key="secret/a", Body=b"a")

    def mc(self, *argv) -> subprocess.CompletedProcess:
        return subprocess.run(["mc", *argv], cwd=self.folder, env=self.environment, capture_output=True, text=True, check=False)

    def export_after_import(self, **files: dict) -> pathlib.Path:
        """Gives MinIO these identities, and returns its own export of them."""
        commands = [["cluster", "iam", "import", "old", write_export(self.folder / "made.zip", **files)]]
        commands += [["group", "disable", "old", name] for name, group in files["groups"].items() if group["status"] == "disabled"]
        for argv in [*commands, ["cluster", "iam", "export", "old"]]:
            done = self.mc("admin", *argv)
            assert done.returncode == 0, done.stderr
        return self.folder / "old-iam-info.zip"
