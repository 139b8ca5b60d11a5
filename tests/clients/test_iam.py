"""IAM through boto3, `aws iam` and `bixi user|policy`. Entities are made, read and destroyed as Terraform does it."""

import concurrent.futures
import json
import urllib.parse

import pytest

from buckets import Bucket, refused
from harness import Access, wait_for
from identities import Principal, new_account, policy, serve, statement, unique
from raw import Raw

READ = policy(statement("s3:List*"))
TRUST = policy(statement("sts:AssumeRole", None, Principal={"AWS": "*"}))
TAGS = [{"Key": "team", "Value": "a b"}]
BUILT_IN = "arn:aws:iam::aws:policy/AmazonS3ReadOnlyAccess"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("iam"))


@pytest.fixture
def root(server):
    return new_account(server)


@pytest.fixture
def access(root):
    return root.access


def post(sender: Principal, sign=True, **parameters):
    headers = {"content-type": "application/x-www-form-urlencoded"}
    return sender.raw.send("POST", "/", headers=headers, body=urllib.parse.urlencode(parameters).encode(), sign=sign)


@pytest.mark.parametrize("kind", ["User", "Group", "Role"])
def test_an_entity_reads_back_and_is_deleted_only_when_bare(root, kind):
    def call(operation, **more):
        return getattr(root.iam, operation.replace("~", kind.lower()))(**{f"{kind}Name": "Ann", **more})

    extra = {} if kind == "Group" else {"Tags": TAGS, "PermissionsBoundary": BUILT_IN}
    extra |= {"AssumeRolePolicyDocument": TRUST, "Description": "<d>", "MaxSessionDuration": 7200} if kind == "Role" else {}
    made = call("create_~", Path="/a/", **extra)[kind]
    assert made["Arn"] == root.arn.replace("root", f"{kind.lower()}/a/Ann")
    assert set(root.iam.meta.service_model.shape_for(kind).required_members) | set(extra) <= set(made)
    assert call("get_~")[kind] == made
    refused("EntityAlreadyExists", call, "create_~", **extra, **{f"{kind}Name": "ann"})
    if extra:
        assert call("list_~_tags")["Tags"] == TAGS
        call("untag_~", TagKeys=["TEAM"])
        call("delete_~_permissions_boundary")
        assert not {"Tags", "PermissionsBoundary"} & set(call("get_~")[kind])
    call("put_~_policy", PolicyName="p", PolicyDocument=READ)
    call("attach_~_policy", PolicyArn=BUILT_IN)
    assert call("get_~_policy", PolicyName="p")["PolicyDocument"] == json.loads(READ)
    assert call("list_~_policies")["PolicyNames"] == ["p"]
    assert call("list_attached_~_policies")["AttachedPolicies"][0]["PolicyArn"] == BUILT_IN
    assert root.iam.list_entities_for_policy(PolicyArn=BUILT_IN)[f"Policy{kind}s"][0][f"{kind}Id"] == made[f"{kind}Id"]
    for removal, which in (("delete_~_policy", {"PolicyName": "p"}), ("detach_~_policy", {"PolicyArn": BUILT_IN})):
        refused("DeleteConflict", call, "delete_~")
        call(removal, **which)
        refused("NoSuchEntity", call, removal, **which)
    call("delete_~")
    refused("NoSuchEntity", call, "get_~")


def test_a_groups_managed_policy_follows_its_default_version(root):
    iam, user = root.iam, root.new_user()
    arn = {"PolicyArn": iam.create_policy(PolicyName="p", PolicyDocument=READ)["Policy"]["Arn"]}
    iam.create_group(GroupName="old")
    iam.attach_group_policy(GroupName="old", **arn)
    refused("AccessDenied", user.s3.list_buckets)
    iam.add_user_to_group(GroupName="old", UserName=user.name)
    iam.update_group(GroupName="old", NewGroupName="new")
    iam.update_user(UserName=user.name, NewUserName="renamed")
    assert [row["UserName"] for row in iam.get_group(GroupName="new")["Users"]] == ["renamed"]
    refused("AccessDenied", Bucket, user.s3)
    for _ in range(4):
        iam.create_policy_version(**arn, PolicyDocument=policy(statement("s3:CreateBucket")), SetAsDefault=True)
    refused("LimitExceeded", iam.create_policy_version, **arn, PolicyDocument=READ)
    refused("DeleteConflict", iam.delete_policy_version, **arn, VersionId="v5")
    bucket = Bucket(user.s3)
    iam.set_default_policy_version(**arn, VersionId="v1")
    iam.delete_policy_version(**arn, VersionId="v5")
    assert [row["VersionId"] for row in iam.list_policy_versions(**arn)["Versions"]] == ["v4", "v3", "v2", "v1"]
    assert [row["Name"] for row in user.s3.list_buckets()["Buckets"]] == [bucket.name]
    iam.remove_user_from_group(GroupName="new", UserName="renamed")
    refused("AccessDenied", bucket.names)


