"""Temporary credentials: roles, session policies, and tokens of an identity provider that the test runs itself."""

import base64
import contextlib
import http.server
import json
import subprocess
import threading
import time

import botocore.exceptions
import pytest
import rsa

from buckets import Bucket, refused
from harness import wait_for
from identities import Principal, new_account, policy, serve, statement, unique
from shapes import checked

FULL = "arn:aws:iam::aws:policy/AmazonS3FullAccess"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("sts"), 'outbound_allow = ["127.0.0.1"]')


@pytest.fixture(scope="module")
def strict(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("strict"), "session_max_s = 1")


@pytest.fixture
def root(server):
    return new_account(server)


def new_role(root, principal: dict, name="", **condition) -> dict:
    trust = policy(statement("sts:*", None, Principal=principal, Condition=condition))
    role = root.iam.create_role(RoleName=name or unique("role"), AssumeRolePolicyDocument=trust)["Role"]
    root.iam.attach_role_policy(RoleName=role["RoleName"], PolicyArn=FULL)
    return {"RoleArn": role["Arn"], "RoleSessionName": "one"}


def test_a_role_needs_both_accounts_and_its_sessions_end_with_it(server, root):
    other = new_account(server)
    guest, role = other.new_user(), new_role(root, {"AWS": other.arn}, "job", StringEquals={"sts:ExternalId": "id"})
    refused("AccessDenied", guest.sts.assume_role, **role, ExternalId="id")
    refused("AccessDenied", root.sts.assume_role, **role, ExternalId="id")
    other.entitle(guest, statement("sts:AssumeRole"))
    refused("AccessDenied", guest.sts.assume_role, **role)
    refused("ValidationError", guest.sts.assume_role, **role, ExternalId="id", DurationSeconds=3601)
    answer = guest.sts.assume_role(**role, ExternalId="id")
    session = guest.holder(answer["Credentials"])
    assert (
        session.arn == answer["AssumedRoleUser"]["Arn"] == root.arn.replace("iam", "sts").replace("root", "assumed-role/job/one")
    )
    bucket = Bucket(session.s3)
    assert bucket.get_bucket_acl()["Owner"]["ID"] == root.name
    root.iam.detach_role_policy(RoleName="job", PolicyArn=FULL)
    refused("AccessDenied", bucket.names)
    root.iam.delete_role(RoleName="job")
    new_role(root, {"AWS": other.arn}, "job")
    refused("InvalidAccessKeyId", bucket.names)


def test_a_session_policy_limits_and_sees_session_tags(root):
    bucket, role = Bucket(root.s3), new_role(root, {"AWS": root.arn})
    limit = policy(statement("s3:PutObject", "arn:aws:s3:::*/${aws:PrincipalTag/team}/*"), statement("iam:*"))
    session = root.holder(root.sts.assume_role(**role, Policy=limit, Tags=[{"Key": "team", "Value": "red"}])["Credentials"])
    session.s3.put_object(Bucket=bucket.name, Key="red/a")
    refused("AccessDenied", session.s3.put_object, Bucket=bucket.name, Key="blue/a")
    refused("AccessDenied", session.iam.list_users)


def test_a_session_without_a_role_cannot_widen_itself_and_ends_with_its_key(root):
    user, bucket = root.new_user(statement("*")), Bucket(root.s3)
    bucket.put_bucket_policy(Policy=policy(statement("s3:*", Principal={"AWS": user.arn})))
    no_role = {"RoleArn": "arn:xxx:xxx:xxx:xxxx", "RoleSessionName": "any"}
    key = user.sts.assume_role(**no_role, Policy=policy(statement(["s3:List*", "iam:*", "sts:*"])))["Credentials"]
    session = user.holder(key)
    session.s3.list_buckets()
    refused("AccessDenied", session.s3.put_object, Bucket=bucket.name, Key="a")
    refused("AccessDenied", session.sts.assume_role, **no_role)
    refused("AccessDenied", session.iam.create_access_key, UserName=user.name)
    for token in (key["SessionToken"][4:], root.sts.get_session_token()["Credentials"]["SessionToken"]):
        refused("InvalidToken", user.holder({**key, "SessionToken": token}).s3.list_buckets)
    root.iam.delete_access_key(UserName=user.name, AccessKeyId=user.access.access_key)
    refused("InvalidAccessKeyId", session.s3.list_buckets)


def test_an_expired_token_is_refused(strict):
    root = Principal(strict.access)
    session = root.holder(root.sts.get_session_token()["Credentials"])
    wait_for(
        "the token expires", lambda: session.raw.send("GET", "/", headers={"x-amz-security-token": session.token}).status != 200
    )
    refused("ExpiredToken", Bucket, session.s3)
    assert root.s3.list_buckets()["Buckets"] == []


