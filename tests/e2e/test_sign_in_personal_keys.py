"""The keys that people make for their own programs: what they may do, and when they end."""

import json
import time

import pytest

from buckets import Bucket, refused
from company_providers import DOMAIN_PASSWORD, USERS, ActiveDirectory
from harness import Access, stays, wait_for
from identities import Principal, new_account, policy, statement, unique
from machines import DRY_RUN, FAILED, NOT_FOUND, NOT_PERMITTED, joined
from providers import OwnProvider, SignInServer, Slapd, fetch, issued, refusal
from tenants import Caller

READ, WRITE = statement("s3:GetObject"), statement("s3:PutObject")
CREATE, LIST = "POST /v1/personal-keys", "GET /v1/personal-keys"
# The directory is asked three times in this time.
SHORT_LIFETIME_S = 12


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
def slapd(tmp_path):
    with Slapd(tmp_path / "slapd") as slapd:
        yield slapd


@pytest.fixture
def own_server(tmp_path):
    with SignInServer(tmp_path) as server:
        yield server


@pytest.fixture
def group() -> str:
    return unique("group")


@pytest.fixture
def member(server, provider, group):
    """Signs a member of the group in, by default a new one."""

    def sign_in(name: str = "", role: str | None = None, **claims) -> Principal:
        name = name or unique("person")
        usual = {"sub": f"id-{name}", "preferred_username": name, "groups": [group]}
        return server.session(server.by_oidc(provider, role, **usual | claims))

    return sign_in


def holder(server, made: dict) -> Principal:
    return Principal(Access(server.endpoint, made["access_key"], made["secret_key"]), made["person"])


def new_key(server, person: Principal, *flags) -> Principal:
    return holder(server, Caller(server, person).bixi("key", "create", *flags))


def works(key: Principal) -> bool:
    answer = key.raw.send("GET", "/")
    assert answer.status == 200 or answer.code == "InvalidAccessKeyId", answer
    return answer.status == 200


def stored(server) -> dict:
    """Whether each personal key is active, by its id."""
    return {key["access_key"]: key["active"] for key in server.ask("key", "list", "--people")["keys"]}


def test_a_person_makes_lists_and_deletes_keys_that_no_other_person_sees(server, group, member):
    role = server.map("oidc", group, statement("s3:*", "arn:aws:s3:::*/${aws:username}/*"), statement("s3:ListAllMyBuckets"))
    bucket, ann, bob = Bucket(server.client()), Caller(server, member()), Caller(server, member())
    key = new_key(server, ann.principal, "--name", "nightly copy ü")
    key.s3.put_object(Bucket=bucket.name, Key=f"{ann.name}/a")
    refused("AccessDenied", key.s3.put_object, Bucket=bucket.name, Key=f"{bob.name}/a")
    [row] = ann.bixi("key", "list")["keys"]
    assert (row["access_key"], row["name"], row["roles"]) == (key.access.access_key, "nightly copy ü", [role])
    assert key.access.secret_key not in json.dumps(row)
    assert bob.bixi("key", "list")["keys"] == bob.bixi("key", "list", "--people")["keys"] == []
    bob.refused(NOT_FOUND, "key", "delete", row["access_key"])
    assert works(key)
    ann.bixi("key", "delete", row["access_key"])
    assert not works(key) and ann.bixi("key", "list")["keys"] == []


