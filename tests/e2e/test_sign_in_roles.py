"""What a person may do after signing in, and for how long. None of it depends on the kind of provider."""

import json
import pathlib
import time

import pytest

from buckets import Bucket, refused
from harness import wait_for
from identities import Principal, new_account, policy, statement, unique
from machines import DRY_RUN, NOT_FOUND, NOT_PERMITTED, USAGE
from providers import OwnProvider, SignInServer, fetch, refusal
from tenants import Caller

pytestmark = pytest.mark.long

OPENAPI = pathlib.Path(__file__).parents[2] / "docs/openapi.json"


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    with OwnProvider(tmp_path_factory.mktemp("provider")) as provider:
        yield provider


@pytest.fixture(scope="module")
def server(tmp_path_factory, provider):
    with SignInServer(tmp_path_factory.mktemp("server")) as server:
        server.start_with(oidc=provider.settings())
        yield server


@pytest.fixture
def group() -> str:
    return unique("group")


@pytest.fixture
def member(server, provider, group):
    """Signs a member of the group in."""
    return lambda name="ann": server.session(server.by_oidc(provider, groups=[group], preferred_username=name))


def open_role(root: Principal) -> dict:
    """The arguments with which anybody of the account assumes a role that may do everything."""
    trust = policy(statement("sts:AssumeRole", None, Principal={"AWS": root.arn}))
    role = root.iam.create_role(RoleName=unique("role"), AssumeRolePolicyDocument=trust)["Role"]
    root.iam.put_role_policy(RoleName=role["RoleName"], PolicyName="own", PolicyDocument=policy(statement("*")))
    return {"RoleArn": role["Arn"], "RoleSessionName": "somebody-else"}


def test_the_rights_of_several_roles_are_not_added_up(server, provider):
    bucket, groups = Bucket(server.client()), [unique("group"), unique("group")]
    reading = server.map("oidc", groups[0], statement("s3:GetObject"))
    writing = server.map("oidc", groups[1], statement("s3:PutObject"))
    offer = server.by_oidc(provider, groups=groups).json()
    assert (set(offer["roles"]), offer["credentials"]) == ({f"root/{reading}", f"root/{writing}"}, None)
    reader, writer = (server.session(server.by_oidc(provider, role, groups=groups)) for role in (reading, f"root/{writing}"))
    target = {"Bucket": bucket.name, "Key": "a"}
    writer.s3.put_object(**target)
    reader.s3.get_object(**target)
    refused("AccessDenied", reader.s3.put_object, **target)
    refused("AccessDenied", writer.s3.get_object, **target)
    assert refusal(server.by_oidc(provider, writing, groups=groups[:1])) == "AccessDenied"


def test_a_policy_sees_the_name_of_the_person_and_takes_it_literally(server, provider, group, member):
    bucket = Bucket(server.client())
    server.map("oidc", group, statement("s3:PutObject", "arn:aws:s3:::*/home/${aws:username}/*"))
    for name in ("ann", "*", "b?b", "Jürgen 李", "n" * 256):
        person = member(name)
        person.s3.put_object(Bucket=bucket.name, Key=f"home/{name}/a")
        refused("AccessDenied", person.s3.put_object, Bucket=bucket.name, Key="home/bob/a")
    for name in ("", "two\nlines", "n" * 257):
        assert refusal(server.by_oidc(provider, groups=[group], preferred_username=name)) == "AccessDenied"


