"""After `bixi migrate`, MinIO's users may do what they could there: never more, and less only where the command says so.

The long test asks a real MinIO; BIXI_POLICY_SEEDS=40 gives it more rounds. The others feed the command an export.
"""

import json
import os
import random
import shutil

import boto3
import pytest

import harness
import minio_rights
from buckets import Bucket, refused
from harness import Access, Server, boto3_client
from minio_rights import LOCKED, PLAIN, Minio, document, statement, write_export

SECRET = "their-secret"
ENABLED = {"secretKey": SECRET, "status": "enabled"}


def running(folder):
    server = Server(folder, 1)
    server.start()
    yield server
    server.stop()


@pytest.fixture
def new(tmp_path):
    yield from running(tmp_path / "new")


@pytest.fixture(scope="module")
def empty(tmp_path_factory):
    """An old store without buckets."""
    yield from running(tmp_path_factory.mktemp("empty"))


@pytest.fixture
def minio(tmp_path):
    if not (shutil.which("minio") and shutil.which("mc")):
        pytest.skip("needs minio and mc")
    store = Minio(tmp_path)
    with store.process:
        try:
            store.prepare()
            yield store
        finally:
            store.process.kill()


def migrate(new, old: Access, export, code=0) -> dict:
    keys = ("--access-key", old.access_key, "--secret-key", old.secret_key)
    done = new.command("migrate", old.endpoint, *keys, "--iam-export", str(export), "--output", "json")
    assert done.returncode == code, done.stderr
    return json.loads(done.stdout)


def as_user(new, key: str):
    return boto3_client(Access(new.s3, key, SECRET))


def attached(**policies: str) -> dict:
    return {name: {"policy": names} for name, names in policies.items()}


def random_identities(rng: random.Random) -> tuple:
    """The files of an export, and for each key the names by which a warning may speak of it."""
    policies = {f"p{number}": minio_rights.random_policy(rng) for number in range(14)}
    held = {f"user{number}": [f"p{number}"] for number in range(12)} | {"reader": ["readonly"], "writer": ["writeonly"]}
    held["user1"].append("p12")
    files = {
        "policies": policies,
        "users": dict.fromkeys(held, ENABLED),
        "user_mappings": attached(**{user: ",".join(names) for user, names in held.items()}),
        "groups": {"on": {"status": "enabled", "members": ["user2", "user3"]}, "off": {"status": "disabled", "members": ["user11"]}},
        "group_mappings": attached(on="p13"),
        "svcaccts": {},
    }
    subjects = {user: [user, *names, *(["p13"] if user in ("user2", "user3") else [])] for user, names in held.items()}
    for parent in ("user1", "user2", "user11", "admin"):
        key = f"key-of-{parent}"
        policy = None if parent == "user11" else minio_rights.random_policy(rng)
        # Bixi's root has no user name, so such a key of root would be withheld.
        while parent == "admin" and ":user" in json.dumps(policy):
            policy = minio_rights.random_policy(rng)
        files["svcaccts"][key] = ENABLED | {"accessKey": key, "parent": parent, "status": "on", "sessionPolicy": policy, "claims": {}}
        subjects[key] = [key, *subjects.get(parent, [])]
    return files, subjects


@pytest.mark.long
@pytest.mark.parametrize("seed", range(int(os.environ.get("BIXI_POLICY_SEEDS", "3"))))
def test_generated_policies_give_the_answers_of_minio(new, minio, seed):
    rng = random.Random(seed)
    files, subjects = random_identities(rng)
    export = minio.export_after_import(**files)
    public = {bucket: minio_rights.random_bucket_policy(rng, bucket) for bucket in (LOCKED, PLAIN)}
    for bucket, policy in public.items():
        boto3_client(minio.access).put_bucket_policy(Bucket=bucket, Policy=json.dumps(policy))
    warnings = [set(line.replace(",", " ").replace(";", " ").split()) for line in migrate(new, minio.access, export)["warnings"]]

    callers = {key: [Access(host, key, SECRET) for host in (minio.access.host, new.s3)] for key in ["", *subjects]}
    callers["root"], subjects[""] = [minio.access, new.access], [f"s3://{LOCKED}", f"s3://{PLAIN}"]
    versions, wrong, answers = [minio_rights.versions(access) for access in callers["root"]], [], []
    for caller, accesses in callers.items():
        for request in minio_rights.requests():
            there, here = (request.is_allowed(*store) for store in zip(accesses, versions))
            is_named = any(request.named_as in words and words & set(subjects.get(caller, [])) for words in warnings)
            # A batch may delete what MinIO let the request before it delete singly.
            is_no_gain = not here or (request.named_as == "DeleteObjects" and answers[-1])
            answers.append(there)
            if here != there and not (is_named and is_no_gain):
                wrong.append(f"{caller or 'anonymous'} {'gains' if here else 'loses'} {request}")
    (new.folder / "policies.json").write_text(json.dumps(files | {"public": public, "wrong": wrong}))
    assert not wrong, f"see {new.folder}/policies.json"
    assert 0.1 < sum(answers) / len(answers) < 0.9