@pytest.mark.long
def test_a_key_that_is_made_after_a_login_outlasts_the_logout_and_a_restart(own_server, slapd, tmp_path):
    server = own_server
    server.start_with(slapd.certificate, ldap=slapd.settings())
    role = server.map("ldap", staff := slapd.new_group())
    server.log_in(tmp_path, user := slapd.new_user(staff))
    assert all(word in server.run_at_home(tmp_path, "whoami") for word in (user, role))
    server.run_at_home(tmp_path, "key", "create", "--dry-run", code=DRY_RUN)
    assert stored(server) == {}
    (tmp_path / "read.json").write_text(policy(statement("s3:List*")))
    printed = server.run_at_home(tmp_path, "key", "create", "--name", "backup", "--policy", "read.json", "--expires", "7d")
    (file := tmp_path / "key").touch(0o600)
    file.write_text(printed)
    assert "backup" in server.run_at_home(tmp_path, "key", "list")
    assert "signed out" in server.run_at_home(tmp_path, "logout")
    assert not (tmp_path / ".config/bixi/login").exists() and "nobody" in server.run_at_home(tmp_path, "logout")
    server.restart()
    caller = json.loads(server.run_at_home(tmp_path, "whoami", "--credentials", file, "--output", "json"))
    assert (caller["kind"], caller["person"], caller["roles"]) == ("personal_key", user, [role])
    assert abs(caller["expires_ms"] / 1000 - time.time() - 7 * 86400) < 300
    assert Bucket(server.client()).name in server.run_at_home(tmp_path, "bucket", "list", "--credentials", file)
    server.run_at_home(tmp_path, "bucket", "create", "more", "--credentials", file, code=NOT_PERMITTED)
    wait_for("the records", lambda: server.actions_of(user) >= {"CreatePersonalKey", "ListBuckets"})
    assert printed.split("secret_key=")[1].strip() not in server.all_it_tells()
    server.run("key", "delete", caller["access_key"])
    assert stored(server) == {}


@pytest.mark.long
def test_a_key_has_the_rights_that_its_person_has_now(server, group, member):
    root, role, bucket = Principal(server.access), server.map("oidc", group, READ, WRITE), Bucket(server.client())
    server.map("oidc", other := unique("group"))
    key, target = new_key(server, member(role=role, groups=[group, other])), {"Bucket": bucket.name, "Key": "a"}
    key.s3.put_object(**target)
    refused("AccessDenied", key.s3.delete_object, **target)
    root.iam.put_role_policy(RoleName=role, PolicyName="own", PolicyDocument=policy(READ))
    refused("AccessDenied", key.s3.put_object, **target)
    link = key.s3.generate_presigned_url("get_object", target)
    server.run("sign-in", "unmap", "oidc", group)
    wait_for("the key has no role", lambda: not fetch("GET", link).ok)
    assert stored(server)[key.access.access_key] is False
    server.run("sign-in", "map", "oidc", group, "--role", role)
    wait_for("the key has its role again", lambda: fetch("GET", link).ok)
    server.run("sign-in", "map", "oidc", group, "--role", role, "--operator")
    wait_for("the key has no operator's role", lambda: not fetch("GET", link).ok)
    assert Caller(server, member()).send(CREATE, {}).status == 403


@pytest.mark.long
def test_a_key_keeps_the_policy_of_its_session_and_the_denies_of_summed_roles(own_server, slapd, tmp_path):
    server = own_server
    server.start_with(slapd.certificate, ldap=slapd.settings())
    server.run("sign-in", "set", "--sum-roles", "on")
    root, groups, bucket = Principal(server.access), [slapd.new_group(), slapd.new_group()], Bucket(server.client())
    server.map("ldap", groups[0], READ, statement("s3:DeleteObject"))
    server.map("ldap", groups[1], WRITE, statement("s3:DeleteObject", effect="Deny"))
    user, target = slapd.new_user(*groups), {"Bucket": bucket.name, "Key": "a"}
    (wide := tmp_path / "wide.json").write_text(policy(statement("s3:*")))
    whole = new_key(server, server.session(server.by_ldap(user)), "--policy", wide)
    narrow_session = root.holder(issued(server.by_sts(user, Policy=policy(READ))))
    assert "has a policy" in Caller(server, narrow_session).refused(FAILED, "key", "create", "--policy", wide)
    narrow = new_key(server, narrow_session)
    for sum_roles in ("on", "off"):
        server.run("sign-in", "set", "--sum-roles", sum_roles)
        server.restart()
        whole.s3.put_object(**target)
        for key in (whole, narrow):
            key.s3.get_object(**target)
            refused("AccessDenied", key.s3.delete_object, **target)
            refused("AccessDenied", key.s3.list_objects_v2, Bucket=bucket.name)
        refused("AccessDenied", narrow.s3.put_object, **target)


