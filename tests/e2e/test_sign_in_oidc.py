"""Signing in by OpenID Connect: against oidc-provider-mock, and against a provider of our own that sends bad tokens."""

import hmac
import json
import subprocess

import pytest

from buckets import Bucket
from daemons import Certificate
from harness import PATIENCE, free_port, wait_for
from machines import NOT_PERMITTED, joined
from providers import SECRET_WORD, MockProvider, OwnProvider, SigningKey, SignInServer, encoded, fetch, query_of, refusal

STAFF = {"groups": ["other", "staff"]}
CONSOLE = "https://console.test:9001"


@pytest.fixture(scope="module")
def provider(tmp_path_factory):
    with OwnProvider(tmp_path_factory.mktemp("provider")) as provider:
        yield provider


def serving(folder, provider):
    with SignInServer(folder) as server:
        server.start_with(oidc=provider.settings(label="Example", console_urls=[CONSOLE]))
        server.run("sign-in", "map", "oidc", "staff", "--role", "writers", "--policy", "AmazonS3FullAccess")
        yield server


@pytest.fixture(scope="module")
def server(tmp_path_factory, provider):
    yield from serving(tmp_path_factory.mktemp("server"), provider)


@pytest.fixture(scope="module")
def spare(tmp_path_factory, provider):
    """A server that each test starts with settings of its own."""
    yield from serving(tmp_path_factory.mktemp("server"), provider)


@pytest.fixture(scope="module")
def mock(tmp_path_factory):
    with MockProvider(tmp_path_factory.mktemp("mock")) as mock:
        yield mock


def login(server, home, port: int, browse, code: int = 0) -> str:
    """Runs `bixi login`. `browse` takes the address that it prints, and returns the one to which the browser comes back."""
    with subprocess.Popen(**server.at_home(home, "login", "--port", port)) as process:
        try:
            assert fetch("GET", browse(next(line.strip() for line in process.stderr if "://" in line))).ok
            said = "".join(process.communicate(timeout=PATIENCE))
        finally:
            process.kill()
    assert process.returncode == code, said
    return said


def test_a_member_signs_in_once_with_a_code_and_the_audit_log_names_the_person(server, provider):
    assert fetch("GET", f"{server.console_url}console/sign-in").json() == {"oidc": "Example", "ldap": False}
    returned = server.visit(provider, **STAFF)
    Bucket(server.session(server.post("oidc/finish", **returned)).s3).put("a")
    assert refusal(server.post("oidc/finish", **returned)) == "InvalidIdentityToken"
    assert refusal(server.by_oidc(provider, groups=["other"])) == "AccessDenied"
    wait_for("the records", lambda: server.actions_of("ann") >= {"SignInWithOidc", "PutObject"})


@pytest.mark.long
def test_a_user_of_another_provider_signs_in_until_removed_from_the_group(spare, mock, tmp_path):
    port = free_port()
    spare.start_with(oidc=mock.register(spare.console_url, f"http://127.0.0.1:{port}/"))
    spare.run("sign-in", "map", "oidc", "admins", "--role", "operators", "--operator")
    mock.set_user("bob", "admins")
    bucket = Bucket(spare.session(spare.by_oidc(mock, name="bob")).s3)
    assert "bob is signed in as root/operators" in login(spare, tmp_path, port, lambda url: mock.approve(url, "bob"))
    assert bucket.name in spare.run_at_home(tmp_path, "bucket", "list")
    mock.set_user("bob")
    assert refusal(spare.by_oidc(mock, name="bob")) == "AccessDenied"
    login(spare, tmp_path, port, lambda url: mock.approve(url, "bob"), NOT_PERMITTED)
    assert spare.problems() == ""


@pytest.mark.long
def test_login_turns_other_requests_away_and_passes_on_a_refusal(server, tmp_path):
    def browse(url: str) -> str:
        asked = query_of(url)
        for other in ("favicon.ico", "?code=a", "?code=a&state=other", "?error=other"):
            assert fetch("GET", asked["redirect_uri"] + other).status_code == 404
        return f"{asked['redirect_uri']}?state={asked['state']}&error=access_denied&error_description=Not+today%1b"

    said = login(server, tmp_path, 0, browse, NOT_PERMITTED)
    assert "Not today" in said and "\x1b" not in said


@pytest.mark.long
@pytest.mark.parametrize(
    "claims",
    [
        *({name: value} for name in ("iss", "aud", "nonce", "exp") for value in ("other", "", None)),
        {"aud": ["bixi", "other"], "azp": "other"},
        {"aud": "other", "azp": "bixi"},
        {"exp": 1_000_000_000},
        {"nbf": 9_000_000_000},
        {"sub": None},
    ],
    ids=str,
)
def test_a_token_for_another_client_sign_in_or_time_is_refused(server, provider, claims):
    assert refusal(server.by_oidc(provider, **STAFF, **claims)) in ("InvalidIdentityToken", "ExpiredTokenException")