def test_a_plain_action_covers_its_version_form_and_equal_sids_do_no_harm(new, empty, tmp_path):
    bucket = Bucket(new.client(), "Enabled")
    version = bucket.put("k")
    keeps = document(statement("Allow", ["*"], ["*"], Sid="Same"), statement("Deny", ["DeleteObject"], ["*"], Sid="Same"))
    reads = document(statement("Allow", ["GetObject", "ListBucket"], [f"{bucket.name}/*"]))
    users, mappings = {"keeper": ENABLED, "reader": ENABLED}, attached(keeper="keeps", reader="reads")
    export = write_export(tmp_path / "iam.zip", policies={"keeps": keeps, "reads": reads}, users=users, user_mappings=mappings)
    assert any("s3:ListAllMyBuckets" in line and "reader" in line for line in migrate(new, empty.access, export)["warnings"])
    bucket.s3 = as_user(new, "keeper")
    refused("AccessDenied", bucket.delete_object, Key="k", VersionId=version)
    bucket.s3 = as_user(new, "reader")
    assert (bucket.read("k", VersionId=version), bucket.versions()) == (b"x", [("k", version)])


def test_names_that_differ_by_case_stay_apart_in_every_run(new, empty, tmp_path):
    bucket = Bucket(new.client())
    bucket.put("k")
    export = write_export(
        tmp_path / "iam.zip",
        policies={name: document(statement("Allow", [action], ["*"])) for name, action in [("Job", "GetObject"), ("job", "PutObject")]},
        users={"Backup": ENABLED, "backup": ENABLED},
        groups={"Ops": {"status": "enabled", "members": ["Backup"]}, "ops": {"status": "enabled", "members": ["backup"]}},
        group_mappings=attached(Ops="Job", ops="job"),
    )
    for _ in range(2):
        assert any(line.startswith("user backup is named backup-") for line in migrate(new, empty.access, export)["warnings"])
        bucket.s3 = as_user(new, "Backup")
        refused("AccessDenied", bucket.put, "k", bucket.read("k"))
        bucket.s3 = as_user(new, "backup")
        bucket.put("k")
        refused("AccessDenied", bucket.read, "k")


def test_a_key_is_withheld_where_translation_fails_and_the_rest_arrives(new, empty, tmp_path):
    bucket, by_group = Bucket(new.client()), {"StringEquals": {"jwt:groups": "guests"}}
    policies = {
        "all": document(statement("Allow", ["*"], ["*"])),
        "guard": document(statement("Deny", ["PutObject"], ["*"], Condition=by_group)),
        "partly": document(statement("Allow", ["PutObject"], ["*"]), statement("Allow", ["GetObject"], ["*"], Condition=by_group)),
        "home": document(statement("Allow", ["*"], ["*/${aws:username}/*"])),
    }
    users = dict.fromkeys(["guarded", "member", "partial", "Twin", "twin", "paused"], ENABLED | {"news": 1}) | {"broken": {"secretKey": 7}}
    export = write_export(
        tmp_path / "iam.zip",
        policies=policies,
        users=users,
        user_mappings=attached(guarded="all,guard", member="all", partial="partly", Twin="home", twin="home", paused="all"),
        groups={"guests": {"status": "enabled", "members": ["member"]}, "off": {"status": "disabled", "members": ["paused"]}},
        group_mappings=attached(guests="guard"),
        svcaccts={"narrow": ENABLED | {"parent": "partial", "sessionPolicy": policies["guard"]}},
    )
    errors = "\n".join(migrate(new, empty.access, export, code=7)["errors"])
    for key in ("guarded", "member", "twin", "broken", "narrow", "paused"):
        assert (f"key {key} is withheld" in errors) == (key != "paused"), errors
        refused("InvalidAccessKeyId", as_user(new, key).put_object, Bucket=bucket.name, Key=f"{key}/k")
    assert 'policy partly, statement 2: Allow ["s3:GetObject"]' in errors
    for key in ("partial", "Twin"):
        as_user(new, key).put_object(Bucket=bucket.name, Key=f"{key}/k")