@pytest.mark.long
def test_a_personal_key_makes_no_keys_and_no_sessions(server, group, member):
    root = Principal(server.access)
    server.map("oidc", group, statement("*"), statement("bixi:ConnectDirect"))
    trust = policy(statement("sts:AssumeRole", None, Principal={"AWS": root.arn}))
    role = {"RoleArn": root.iam.create_role(RoleName=unique("role"), AssumeRolePolicyDocument=trust)["Role"]["Arn"]}
    role["RoleSessionName"] = "later"
    person, user = member(), root.new_user(statement("*"))
    key = new_key(server, person)
    Caller(server, key).refused(NOT_PERMITTED, "key", "create")
    Caller(server, key).refused(NOT_PERMITTED, "key", "delete", key.access.access_key)
    refused("AccessDenied", key.iam.create_access_key, UserName=user.name)
    refused("ValidationError", key.iam.create_access_key)
    refused("AccessDenied", key.sts.assume_role, **role)
    refused("AccessDenied", key.sts.get_session_token)
    for route in ("POST /v1/trees/credentials", "POST /v1/volumes/door"):
        answer = Caller(server, key).send(route, {})
        assert answer.status == 403 and b"personal key" in answer.body
    chained = root.holder(person.sts.assume_role(**role)["Credentials"])
    for sender in (key, chained, user, new_account(server)):
        for route in (CREATE, LIST, "POST /v1/keys", "POST /v1/personal-keys/import"):
            assert Caller(server, sender).send(route, b"" if route == LIST else {}).status == 403, route
    refused("NoSuchEntity", user.iam.get_access_key_last_used, AccessKeyId=key.access.access_key)
    assert person.name not in str(user.iam.list_users())


@pytest.mark.long
def test_a_deny_forbids_new_keys_and_a_deny_by_time_ends_old_ones(server, group, member):
    root, role = Principal(server.access), server.map("oidc", group)
    key = new_key(server, person := member())
    root.iam.put_role_policy(RoleName=role, PolicyName="deny", PolicyDocument=policy(statement("bixi:CreatePersonalKey", effect="Deny")))
    assert "bixi:CreatePersonalKey" in Caller(server, person).refused(NOT_PERMITTED, "key", "create")
    assert works(key)
    before = {"DateLessThan": {"aws:TokenIssueTime": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(time.time() + 2))}}
    root.iam.put_role_policy(RoleName=role, PolicyName="deny", PolicyDocument=policy(statement("*", effect="Deny", Condition=before)))
    refused("AccessDenied", key.s3.list_buckets)
    root.iam.put_role_policy(RoleName=role, PolicyName="deny", PolicyDocument=policy(statement("s3:*", effect="Deny", Condition=before)))
    assert "revoked" in Caller(server, person).refused(NOT_PERMITTED, "key", "create")


@pytest.mark.long
def test_bad_requests_and_the_101st_key_are_refused(server, group, member):
    server.map("oidc", group)
    caller = Caller(server, member())
    long_policy = policy(statement("s3:GetObject", f"arn:aws:s3:::{'x' * 9000}"))
    for body in ({"name": "a\nb"}, {"name": "n" * 257}, {"policy": "{"}, {"policy": long_policy}, {"expires_ms": 1}, {"role": "x"}):
        assert caller.send(CREATE, body).status == 400, body
    assert [caller.send(CREATE, {}).status for _ in range(100)] == [201] * 100
    assert "up to 100 keys" in caller.command("key", "create").stderr


@pytest.mark.long
def test_a_suspended_account_stops_its_peoples_keys(server, group, member):
    server.map("oidc", group, account=(tenant := new_account(server)))
    key = new_key(server, person := member())
    server.run("account", "suspend", tenant.name)
    wait_for("the key is refused", lambda: key.raw.send("GET", "/").status == 403)
    assert Caller(server, person).send(CREATE, {}).status == 403
    server.run("account", "resume", tenant.name)
    wait_for("the key works again", lambda: key.raw.send("GET", "/").status == 200)


@pytest.mark.long
def test_the_next_holder_of_a_name_shares_it_with_no_key_of_the_former(server, provider, group, member):
    server.map("oidc", group)
    key, other = new_key(server, former := member()), new_key(server, member())
    server.run("sign-in", "release", former.name)
    assert not works(key) and works(other)
    # A session that still lasts takes the name back, as a sign-in would.
    key = new_key(server, former)
    assert refusal(server.by_oidc(provider, groups=[group], preferred_username=former.name)) == "AccessDenied"
    server.run("sign-in", "release", former.name)
    assert not works(key)
    later = member(former.name, sub="somebody-else")
    Caller(server, former).refused(NOT_PERMITTED, "key", "create")
    assert Caller(server, later).bixi("key", "list")["keys"] == []
    assert works(new_key(server, later))