@pytest.mark.long
def test_a_forged_or_replayed_token_is_refused(server, provider, tmp_path):
    key, stranger, first = provider.key, SigningKey(tmp_path), server.visit(provider, **STAFF)
    server.session(server.post("oidc/finish", **first))
    earlier = provider.grants[first["code"]]["id_token"]
    header, _, signature = earlier.split(".")

    def by_shared_secret(claims: dict) -> str:
        text = f"{encoded({'alg': 'HS256', 'kid': key.id})}.{encoded(claims)}"
        return f"{text}.{encoded(hmac.digest(provider.secret.encode(), text.encode(), 'sha256'))}"

    forgeries = {
        "replayed": lambda claims: earlier,
        "other claims": lambda claims: f"{header}.{encoded(claims)}.{signature}",
        "another key": lambda claims: stranger.sign(claims, kid=key.id),
        "a key in the header": lambda claims: stranger.sign(claims, jwk=stranger.public),
        "no signature": lambda claims: f"{encoded({'alg': 'none'})}.{encoded(claims)}.",
        "a shared secret": by_shared_secret,
        "no object": lambda claims: key.sign([claims]),
        "no token": json.dumps,
    }
    for name, sign in forgeries.items():
        assert refusal(server.by_oidc(provider, sign=sign, **STAFF)) == "InvalidIdentityToken", name


@pytest.mark.long
def test_a_code_is_worth_nothing_outside_its_own_flow(server, provider):
    own, other = server.visit(provider, **STAFF), server.visit(provider, **STAFF)
    for field in own:
        for value in (other[field], "", own[field][4:], "ü\0"):
            assert refusal(server.post("oidc/finish", **own | {field: value})) == "InvalidIdentityToken", (field, value)
    server.session(server.post("oidc/finish", **own))


@pytest.mark.long
def test_a_flow_is_finished_once_on_any_node(provider, tmp_path):
    nodes = [SignInServer(tmp_path, name) for name in "ab"]
    for node in nodes:
        node.configure(oidc=provider.settings())
    with joined(nodes, None) as (a, b):
        a.map("oidc", "staff")
        returned = a.visit(provider, **STAFF)
        b.session(b.post("oidc/finish", **returned)).at(a).s3.list_buckets()
        assert refusal(a.post("oidc/finish", **returned)) == "InvalidIdentityToken"


@pytest.mark.long
def test_no_sign_in_starts_with_a_foreign_redirect(server):
    """Nothing visits these addresses. The server only puts one into its answer."""
    assert query_of(server.post("oidc/start", redirect_uri=f"{CONSOLE}/").json()["url"])["redirect_uri"] == f"{CONSOLE}/"
    endings = ("@other.test/", ".other.test/", "/path/", "/?next=/", "/#/", "//", "\\/", "\n/", "00/")
    similar = [origin + ending for origin in (CONSOLE, f"http://{server.admin}") for ending in endings]
    for uri in ["", "/", "https://other.test/", "http://console.test:9001/", "javascript:0//", *similar]:
        assert refusal(server.post("oidc/start", redirect_uri=uri)) == "AccessDenied", uri


@pytest.mark.long
def test_a_malformed_request_is_refused(server):
    for path in ("ldap", "oidc/start", "oidc/finish"):
        for body in (b"", b"{}", b"[" * 5000, b"\xff", b'{"id_token": "a"}', b'{"user": "a", "password": "b"}'):
            assert fetch("POST", f"{server.console_url}console/sign-in/{path}", data=body).status_code == 400


@pytest.mark.long
def test_only_the_exact_name_of_a_group_counts(server, provider):
    server.session(server.by_oidc(provider, groups="staff"))
    server.session(server.by_oidc(provider, groups=[7, *(f"group-{number}" for number in range(2000)), "staff"]))
    for groups in (None, [], ["Staff"], ["staff "], ["*"], "other,staff", {"staff": False}, [["staff"]]):
        assert refusal(server.by_oidc(provider, groups=groups)) == "AccessDenied", groups


@pytest.mark.long
def test_userinfo_fills_in_only_what_the_token_lacks_and_only_for_its_subject(server, provider):
    assert server.session(server.by_oidc(provider, userinfo=STAFF | {"preferred_username": "bob"})).name == "ann"
    assert server.session(server.by_oidc(provider, preferred_username=None, **STAFF)).name == "id-ann"
    assert not server.by_oidc(provider, userinfo=STAFF | {"sub": "id-bob"}).ok
    assert not server.by_oidc(provider, groups=[], userinfo=STAFF).ok