def test_tags_of_a_new_bucket_need_a_right_of_their_own(root):
    request = {"Bucket": unique("tagged"), "CreateBucketConfiguration": {"Tags": TAGS}}
    refused("AccessDenied", root.new_user(statement("s3:CreateBucket")).s3.create_bucket, **request)
    root.new_user(statement(["s3:CreateBucket", "s3:TagResource"])).s3.create_bucket(**request)
    assert root.s3.get_bucket_tagging(Bucket=request["Bucket"])["TagSet"] == TAGS


def test_a_user_manages_only_its_own_keys(root):
    user = root.new_user(statement("iam:*AccessKey*", "arn:aws:iam::*:user/${aws:username}"))
    refused("AccessDenied", user.iam.create_access_key, UserName=root.new_user().name)
    refused("AccessDenied", user.iam.create_access_key, UserName="missing")
    second = user.holder(user.iam.create_access_key()["AccessKey"])
    key = {"AccessKeyId": second.access.access_key}
    refused("LimitExceeded", user.iam.create_access_key)
    assert second.arn == user.arn
    wait_for("the use is noted", lambda: user.iam.get_access_key_last_used(**key)["AccessKeyLastUsed"]["ServiceName"] == "sts")
    user.iam.update_access_key(**key, Status="Inactive")
    refused("InvalidAccessKeyId", second.s3.list_buckets)
    refused("InvalidClientTokenId", second.sts.get_caller_identity)
    user.iam.delete_access_key(**key)
    assert [row["AccessKeyId"] for row in user.iam.list_access_keys()["AccessKeyMetadata"]] == [user.access.access_key]


def test_a_delegated_administrator_cannot_pass_its_boundary(root):
    admin = root.new_user(statement("iam:*", Condition={"StringEquals": {"iam:PermissionsBoundary": BUILT_IN}}))
    refused("AccessDenied", admin.iam.create_user, UserName="free")
    assert post(admin, Action="CreateAccessKey", UserName=admin.name, PermissionsBoundary=BUILT_IN).status == 403
    arn = admin.iam.create_user(UserName="bound", PermissionsBoundary=BUILT_IN)["User"]["Arn"]
    bound = admin.holder(admin.iam.create_access_key(UserName="bound")["AccessKey"])
    admin.entitle(bound, statement("*"), statement("s3:GetObject", effect="Deny"))
    refused("AccessDenied", Bucket, bound.s3)
    results = root.iam.simulate_principal_policy(
        PolicySourceArn=arn, ActionNames=["s3:ListBucket", "s3:PutObject", "s3:GetObject"]
    )
    assert [row["EvalDecision"] for row in results["EvaluationResults"]] == ["allowed", "implicitDeny", "explicitDeny"]


def test_s3_control_is_refused_so_that_terraform_falls_back_to_s3(root):
    path, headers = f"/v20180820/tags/arn:aws:s3:::{Bucket(root.s3).name}", {"x-amz-account-id": root.arn.split(":")[4]}
    for method in ("GET", "POST", "DELETE"):
        answer = root.raw.send(method, path, headers=headers)
        assert (answer.status, answer.code) == (405, "MethodNotAllowed") and b"<ErrorResponse" in answer.body
    assert root.raw.send("GET", path).code == "NoSuchBucket"