@pytest.mark.long
def test_an_openid_key_expires_unless_its_person_signs_in_again(own_server, provider):
    server = own_server
    server.start_with(oidc=provider.settings(), key_lifetime_s=SHORT_LIFETIME_S)
    server.map("oidc", "staff")
    person = server.session(server.by_oidc(provider, groups=["staff"]))
    key, brief = new_key(server, person), new_key(server, person, "--expires", "5s")
    assert works(key)
    wait_for("the key expires", lambda: not works(key), pause=0.3)
    assert set(stored(server).values()) == {False}
    server.session(server.by_oidc(provider, groups=["staff"], sub="id-bob", preferred_username="bob"))
    assert not works(key)
    # An old session is no new word of the provider.
    assert "sign in again" in Caller(server, person).refused(NOT_PERMITTED, "key", "create")
    server.session(server.by_oidc(provider, groups=["staff"]))
    assert works(key) and not works(brief)
    assert refusal(server.by_oidc(provider, groups=["others"])) == "AccessDenied"
    assert not works(key) and stored(server) == {}


@pytest.mark.long
def test_a_directory_that_cannot_be_asked_deletes_no_key(own_server, slapd):
    server, lifetime = own_server, {"key_lifetime_s": SHORT_LIFETIME_S}
    server.start_with(slapd.certificate, ldap=slapd.settings(), **lifetime)
    server.map("ldap", staff := slapd.new_group())
    key = new_key(server, server.session(server.by_ldap(slapd.new_user(staff))))
    stays("the directory renews the key", lambda: works(key), SHORT_LIFETIME_S + 2)
    slapd.kill()
    wait_for("the problem is told", lambda: "personal keys are not checked" in server.run("task", "list"), pause=0.3)
    wait_for("the key expires", lambda: not works(key), pause=0.3)
    assert stored(server) == {key.access.access_key: False}
    slapd.start()
    for wrong in ({"user_base": "ou=typo,dc=example,dc=org"}, {"group_base": "ou=typo,dc=example,dc=org"}, {"bind_password": "old"}):
        server.start_with(slapd.certificate, ldap=slapd.settings(**wrong), **lifetime)
        wait_for("the problem is told", lambda: "personal keys are not checked" in server.run("task", "list"), pause=0.3)
        assert stored(server) == {key.access.access_key: False}, wrong
    server.start_with(slapd.certificate, ldap=slapd.settings(), **lifetime)
    wait_for("the key works again", lambda: works(key), pause=0.3)


@pytest.mark.long
def test_a_key_follows_a_renamed_entry_and_only_stops_while_the_user_filter_misses_it(own_server, slapd):
    server, lifetime = own_server, {"key_lifetime_s": SHORT_LIFETIME_S}
    server.start_with(slapd.certificate, ldap=slapd.settings(), **lifetime)
    server.map("ldap", staff := slapd.new_group())
    key = new_key(server, server.session(server.by_ldap(user := slapd.new_user(staff))))
    slapd.write(staff, changetype="modify", add="member", member=slapd.entry("married"))
    slapd.write(slapd.entry(user), changetype="modrdn", newrdn="uid=married", deleteoldrdn="1")
    stays("the directory renews the key", lambda: works(key), SHORT_LIFETIME_S + 2)
    server.start_with(slapd.certificate, ldap=slapd.settings(user_filter="(mail={user})"))
    wait_for("the key stops", lambda: not works(key), pause=0.3)
    assert stored(server) == {key.access.access_key: False}
    server.start_with(slapd.certificate, ldap=slapd.settings())
    wait_for("the key works again", lambda: works(key), pause=0.3)


@pytest.mark.long
def test_a_wrong_user_filter_deletes_no_key_where_the_directory_shows_no_ids(own_server, tmp_path):
    with Slapd(tmp_path / "slapd", shows_ids=False) as slapd:
        own_server.start_with(slapd.certificate, ldap=slapd.settings())
        own_server.map("ldap", staff := slapd.new_group())
        key = new_key(own_server, own_server.session(own_server.by_ldap(user := slapd.new_user(staff))))
        own_server.start_with(slapd.certificate, ldap=slapd.settings(user_filter="(mail={user})"))
        wait_for("the key stops", lambda: not works(key), pause=0.3)
        assert stored(own_server) == {key.access.access_key: False}
        slapd.write(slapd.entry(user), changetype="delete")
        own_server.start_with(slapd.certificate, ldap=slapd.settings())
        wait_for("the key is deleted", lambda: not stored(own_server), pause=0.3)