def test_what_exists_here_under_the_same_name_lends_no_rights(new, empty, tmp_path):
    bucket = Bucket(new.client())
    (tmp_path / "all.json").write_text(json.dumps(document(statement("Allow", ["*"], ["*"]))))
    for line in (f"policy create app {tmp_path}/all.json", "user create boss", "policy attach app --user boss"):
        done = new.command(*line.split())
        assert done.returncode == 0, done.stderr
    export = write_export(
        tmp_path / "iam.zip",
        policies={"app": document(statement("Allow", ["PutObject"], ["*"]))},
        users={"boss": ENABLED, "app": ENABLED},
        user_mappings=attached(boss="app", app="app"),
    )
    (error,) = migrate(new, empty.access, export, code=7)["errors"]
    assert error.startswith("key boss is withheld")
    refused("InvalidAccessKeyId", as_user(new, "boss").list_buckets)
    bucket.s3 = as_user(new, "app")
    bucket.put("k")
    refused("AccessDenied", bucket.read, "k")


def create_untranslated(new, name: str, policy: dict, *users: str) -> None:
    (new.folder / "policy.json").write_text(json.dumps(policy))
    new.command("policy", "create", name, new.folder / "policy.json", check=True)
    for user in users:
        new.command("user", "create", user, check=True)
        new.command("policy", "attach", name, "--user", user, check=True)


def test_an_untranslated_policy_that_others_hold_or_that_has_no_translation_is_an_error(new, empty, tmp_path):
    reads = document(statement("Allow", ["GetObject"], ["*"]))
    by_tags = {"ForAnyValue:StringEquals": {"s3:RequestObjectTagKeys": "team"}}
    guard = document(statement("Deny", ["*"], ["*"], Condition=by_tags))
    create_untranslated(new, "reads", reads, "app", "outsider")
    create_untranslated(new, "guard", guard, "guest")
    users, mappings = {"app": ENABLED, "guest": ENABLED}, attached(app="reads", guest="guard")
    export = write_export(tmp_path / "iam.zip", policies={"reads": reads, "guard": guard}, users=users, user_mappings=mappings)
    of_guard, of_reads = [line for line in migrate(new, empty.access, export, code=7)["errors"] if "untranslated" in line]
    assert "rewrite it" in of_guard and "detach it" in of_reads
    assert json.loads(new.command("policy", "show", "reads").stdout) == reads
    new.command("policy", "detach", "reads", "--user", "outsider", check=True)
    migrate(new, empty.access, export, code=7)
    assert b"s3:GetObjectVersion" in new.command("policy", "show", "reads").stdout


@pytest.mark.long
def test_a_rerun_translates_the_policies_that_the_previous_release_copied(minio, tmp_path, monkeypatch):
    key = "SERVICEACCOUNT000001"
    keeps = document(statement("Allow", ["*"], ["*"]), statement("Deny", ["DeleteObject", "PutObjectTagging"], ["*"]))
    narrow = ENABLED | {"accessKey": key, "parent": "keeper", "status": "on", "sessionPolicy": keeps, "claims": {}}
    files = {"policies": {"keeps": keeps}, "users": {"keeper": ENABLED}, "user_mappings": attached(keeper="keeps")}
    export = minio.export_after_import(**files, svcaccts={key: narrow}, groups={}, group_mappings={})
    public = statement("Allow", ["GetObject", "PutObject", "AbortMultipartUpload"], [f"{PLAIN}/*"], Principal={"AWS": ["*"]})
    boto3_client(minio.access).put_bucket_policy(Bucket=PLAIN, Policy=json.dumps(document(public)))
    new = Server(tmp_path / "new", 1)
    try:
        with monkeypatch.context() as patch:
            patch.setattr(harness, "program", lambda name="bixi": harness.previous_program(harness.LEVEL_12))
            new.start()
            migrate(new, minio.access, export)
            new.stop()
        new.start()
        new.command("cluster", "finalize", check=True)
        report = migrate(new, minio.access, export, code=7)
        replaced = [line.split(" is ")[0] for line in report["warnings"] if "its translation replaces it" in line]
        assert {"policy keeps", f"policy of s3://{PLAIN}"} <= set(replaced), report
        assert not any("is named" in line or "exists here" in line for line in report["warnings"]), report
        assert [line.split(" keeps ")[0] for line in report["errors"]] == [f"key {key}"]
        refused("AccessDenied", as_user(new, "keeper").delete_object, Bucket=PLAIN, Key="k", VersionId="null")
        assert "aws:PrincipalType" in new.client().get_bucket_policy(Bucket=PLAIN)["Policy"]
        root = {"aws_access_key_id": new.access.access_key, "aws_secret_access_key": new.access.secret_key}
        boto3.client("iam", "us-east-1", endpoint_url=new.endpoint, **root).delete_access_key(UserName="keeper", AccessKeyId=key)
        assert not any("untranslated" in line for line in migrate(new, minio.access, export)["warnings"])
        as_user(new, key).list_buckets()
    finally:
        new.kill()