@pytest.mark.long
@pytest.mark.parametrize("status", [429, 503])
def test_a_person_gets_no_other_name_while_userinfo_fails(server, provider, monkeypatch, status):
    monkeypatch.setitem(provider.answers, "/userinfo", (status, {"error": "try_later"}))
    assert refusal(server.by_oidc(provider, preferred_username=None, **STAFF)) == "IDPCommunicationError"


@pytest.mark.long
@pytest.mark.parametrize(
    ("name", "claims"),
    [("realm.roles", {"realm": {"roles": ["staff"]}}), ("a.b", {"a.b": ["staff"]}), ("policy", {"policy": "other, staff"})],
)
def test_groups_and_names_can_come_from_other_claims(spare, provider, name, claims):
    spare.start_with(oidc=provider.settings(groups_claim=name, name_claim="email"))
    assert spare.session(spare.by_oidc(provider, email="ann@example.org", **claims)).name == "ann@example.org"
    assert refusal(spare.by_oidc(provider, **STAFF)) == "AccessDenied"


@pytest.mark.long
@pytest.mark.parametrize(("method", "secret"), [("none", None), ("client_secret_post", "a&b=c")])
def test_a_client_authenticates_as_its_provider_asks(spare, provider, monkeypatch, method, secret):
    monkeypatch.setitem(provider.document, "token_endpoint_auth_methods_supported", [method])
    monkeypatch.setattr(provider, "secret", secret)
    spare.start_with(oidc=provider.settings())
    spare.session(spare.by_oidc(provider, **STAFF))


@pytest.mark.long
def test_a_provider_with_tls_needs_its_authority_and_may_change_its_key(spare, tmp_path):
    with OwnProvider(tmp_path, certificate := Certificate(tmp_path / "provider")) as provider:
        spare.start_with(certificate, oidc=provider.settings())
        person = STAFF | {"preferred_username": "only at this provider"}
        spare.session(spare.by_oidc(provider, **person))
        old, provider.key = provider.key, SigningKey(tmp_path)
        wait_for("the new key is known", lambda: spare.by_oidc(provider, **person).ok, pause=0.5)
        assert refusal(spare.by_oidc(provider, sign=old.sign, **person)) == "InvalidIdentityToken"
        spare.start_with(oidc=provider.settings())
        assert refusal(spare.post("oidc/start", redirect_uri=spare.console_url)) == "IDPCommunicationError"
        assert "certificate" in spare.problems()


@pytest.mark.long
@pytest.mark.parametrize(("key", "ending"), [("issuer", "/"), ("issuer", "/realm"), ("client_id", "x"), ("client_secret", "x")])
def test_a_wrong_setting_is_named(spare, mock, key, ending):
    settings = mock.register(spare.console_url)
    spare.start_with(oidc=settings | {key: settings[key] + ending})
    assert key in spare.problems()


@pytest.mark.long
@pytest.mark.parametrize(
    ("path", "status", "document", "named"),
    [
        ("/token", 401, {"error": "access_denied"}, "client_secret"),
        ("/token", 503, {}, "token_endpoint"),
        ("/keys", 200, {"keys": []}, "key"),
        ("/.well-known/openid-configuration", 200, [], "issuer"),
    ],
)
def test_a_fault_of_the_provider_is_named(server, provider, monkeypatch, path, status, document, named):
    monkeypatch.setitem(provider.answers, path, (status, document))
    assert named in server.problems()


@pytest.mark.long
def test_no_log_or_bundle_holds_a_secret_a_code_or_a_token(spare, provider, monkeypatch):
    monkeypatch.setitem(spare.environment, "BIXI_LOG", "debug")
    spare.start_with(oidc=provider.settings())
    returned = spare.visit(provider, userinfo=STAFF)
    fetch("GET", spare.console_url, params={"code": returned["code"]})
    person = spare.session(spare.post("oidc/finish", **returned))
    monkeypatch.setattr(provider, "secret", "changed")
    assert refusal(spare.by_oidc(provider, **STAFF)) == "IDPCommunicationError"
    secrets = (SECRET_WORD, returned["flow"], provider.grants[returned["code"]]["id_token"], person.token)
    told = spare.all_it_tells()
    assert [secret for secret in secrets if secret in told] == []


@pytest.mark.long
def test_the_provider_is_asked_for_openid_and_the_configured_scopes(spare, provider):
    spare.start_with(oidc=provider.settings(scopes=["groups", "openid"]))
    assert query_of(spare.post("oidc/start", redirect_uri=spare.console_url).json()["url"])["scope"] == "openid groups"