@pytest.mark.long
def test_a_key_works_and_ends_at_all_nodes_without_the_one_that_has_made_it(slapd, tmp_path):
    nodes = [SignInServer(tmp_path, name) for name in "abc"]
    for node in nodes:
        # The directory is asked every 20 s.
        node.configure(slapd.certificate, ldap=slapd.settings(), key_lifetime_s=60)
    with joined(nodes, "copies:3") as (a, b, c):
        a.map("ldap", staff := slapd.new_group())
        kept, lost = (new_key(a, a.session(a.by_ldap(slapd.new_user(staff)))) for _ in range(2))
        assert all(works(key.at(node)) for key in (kept, lost) for node in nodes)
        a.kill()
        slapd.leave(lost.name, staff)
        for node in (b, c):
            wait_for("the key stops", lambda node=node: lost.at(node).raw.send("GET", "/").status == 403, pause=0.3)
            assert works(kept.at(node))
        b.key_file = a.credentials_path
        assert stored(b) == {kept.access.access_key: True}


@pytest.mark.long
@pytest.mark.timeout(900)
def test_a_key_stops_within_five_minutes_of_its_persons_removal_from_slapd_or_samba(slapd, tmp_path):
    """Both directories are in one test, so that it waits only once. The servers have their default settings."""
    (folder := tmp_path / "samba").mkdir()
    samba, names = ActiveDirectory(folder), ["stays", "leaves", "deleted", "disabled"]
    for name in names:
        samba.tool("user", "create", name, DOMAIN_PASSWORD)
    samba.tool("group", "add", "staff")
    samba.tool("group", "addmembers", "staff", ",".join(names))
    with samba, SignInServer(tmp_path, "a") as a, SignInServer(tmp_path, "b") as b:
        a.start_with(slapd.certificate, ldap=slapd.settings())
        b.start_with(samba.certificate, ldap=samba.settings())
        a.map("ldap", staff := slapd.new_group())
        b.map("ldap", f"CN=staff,{USERS}")
        of_slapd = [slapd.new_user(staff, name=name) for name in ("stays", "leaves", "deleted", "replaced")]
        sessions = {name: a.session(a.by_ldap(name)) for name in of_slapd}
        keys = {f"slapd {name}": new_key(a, session) for name, session in sessions.items()}
        keys |= {f"samba {name}": new_key(b, b.session(b.by_ldap(name, DOMAIN_PASSWORD))) for name in names}
        assert all(map(works, keys.values()))

        began = time.monotonic()
        slapd.leave("leaves", staff)
        for name in ("deleted", "replaced"):
            slapd.write(slapd.entry(name), changetype="delete")
        # The group still lists this entry's name.
        slapd.new_user(name="replaced")
        samba.tool("group", "removemembers", "staff", "leaves")
        samba.tool("user", "delete", "deleted")
        samba.tool("user", "disable", "disabled")
        for name in of_slapd[1:]:
            Caller(a, sessions[name]).refused(NOT_PERMITTED, "key", "create")
        for name, key in keys.items():
            if "stays" not in name:
                wait_for(f"{name} stops", lambda key=key: not works(key), patience=began + 300 - time.monotonic(), pause=0.5)
                print(f"{name}: stopped after {time.monotonic() - began:.0f} s")
        assert works(keys["slapd stays"]) and works(keys["samba stays"])
        ids = {name: key.access.access_key for name, key in keys.items()}
        assert stored(a) == {ids["slapd stays"]: True}
        assert stored(b) == {ids["samba stays"]: True, ids["samba disabled"]: False}

        samba.tool("user", "enable", "disabled")
        samba.tool("group", "addmembers", "staff", "leaves")
        for name in ("disabled", "leaves"):
            b.session(b.by_ldap(name, DOMAIN_PASSWORD))
        assert works(keys["samba disabled"]) and not works(keys["samba leaves"])
