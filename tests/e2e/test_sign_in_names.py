"""Different people stay different, and a revocation works or is refused."""

import datetime
import time

import pytest

from buckets import Bucket, refused
from harness import wait_for
from identities import Principal, new_account, policy, statement, unique
from machines import NOT_FOUND, NOT_PERMITTED
from providers import OwnProvider, SignInServer, Slapd, refusal
from tenants import Caller

pytestmark = pytest.mark.long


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
def visit(server, provider, group):
    return lambda name, subject="": server.by_oidc(provider, groups=[group], preferred_username=name, sub=subject or f"id-{name}")


def test_people_with_different_names_have_different_ids_and_safe_names_keep_their_arns(server, group, visit):
    bucket = Bucket(server.client())
    role = server.map("oidc", group, statement("s3:*Object", "arn:aws:s3:::*/${aws:userid}/*"))
    names = ["李明", "王芳", "jürgen", "jörgen", "mary ann", "mary_ann", "n" * 64, "n" * 64 + "1", "n" * 64 + "2"]
    people = [server.session(visit(name)) for name in names]
    ids = [person.sts.get_caller_identity()["UserId"] for person in people]
    assert len(set(ids)) == len({person.arn for person in people}) == len(names)
    assert people[names.index("mary_ann")].arn.endswith(f":assumed-role/{role}/mary_ann")
    for person, own, other in zip(people, ids, ids[1:] + ids):
        person.s3.put_object(Bucket=bucket.name, Key=f"{own}/notes")
        refused("AccessDenied", person.s3.put_object, Bucket=bucket.name, Key=f"{other}/notes")
    assert server.session(visit("李明")).arn == people[0].arn


def test_a_name_belongs_to_its_first_subject_until_the_operator_releases_it(server, group, visit):
    server.map("oidc", group)
    assert visit("kim", "first").ok
    server.restart()
    assert refusal(second := visit("kim", "second")) == "AccessDenied" and "bixi sign-in release" in second.text
    # The home directory of this name would lie in Kim's.
    assert refusal(visit("kim/notes", "second")) == "AccessDenied"
    assert visit("kim", "first").ok
    Caller(server, new_account(server)).refused(NOT_PERMITTED, "sign-in", "release", "kim")
    server.run("sign-in", "release", "kimberly", code=NOT_FOUND)
    server.run("sign-in", "release", "kim")
    assert visit("kim", "second").ok and refusal(visit("kim", "first")) == "AccessDenied"


def test_another_provider_does_not_give_a_name_away(tmp_path, provider):
    with SignInServer(tmp_path) as server, OwnProvider(tmp_path) as other, Slapd(tmp_path / "slapd") as slapd:
        staff = slapd.new_group()
        slapd.new_user(staff, name="ann")
        server.start_with(slapd.certificate, oidc=provider.settings(), ldap=slapd.settings())
        server.map("oidc", "staff"), server.map("ldap", staff)
        assert server.by_oidc(provider, groups=["staff"]).ok
        assert refusal(server.by_ldap("ann")) == "AccessDenied"
        server.start_with(oidc=other.settings())
        assert refusal(server.by_oidc(other, groups=["staff"])) == "AccessDenied"

        server.configure(slapd.certificate, oidc=provider.settings(), ldap=slapd.settings())
        server.config.write_text(server.config.read_text().replace("[sign_in]\n", "[sign_in]\nsame_names = true\n"))
        server.restart()
        assert server.by_ldap("ann").ok and server.by_oidc(provider, groups=["staff"]).ok
        slapd.write(slapd.entry("ann"), changetype="delete")
        slapd.new_user(name="ann")
        assert refusal(server.by_ldap("ann")) == "AccessDenied", "a new entry of the same name is another person"