def test_an_operator_has_the_rights_of_the_root_key(server, group, member):
    server.run("sign-in", "map", "oidc", group, "--role", unique("role"), "--operator")
    person, tenant = member("olga"), new_account(server)
    foreign, own, caller = Bucket(tenant.s3), Bucket(person.s3), Caller(server, person)
    own.upload("a", b"content")
    person.s3.copy_object(Bucket=foreign.name, Key="a", CopySource=f"{own.name}/a")
    assert foreign.read("a") == b"content"
    assert {foreign.name, own.name} <= {row["Name"] for row in person.s3.list_buckets()["Buckets"]}
    assert "Errors" not in person.s3.delete_objects(Bucket=foreign.name, Delete={"Objects": [{"Key": "a"}]})
    person.s3.delete_bucket(Bucket=foreign.name)
    person.new_user(statement("s3:*")).s3.list_buckets()
    caller.bixi("key", "create", "--user", unique("account"))
    caller.bixi("volume", "create", unique("volume"), "--size", "1MiB")
    caller.bixi(
        "sign-in", "map", "oidc", "guests", "--account", tenant.name, "--role", "guests", "--policy", "AmazonS3FullAccess"
    )
    root = Caller(server, Principal(server.access))
    for path, methods in json.loads(OPENAPI.read_text())["paths"].items():
        if "get" in methods:
            assert caller.send(f"GET {path}").status == root.send(f"GET {path}").status, path
    wait_for("the records", lambda: server.actions_of("olga") >= {"CopyObject", "CreateUser", "PutGroupMapping"})


@pytest.mark.parametrize("is_of_root", [True, False], ids=["root", "tenant"])
def test_no_policy_makes_a_person_an_operator(server, group, member, is_of_root):
    role = server.map("oidc", group, statement("*"), account=None if is_of_root else new_account(server))
    if is_of_root:
        server.run("sign-in", "map", "oidc", unique("group"), "--role", role, "--operator")
    person, foreign = member("root"), Bucket(new_account(server).s3)
    Bucket(person.s3).put("a")
    refused("AccessDenied", person.s3.list_objects_v2, Bucket=foreign.name)
    refused("AccessDenied", person.sts.get_session_token)
    routes = [f"GET /v1/{path}" for path in ("keys", "kms/keys", "sign-in/groups", "event-targets")]
    routes += [f"POST /v1/{path}{ending}" for path in ("sign-in/groups", "event-targets") for ending in ("", "/delete")]
    for route in [*routes, "POST /v1/sign-in/check", "POST /v1/keys", "POST /v1/audit"]:
        assert Caller(server, person).send(route).status == 403, route
    with pytest.raises(person.iam.exceptions.ClientError):
        person.iam.create_access_key()


def test_a_mapping_that_is_refused_or_only_tried_leaves_nothing(server, group):
    tenant, before = new_account(server), server.ask("sign-in", "list")
    argv = ["sign-in", "map", "oidc", group, "--account", tenant.name, "--role", "new"]
    server.run(*argv, code=NOT_FOUND)
    server.run(*argv, "--policy", "Missing", code=NOT_FOUND)
    server.run(*argv, "--operator", code=USAGE)
    server.run(*argv, "--policy", "AmazonS3FullAccess", "--dry-run", code=DRY_RUN)
    Caller(server, tenant).refused(NOT_PERMITTED, *argv, "--policy", "AmazonS3FullAccess")
    assert tenant.iam.list_roles()["Roles"] == []
    mapping = {"provider": "oidc", "group": group, "account": tenant.name, "role": open_role(tenant)["RoleArn"].split("/")[-1]}
    for change in ({"is_operator": True}, {"group": ""}, {"group": "a\nb"}, {"group": "g" * 2000}, {"account": "nobody"}):
        assert Caller(server, Principal(server.access)).send("POST /v1/sign-in/groups", mapping | change).status in (400, 404)
    assert server.ask("sign-in", "list") == before


def test_with_three_administrators_no_person_operates_the_cluster(provider, tmp_path):
    with SignInServer(tmp_path) as server:
        server.start_with(oidc=provider.settings())
        server.run("sign-in", "map", "oidc", "earlier", "--role", "operators", "--operator")
        holders = {role: new_account(server) for role in ("system", "security", "audit")}
        lines = [f'{role} = ["{holder.access.access_key}"]' for role, holder in holders.items()]
        server.start_with(more="\n".join(["[audit.roles]", *lines]), oidc=provider.settings())
        person = Caller(server, server.session(server.by_oidc(provider, groups=["earlier"])))
        assert {person.send(f"GET /v1/{path}").status for path in ("keys", "kms/keys", "event-targets")} == {403}
        argv = ["sign-in", "map", "oidc", "later", "--role", "operators"]
        Caller(server, holders["system"]).refused(NOT_PERMITTED, *argv)
        Caller(server, holders["security"]).bixi(*argv)
        mapping = {"provider": "oidc", "group": "later", "account": "root", "role": "operators", "is_operator": True}
        answer = Caller(server, holders["security"]).send("POST /v1/sign-in/groups", mapping)
        assert answer.status == 409 and b"audit.roles" in answer.body