def encoded(value) -> str:
    return base64.urlsafe_b64encode(value if isinstance(value, bytes) else json.dumps(value).encode()).decode().rstrip("=")


class Discovery(http.server.BaseHTTPRequestHandler):
    """One document serves as configuration and as key set."""

    def do_GET(self):
        self.server.asked += 1
        if self.server.is_down:
            return self.send_error(503)
        self.send_response(302 if self.path.startswith("/moved") else 200)
        self.send_header("Location", self.server.url)
        self.end_headers()
        key = {"kty": "RSA", "kid": "k", "n": encoded(self.server.key.n.to_bytes(256)), "e": "AQAB"}
        self.wfile.write(json.dumps({"jwks_uri": f"{self.server.url}/keys", "keys": [key]}).encode())


class Issuer(http.server.HTTPServer):
    def __init__(self):
        super().__init__(("127.0.0.1", 0), Discovery)
        self.url, self.asked, self.is_down = f"http://127.0.0.1:{self.server_port}", 0, False
        self.key = rsa.PrivateKey.load_pkcs1(subprocess.check_output(["openssl", "genrsa", "-traditional", "2048"]))

    def token(self, alg="RS256", kid="k", **changes) -> str:
        claims = {"iss": self.url, "aud": ["app"], "sub": "ann", "exp": time.time() + 600, **changes}
        signed = f"{encoded({'alg': alg, 'kid': kid})}.{encoded(claims)}"
        return f"{signed}.{encoded(rsa.sign(signed.encode(), self.key, 'SHA-256'))}"


@pytest.fixture(scope="module")
def issuer():
    with Issuer() as issuer:
        threading.Thread(target=issuer.serve_forever, args=(0.05,), daemon=True).start()
        yield issuer
        issuer.shutdown()


def federate(root, url: str):
    """Returns a function that trades a token for credentials."""
    arn = root.iam.create_open_id_connect_provider(Url=url, ClientIDList=["app"])["OpenIDConnectProviderArn"]
    assert root.iam.get_open_id_connect_provider(OpenIDConnectProviderArn=arn)["ClientIDList"] == ["app"]
    role = new_role(root, {"Federated": arn}, StringEquals={f"{url.removeprefix('http://')}:sub": "ann"})
    return lambda token: root.sts.assume_role_with_web_identity(**role, WebIdentityToken=token)["Credentials"]


def test_only_a_valid_token_of_the_provider_assumes_a_role(root, issuer):
    assume = federate(root, issuer.url)
    Bucket(root.holder(assume(issuer.token())).s3)
    refused("AccessDenied", assume, issuer.token(sub="bob"))
    refused("ExpiredTokenException", assume, issuer.token(exp=1))
    forged = issuer.token().rsplit(".", 1)[0] + "." + issuer.token(sub="bob").rsplit(".", 1)[1]
    for token in (forged, "a.b.c", issuer.token("none"), issuer.token(aud="other"), issuer.token(iss=issuer.url + "/other")):
        refused("InvalidIdentityToken", assume, token)


def test_each_parameter_of_a_web_identity_is_honoured_or_refused(root, issuer, subtests):
    provider = root.iam.create_open_id_connect_provider(Url=issuer.url, ClientIDList=["app"])["OpenIDConnectProviderArn"]
    reads = root.iam.create_policy(PolicyName="reads", PolicyDocument=policy(statement("s3:GetObject")))["Policy"]["Arn"]
    sts, bucket = checked(root.client("sts", parameter_validation=False)), Bucket(root.s3)
    good = new_role(root, {"Federated": provider}, "web") | {
        "WebIdentityToken": issuer.token(),
        "Policy": policy(statement("s3:PutObject")),
        "PolicyArns": [{"arn": reads}],
        "DurationSeconds": 900,
        "MinimumSessionTokenSize": 3000,
    }
    wrong = [
        ("RoleArn", "ValidationError", [None, "web"]),
        ("RoleArn", "AccessDenied", [good["RoleArn"] + "X"]),
        ("RoleSessionName", "ValidationError", [None, "a", "a" * 65, "not allowed"]),
        ("WebIdentityToken", "ValidationError", [None, "a" * 20_001]),
        ("ProviderId", "ValidationError", ["id.example"]),
        ("Policy", "ValidationError", [good["Policy"].ljust(2049)]),
        ("Policy", "MalformedPolicyDocument", ["{}"]),
        ("PolicyArns", "MalformedPolicyDocument", [[{"arn": reads + "X"}], [{"arn": reads}] * 11]),
        ("DurationSeconds", "ValidationError", [899, 3601]),
        ("MinimumSessionTokenSize", "ValidationError", [-1, 4097]),
        ("WebIdentityToken", "PackedPolicyTooLarge", [issuer.token(sub="a" * 7000)]),
    ]
    members = sts.meta.service_model.operation_model("AssumeRoleWithWebIdentity").input_shape.members
    assert {name for name, _, _ in wrong} == members.keys()
    for name, code, values in wrong:
        for value in values:
            with subtests.test(name):
                request = {key: one for key, one in (good | {name: value}).items() if one is not None}
                refused(code, sts.assume_role_with_web_identity, **request)

    began, answer, ended = time.time(), sts.assume_role_with_web_identity(**good), time.time()
    assert [answer[name] for name in ("SubjectFromWebIdentityToken", "Audience", "Provider")] == ["ann", "app", provider]
    assert began - 1 <= answer["Credentials"]["Expiration"].timestamp() - 900 <= ended
    session, user = root.holder(answer["Credentials"]), answer["AssumedRoleUser"]
    assert len(session.token) >= 3000 and session.arn == user["Arn"] and session.arn.endswith(":assumed-role/web/one")
    assert user["AssumedRoleId"] == root.iam.get_role(RoleName="web")["Role"]["RoleId"] + ":one"
    bucket.s3 = session.s3
    bucket.put("key")
    assert bucket.read("key") == b"x"
    refused("AccessDenied", bucket.names)


