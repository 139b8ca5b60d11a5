"""`bixi migrate` brings the policies of LDAP groups and users, and those of an OpenID claim, from a real MinIO."""

import json

import pytest

from buckets import refused
from harness import boto3_client
from identities import Principal, policy, statement
from old_stores import mc, migrate, minio
from providers import BIND_PASSWORD, GROUPS, PEOPLE, SEARCHER, OwnProvider, SignInServer, Slapd, refusal

pytestmark = pytest.mark.long

PARTIAL = 7
OBJECTS = "arn:aws:s3:::data/*"


class OldStore:
    def __init__(self, access, folder):
        self.access, self.folder = access, folder

    def add_policy(self, name: str, *statements: dict) -> str:
        (self.folder / "policy.json").write_text(policy(*statements))
        mc(self.access, self.folder, f"admin policy create old {name} policy.json")
        return name

    def attach(self, entry: str, *policies: str) -> str:
        kind = "user" if entry.endswith(PEOPLE) else "group"
        mc(self.access, self.folder, f"idp ldap policy attach old {' '.join(policies)} --{kind} {entry}")
        return entry

    def move_to(self, new, *flags, code: int = 0) -> str:
        """Returns the report."""
        mc(self.access, self.folder, "admin cluster iam export old")
        return json.dumps(migrate(new, self.access, more=("--iam-export", self.folder / "old-iam-info.zip", *flags), code=code))


@pytest.fixture(scope="module")
def slapd(tmp_path_factory):
    with Slapd(tmp_path_factory.mktemp("slapd")) as slapd:
        yield slapd


@pytest.fixture
def old(slapd, tmp_path):
    settings = {
        "SERVER_ADDR": f"127.0.0.1:{slapd.port}",
        "SERVER_INSECURE": "on",
        "LOOKUP_BIND_DN": SEARCHER,
        "LOOKUP_BIND_PASSWORD": BIND_PASSWORD,
        "USER_DN_SEARCH_BASE_DN": PEOPLE,
        "USER_DN_SEARCH_FILTER": "(uid=%s)",
        "GROUP_SEARCH_BASE_DN": GROUPS,
        "GROUP_SEARCH_FILTER": "(member=%d)",
    }
    with minio(tmp_path, **{f"IDENTITY_LDAP_{name}": value for name, value in settings.items()}) as access:
        s3 = boto3_client(access)
        s3.create_bucket(Bucket="data")
        s3.put_object(Bucket="data", Key="a", Body=b"old")
        yield OldStore(access, tmp_path)


@pytest.fixture
def new(slapd, tmp_path):
    with SignInServer(tmp_path) as server:
        server.start_with(slapd.certificate, ldap=slapd.settings())
        yield server


def mapped(server) -> dict:
    return {row["group"]: row["role"] for row in server.ask("sign-in", "list")["groups"]}


def test_groups_and_users_keep_their_rights_and_gain_none(old, new, slapd):
    home = old.add_policy("home", statement("s3:PutObject", "arn:aws:s3:::data/${ldap:username}/*"))
    reader = slapd.new_user(old.attach(slapd.new_group("Ärzte,EU"), "readonly", home))
    administrator = slapd.new_user(old.attach(slapd.new_group(), "consoleAdmin"))
    old.attach(slapd.entry(writer := slapd.new_user()), "writeonly")
    old.move_to(new)
    s3 = new.session(new.by_ldap(reader)).s3
    assert s3.get_object(Bucket="data", Key="a")["Body"].read() == b"old"
    s3.put_object(Bucket="data", Key=f"{reader}/a")
    refused("AccessDenied", s3.put_object, Bucket="data", Key=f"{writer}/a")
    s3 = new.session(new.by_ldap(writer)).s3
    s3.put_object(Bucket="data", Key="b")
    refused("AccessDenied", s3.get_object, Bucket="data", Key="a")
    refused("AccessDenied", new.session(new.by_ldap(administrator)).iam.list_users)
    assert refusal(new.by_ldap(slapd.new_user(slapd.new_group()))) == "AccessDenied"


def test_a_check_changes_nothing_and_a_second_run_keeps_what_the_operator_has_mapped(old, new, slapd):
    kept, changed = (old.attach(slapd.new_group(), "readonly") for _ in range(2))
    old.move_to(new, "--check")
    assert mapped(new) == {} and Principal(new.access).iam.list_roles()["Roles"] == []
    old.move_to(new)
    first = mapped(new)
    old.move_to(new)
    assert mapped(new) == first
    role = new.map("ldap", changed)
    assert changed in old.move_to(new)
    assert mapped(new) == {kept: first[kept], changed: role}


def test_a_member_cannot_leave_a_deny_behind_by_choosing_another_role(old, new, slapd):
    deny = old.add_policy("keep", statement("s3:GetObject", OBJECTS), statement("s3:DeleteObject", OBJECTS, "Deny"))
    bound, free = old.attach(slapd.new_group(), deny), old.attach(slapd.new_group(), "readwrite")
    report = old.move_to(new, code=PARTIAL)
    assert f"{free} is not mapped" in report and "bixi sign-in map" in report
    assert list(mapped(new)) == [bound] and len(Principal(new.access).iam.list_roles()["Roles"]) == 2
    refused("AccessDenied", new.session(new.by_ldap(slapd.new_user(bound, free))).s3.delete_object, Bucket="data", Key="a")


def test_a_deny_that_is_only_about_the_admin_api_of_minio_holds_no_group_back(old, new, slapd):
    deny = old.add_policy("no-admin", statement("s3:GetObject", OBJECTS), statement("admin:CreateUser", None, "Deny"))
    groups = {old.attach(slapd.new_group(), name) for name in (deny, "readwrite")}
    old.move_to(new)
    assert set(mapped(new)) == groups


@pytest.mark.parametrize("holder", ["group", "user", "claim"])
def test_a_right_that_cannot_be_brought_is_named(old, new, slapd, holder):
    name = old.add_policy("by-mail", statement("s3:GetObject", OBJECTS), statement("s3:PutObject", f"{OBJECTS}/${{jwt:email}}"))
    if holder != "claim":
        old.attach(slapd.new_group() if holder == "group" else slapd.entry(slapd.new_user()), name)
    assert "jwt:email" in old.move_to(new, *(["--oidc-policy-claim"] if holder == "claim" else []), code=PARTIAL)


def test_each_name_in_a_claim_of_policies_gets_a_role(old, new, tmp_path):
    with OwnProvider(tmp_path) as provider:
        new.start_with(oidc=provider.settings(groups_claim="policy"))
        old.move_to(new)
        assert refusal(new.by_oidc(provider, policy="readonly")) == "AccessDenied"
        old.move_to(new, "--oidc-policy-claim")
        s3 = new.session(new.by_oidc(provider, policy="readonly")).s3
        s3.get_object(Bucket="data", Key="a")
        refused("AccessDenied", s3.put_object, Bucket="data", Key="a")
        assert len(new.by_oidc(provider, policy="readonly,writeonly").json()["roles"]) == 2