def test_a_suspended_account_admits_nobody(server, provider, group, member):
    server.map("oidc", group, account=(tenant := new_account(server)))
    person = member()
    server.run("account", "suspend", tenant.name)
    wait_for("the session is refused", lambda: person.raw.send("GET", "/", headers={"x-amz-security-token": person.token}).code)
    answer = server.by_oidc(provider, groups=[group])
    assert answer.status_code == 403 and "suspended" in answer.text
    server.run("account", "resume", tenant.name)
    wait_for("people sign in again", lambda: server.by_oidc(provider, groups=[group]).ok)


@pytest.mark.parametrize("flags", [(), ("--operator",)], ids=["member", "operator"])
def test_deleting_the_role_ends_its_sessions(server, provider, group, member, flags):
    root, role = Principal(server.access), server.map("oidc", group)
    server.run("sign-in", "map", "oidc", group, "--role", role, *flags)
    bucket = Bucket((person := member()).s3)
    root.iam.delete_role_policy(RoleName=role, PolicyName="own")
    root.iam.delete_role(RoleName=role)
    refused("InvalidAccessKeyId", bucket.put, "a")
    Caller(server, person).refused(NOT_PERMITTED, "status")
    assert refusal(server.by_oidc(provider, groups=[group])) == "AccessDenied"
    problems = server.problems()
    server.run("sign-in", "map", "oidc", group, "--role", role, "--policy", "AmazonS3FullAccess")
    refused("InvalidAccessKeyId", bucket.names)
    assert role in problems


def test_deleting_the_role_ends_the_roles_that_its_sessions_have_assumed(server, group, member):
    root, role = Principal(server.access), server.map("oidc", group, statement("sts:AssumeRole"))
    chained = root.holder(member().sts.assume_role(**open_role(root))["Credentials"])
    root.iam.delete_role_policy(RoleName=role, PolicyName="own")
    root.iam.delete_role(RoleName=role)
    refused("InvalidAccessKeyId", chained.s3.list_buckets)


def test_a_session_lasts_as_long_as_its_role_says(server, provider, group):
    Principal(server.access).iam.update_role(RoleName=server.map("oidc", group), MaxSessionDuration=7200)
    before = time.time()
    end_ms = server.by_oidc(provider, groups=[group]).json()["credentials"]["expires_ms"]
    assert before - 1 <= end_ms / 1000 - 7200 <= time.time()


def test_chained_roles_name_the_person_operate_nothing_and_end_with_the_session(provider, tmp_path):
    with SignInServer(tmp_path) as server:
        server.start_with(more="[s3]\nsession_max_s = 15", oidc=provider.settings())
        server.run("sign-in", "map", "oidc", "staff", "--role", server.map("oidc", "staff", statement("*")), "--operator")
        role, answer = open_role(Principal(server.access)), server.by_oidc(provider, groups=["staff"])
        person, end_s = server.session(answer), answer.json()["credentials"]["expires_ms"] / 1000
        wait_for("a new session would end later", lambda: time.time() > end_s - 13)
        for _ in range(2):
            key = person.sts.assume_role(**role)["Credentials"]
            assert key["Expiration"].timestamp() <= end_s
            person = person.holder(key)
        bucket = Bucket(person.s3)
        bucket.put("a")
        assert Caller(server, person).send("GET /v1/keys").status == 403
        link = person.s3.generate_presigned_url("get_object", {"Bucket": bucket.name, "Key": "a"})
        assert fetch("GET", link).ok
        wait_for("the session has ended", lambda: time.time() > end_s + 0.001)
        refused("ExpiredToken", bucket.names)
        assert not fetch("GET", link).ok
        assert "PutObject" in server.actions_of("ann")