def assume(sender: Principal, account: Principal, trusted: Principal) -> Principal:
    trust = policy(statement("sts:AssumeRole", None, Principal={"AWS": trusted.arn}))
    role = account.iam.create_role(RoleName=unique("role"), AssumeRolePolicyDocument=trust)["Role"]
    account.iam.put_role_policy(RoleName=role["RoleName"], PolicyName="own", PolicyDocument=policy(statement("*")))
    return sender.holder(sender.sts.assume_role(RoleArn=role["Arn"], RoleSessionName="guest")["Credentials"])


def deny_older_sessions(root: Principal, role: str, action: str) -> None:
    time.sleep(1.1)  # The time in a policy has whole seconds.
    now = datetime.datetime.now(datetime.UTC).strftime("%Y-%m-%dT%H:%M:%SZ")
    denial = statement(action, effect="Deny", Condition={"DateLessThan": {"aws:TokenIssueTime": now}})
    root.iam.put_role_policy(RoleName=role, PolicyName="revocation", PolicyDocument=policy(denial))


@pytest.mark.parametrize("action", ["*", "s3:*"])
def test_a_deny_by_the_time_of_issue_ends_an_operators_older_sessions(server, group, visit, action):
    root, role = Principal(server.access), unique("role")
    server.run("sign-in", "map", "oidc", group, "--role", role, "--operator")
    old, bucket = server.session(visit("olga")), Bucket(root.s3)
    old.s3.put_object(Bucket=bucket.name, Key="before")
    root.iam.put_role_policy(RoleName=role, PolicyName="own", PolicyDocument=policy(statement("sts:AssumeRole")))
    (chained := assume(old, root, root)).s3.list_buckets()
    deny_older_sessions(root, role, action)
    wait_for("the roles that it has assumed end too", lambda: chained.raw.send("GET", "/", headers={"x-amz-security-token": chained.token}).status == 403)
    refused("AccessDenied", old.s3.put_object, Bucket=bucket.name, Key="after")
    refused("AccessDenied", old.iam.delete_role_policy, RoleName=role, PolicyName="revocation")
    Caller(server, old).refused(NOT_PERMITTED, "key", "create", "--user", "root")
    new = server.session(visit("olga"))
    new.s3.put_object(Bucket=bucket.name, Key="after")
    Caller(server, new).bixi("key", "list")


def test_any_other_deny_of_an_operators_role_holds_too(server, group, visit):
    root, role = Principal(server.access), unique("role")
    server.run("sign-in", "map", "oidc", group, "--role", role, "--operator")
    person, closed, other = server.session(visit("olga")), Bucket(new_account(server).s3), Bucket(root.s3)
    closed.put("key")
    denials = [statement("s3:*", f"arn:aws:s3:::{closed.name}/*", "Deny"), statement(["bixi:Operate", "iam:Create*"], effect="Deny")]
    root.iam.put_role_policy(RoleName=role, PolicyName="limits", PolicyDocument=policy(*denials))
    refused("AccessDenied", person.s3.put_object, Bucket=closed.name, Key="key")
    refused("AccessDenied", person.s3.get_object, Bucket=closed.name, Key="key")
    refused("AccessDenied", person.iam.create_user, UserName="helper")
    assert "bixi:Operate" in Caller(server, person).refused(NOT_PERMITTED, "key", "create", "--user", "root")
    person.s3.put_object(Bucket=other.name, Key="key")


def test_a_suspension_ends_the_roles_that_the_tenant_has_assumed_in_other_accounts(server):
    anna, bob, cleo = (new_account(server) for _ in range(3))
    at_bob = assume(anna.new_user(statement("sts:*")), bob, anna)
    sessions = [at_bob, assume(at_bob, cleo, bob), assume(at_bob, bob, bob)]
    server.run("account", "suspend", anna.name)
    for session in sessions:
        refused("AccessDenied", session.s3.list_buckets)
        assert "suspended" in Caller(server, session).refused(NOT_PERMITTED, "volume", "list")
    assume(bob.new_user(statement("sts:*")), cleo, bob).s3.list_buckets()
    server.run("account", "resume", anna.name)
    for session in sessions:
        session.s3.list_buckets()