def test_no_key_from_iam_or_sts_operates_the_cluster(server, root):
    operator, bucket = Principal(server.access), Bucket(root.s3)
    keys = operator.iam.create_access_key()["AccessKey"], operator.sts.get_session_token()["Credentials"]
    for holder in (operator.new_user(statement("*")), *map(operator.holder, keys)):
        holder.s3.list_buckets()
        refused("AccessDenied", holder.s3.list_objects_v2, Bucket=bucket.name)
        admin = Raw(Access(server.admin, holder.access.access_key, holder.access.secret_key))
        headers = {"x-amz-security-token": holder.token} if holder.token else {}
        assert {admin.send("GET", path, headers=headers).status for path in ("/v1/keys", "/v1/status")} <= {400, 403}
    assert post(root, Action="ListUsers", BixiAccount="root").code == "AccessDenied"


def test_an_imported_key_keeps_its_restriction(server, root):
    key = {"AccessKeyId": unique("old"), "SecretAccessKey": "old secret", "UserName": root.new_user(statement("*")).name}
    asked, operator = {"Action": "ImportAccessKey", "BixiAccount": root.name, "Policy": READ, **key}, Principal(server.access)
    assert [post(sender, **asked).status for sender in (root, operator, operator)] == [403, 200, 409]
    assert post(operator, **asked | {"AccessKeyId": root.access.access_key}).status == 409
    old = root.holder(key)
    old.s3.list_buckets()
    for call in (lambda: Bucket(old.s3), old.iam.create_access_key, old.sts.get_session_token):
        refused("AccessDenied", call)


def test_bad_input_changes_nothing(root):
    role = {"Action": "CreateRole", "RoleName": "r", "AssumeRolePolicyDocument": TRUST}
    for code, change in [
        ("InvalidAction", {"Action": "<Fly>"}),
        ("ValidationError", {"RoleName": "a/b"}),
        ("ValidationError", {"Path": "a"}),
        ("ValidationError", {"MaxSessionDuration": "-1"}),
        ("ValidationError", {"Tags.member.1.Key": "k"}),
        ("NoSuchEntity", {"PermissionsBoundary": BUILT_IN + "x"}),
        ("MalformedPolicyDocument", {"AssumeRolePolicyDocument": READ}),
        ("MalformedPolicyDocument", {"AssumeRolePolicyDocument": '{"a":' * 1000}),
        ("MissingAuthenticationToken", {"sign": False}),
    ]:
        assert post(root, **role | change).code == code, change
    forged = root.holder({"AccessKeyId": root.access.access_key, "SecretAccessKey": "wrong"})
    assert post(forged, **role).code == "SignatureDoesNotMatch"
    refused("AccessDenied", root.iam.delete_policy, PolicyArn=BUILT_IN)
    assert root.iam.list_roles()["Roles"] == []


def test_users_made_at_once_are_listed_in_pages_after_a_restart(server, root):
    names = [f"user{number:03}" for number in range(270)]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        assert set(pool.map(lambda name: post(root, Action="CreateUser", UserName=name).status, names)) == {200}
    server.kill()
    server.start()
    pages = list(root.iam.get_paginator("list_users").paginate())
    assert (len(pages), [row["UserName"] for page in pages for row in page["Users"]]) == (3, names)


def test_the_command_lines_of_bixi_and_aws_see_the_same_users(server, root, run, tmp_path):
    def bixi(*argv, code=0):
        done = server.command(*argv, "--account", root.name, "-o", "json")
        assert done.returncode == code, done
        return json.loads(done.stdout or "{}")

    (tmp_path / "read.json").write_text(READ)
    bixi("policy", "create", "read", str(tmp_path / "read.json"))
    assert bixi("policy", "show", "read") == json.loads(READ)
    bixi("user", "create", "ann", "--dry-run", code=8)
    key = bixi("user", "create", "ann", "--policy", "readwrite")
    Bucket(Principal(Access(server.endpoint, key["access_key"], key["secret_key"])).s3)
    bixi("policy", "attach", "read", "--user", "ann")
    bixi("policy", "detach", "readwrite", "--user", "ann")
    run(
        "aws",
        "--endpoint-url",
        server.endpoint,
        "iam",
        "put-user-policy",
        "--user-name=ann",
        "--policy-name=p",
        "--policy-document",
        READ,
    )
    assert [(row["user"], row["policies"]) for row in bixi("user", "list")["users"]] == [("ann", ["read"])]
    bixi("policy", "delete", "read", code=4)
    bixi("user", "delete", "ann")
    bixi("policy", "delete", "read")
    assert "read" not in [row["policy"] for row in bixi("policy", "list")["policies"]]
