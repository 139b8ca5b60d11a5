"""After `bixi migrate`, MinIO's users may do what they could there: never more, and less only where the command says so.

The long test asks a real MinIO; BIXI_POLICY_SEEDS=40 gives it more rounds. The others feed the command an export.
"""

import json
import os
import random
import shutil

import pytest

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