def test_a_private_provider_needs_the_operator_and_redirects_are_not_followed(strict, root, issuer):
    before, moved = issuer.asked, issuer.url + "/moved"
    refused("IDPCommunicationError", federate(Principal(strict.access), issuer.url), issuer.token())
    assert issuer.asked == before
    refused("IDPCommunicationError", federate(root, moved), issuer.token(iss=moved))
    assert issuer.asked == before + 1


TAGS = "https://aws.amazon.com/tags"
GUEST = [
    {TAGS: {"principal_tags": {"kind": ["guest"]}, "transitive_tag_keys": ["kind"]}},
    {TAGS: [{"principal_tags": {"Kind": ["guest"]}, "transitive_tag_keys": ["kind"]}]},
    {f"{TAGS}/principal_tags/kind": "guest", f"{TAGS}/transitive_tag_keys": ["kind"]},
]


@pytest.mark.parametrize("claims", GUEST)
def test_the_tags_of_a_web_token_bind_its_session_and_the_next(root, issuer, claims):
    assume, bucket = federate(root, issuer.url), Bucket(root.s3)
    guests = {"StringEquals": {"aws:PrincipalTag/kind": "guest"}}
    bucket.put_bucket_policy(Policy=policy(statement("s3:PutObject", effect="Deny", Principal="*", Condition=guests)))
    root.holder(assume(issuer.token())).s3.put_object(Bucket=bucket.name, Key="a")
    guest = root.holder(assume(issuer.token(**claims)))
    refused("AccessDenied", guest.s3.put_object, Bucket=bucket.name, Key="a")
    next_role = new_role(root, {"AWS": guest.arn})
    chained = root.holder(guest.sts.assume_role(**next_role)["Credentials"])
    refused("AccessDenied", chained.s3.put_object, Bucket=bucket.name, Key="a")
    refused("InvalidInput", guest.sts.assume_role, **next_role, Tags=[{"Key": "KIND", "Value": "staff"}])


def test_the_tags_of_a_web_token_are_valid_and_need_the_roles_trust(root, issuer):
    assume = federate(root, issuer.url)
    for claim in ("kind", {"principal_tags": {"kind": ["a", "b"]}}, {"principal_tags": {"kind": [1]}}, {"principal_tags": 1}):
        refused("InvalidIdentityToken", assume, issuer.token(**{TAGS: claim}))
    (provider,) = root.iam.list_open_id_connect_providers()["OpenIDConnectProviderList"]
    trust = policy(statement("sts:AssumeRoleWithWebIdentity", None, Principal={"Federated": provider["Arn"]}))
    role = {"RoleArn": root.iam.create_role(RoleName="plain", AssumeRolePolicyDocument=trust)["Role"]["Arn"]}
    root.sts.assume_role_with_web_identity(**role, RoleSessionName="one", WebIdentityToken=issuer.token())
    tagged = issuer.token(**GUEST[0])
    refused("AccessDenied", root.sts.assume_role_with_web_identity, **role, RoleSessionName="one", WebIdentityToken=tagged)


def test_an_unknown_key_id_while_the_issuer_is_down_leaves_the_good_keys(root):
    def fetches_again():
        with contextlib.suppress(botocore.exceptions.ClientError):
            assume(issuer.token(kid="unknown"))
        return issuer.asked > asked

    with Issuer() as issuer:
        threading.Thread(target=issuer.serve_forever, args=(0.05,), daemon=True).start()
        assume = federate(root, issuer.url)
        assume(issuer.token())
        issuer.is_down, asked = True, issuer.asked
        wait_for("the unknown key causes a fetch", fetches_again, pause=0.5)
        assume(issuer.token())
        refused("IDPCommunicationError", assume, issuer.token(kid="unknown"))
        issuer.shutdown()
