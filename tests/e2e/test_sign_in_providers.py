"""Signing in with the providers that people have, and the check that says why it fails."""

import pytest

from company_providers import DOMAIN, DOMAIN_PASSWORD, USERS, ActiveDirectory, NodeProvider
from harness import wait_for
from identities import Principal, policy, statement, unique
from kubernetes_cluster import ControlPlane
from providers import GROUPS, SUFFIX, OwnProvider, SigningKey, SignInServer, Slapd, encoded, refusal

pytestmark = [pytest.mark.long, pytest.mark.timeout(600)]
ZITADEL_ROLES = "urn:zitadel:iam:org:project:roles"
OVERAGE = {"_claim_names": {"groups": "src1"}, "_claim_sources": {"src1": {"endpoint": "https://retired.test/getMemberObjects"}}}


@pytest.fixture
def server(tmp_path):
    with SignInServer(tmp_path) as server:
        yield server


@pytest.fixture
def provider(tmp_path):
    with OwnProvider(tmp_path) as provider:
        yield provider


def start(server, provider, **settings) -> None:
    server.start_with(oidc=provider.settings(**settings))
    server.map("oidc", "staff")


@pytest.mark.parametrize("algorithm", ["PS256", "PS512", "EdDSA"])
def test_tokens_and_userinfo_are_signed_with_any_common_algorithm(server, tmp_path, algorithm):
    with NodeProvider(tmp_path, algorithm, server.console_url, preferred_username="ann", groups=["staff"]) as provider:
        start(server, provider)
        assert server.session(server.by_oidc(provider, name="id-ann")).name == "ann"
        assert server.problems() == ""


def test_the_check_names_a_provider_whose_signatures_cannot_be_verified(server, tmp_path):
    with NodeProvider(tmp_path, "ES512", server.console_url, groups=["staff"]) as provider:
        start(server, provider)
        assert "P-384" in server.problems()


def test_the_check_names_an_algorithm_that_the_provider_offers_or_has_used(server, provider):
    start(server, provider)
    answer = server.by_oidc(provider, sign=lambda claims: f"{encoded({'alg': 'HS256'})}.{encoded(claims)}.{encoded(b'mac')}")
    assert "HS256" in answer.text and "HS256" in server.problems()
    server.session(server.by_oidc(provider, groups=["staff"]))
    assert server.problems() == ""
    provider.document["id_token_signing_alg_values_supported"] = ["HS512"]
    assert "HS512" in server.problems()


def test_a_signed_userinfo_counts_only_from_the_provider_for_this_client_and_person(server, provider, tmp_path):
    start(server, provider)
    claims = {"sub": "id-ann", "groups": ["staff"], "aud": "bixi"}
    forged = SigningKey(tmp_path).sign(claims, kid=provider.key.id)
    others = [provider.key.sign(claims | {name: "other"}) for name in ("sub", "aud", "iss")]
    for signed in [forged, *others, good := provider.key.sign(claims)]:
        provider.answers["/userinfo"] = (200, signed.encode())
        assert server.by_oidc(provider).ok == (signed == good)


def test_zitadels_roles_are_groups(server, provider):
    start(server, provider, groups_claim=ZITADEL_ROLES)
    granted = {"staff": {"2019": "corp.test"}}
    for roles in granted, [granted]:
        server.session(server.by_oidc(provider, **{ZITADEL_ROLES: roles}))
    assert refusal(server.by_oidc(provider, **{ZITADEL_ROLES: {"other": {"staff": "staff"}}})) == "AccessDenied"


def test_groups_that_do_not_fit_into_a_token_of_entra_id_are_asked_for(server, provider):
    provider.document["userinfo_endpoint"] = f"{provider.url}/oidc/userinfo"
    start(server, provider)
    provider.answers["/v1.0/me/getMemberObjects"] = (403, {"error": {"message": "Insufficient privileges"}})
    assert "too many groups" in server.by_oidc(provider, **OVERAGE).text
    assert all(words in server.problems() for words in ("Insufficient privileges", "User.Read"))
    provider.answers["/v1.0/me/getMemberObjects"] = (200, {"value": [*map(str, range(5000)), "staff"]})
    server.session(server.by_oidc(provider, **OVERAGE))
    assert server.problems() == ""


def test_a_providers_reason_for_a_refusal_is_passed_on_without_the_secret(server, provider):
    start(server, provider)
    provider.answers["/token"] = (400, {"error": "invalid_grant", "error_description": "The user is disabled.\x1b"})
    assert "invalid_grant: The user is disabled. " in server.by_oidc(provider).json()["error"]["message"]
    provider.answers["/token"] = (401, {"error": "invalid_client", "error_description": f"The secret {provider.secret} has expired."})
    assert "has expired" in server.problems()


def test_the_check_names_a_mapped_group_that_the_directory_cannot_find(server, tmp_path):
    with Slapd(tmp_path) as slapd:
        server.start_with(slapd.certificate, ldap=slapd.settings())
        server.map("ldap", staff := slapd.new_group())
        server.map("ldap", slapd.entry(slapd.new_user(staff)))
        assert server.problems() == ""
        server.map("ldap", f"cn=typo,{GROUPS}")
        server.map("ldap", f"cn=bixi,{SUFFIX}")
        missing, outside = sorted(server.problems().splitlines(), key=lambda problem: "outside" in problem)
        assert f"cn=typo,{GROUPS} does not exist" in missing and f"cn=bixi,{SUFFIX} lies outside" in outside


def test_the_primary_group_of_active_directory_counts_also_inside_other_groups(server, tmp_path):
    (folder := tmp_path / "samba").mkdir()
    directory = ActiveDirectory(folder)
    directory.tool("user", "create", "ann", DOMAIN_PASSWORD)
    directory.tool("group", "add", "everybody")
    directory.tool("group", "addmembers", "everybody", "Domain Users")
    with directory:
        server.start_with(directory.certificate, ldap=directory.settings())
        direct, nested = (server.map("ldap", f"CN={name},{USERS}") for name in ("Domain Users", "everybody"))
        assert server.by_ldap("ANN", DOMAIN_PASSWORD).json()["roles"] == [f"root/{direct}"]
        assert server.problems() == ""
        assert refusal(server.by_ldap("ann", "wrong")) == "AccessDenied" and "data 52e" in server.log.read_text()
        server.start_with(directory.certificate, ldap=directory.settings(group_filter="(member:1.2.840.113556.1.4.1941:={dn})"))
        assert sorted(server.by_ldap("ann", DOMAIN_PASSWORD).json()["roles"]) == sorted([f"root/{direct}", f"root/{nested}"])
        server.start_with(directory.certificate, ldap=directory.settings(bind_dn=f"CN=nobody,{DOMAIN}"))
        assert "AcceptSecurityContext" in server.problems()


def test_a_pod_assumes_a_role_although_kubernetes_demands_a_token_for_its_keys(server, tmp_path):
    with ControlPlane(tmp_path / "kubernetes") as plane:
        plane.start(issuer := f"https://{plane.address}")
        plane("POST", "/api/v1/namespaces/default/serviceaccounts", {"metadata": {"name": "app"}})

        def token_for(audience: str) -> str:
            return plane("POST", "/api/v1/namespaces/default/serviceaccounts/app/token", {"spec": {"audiences": [audience]}})["status"]["token"]

        (token_file := tmp_path / "token").write_text("expired\n")
        server.start_with(more=f'[s3.issuers.own]\nurl = "{issuer}"\ntoken_file = "{token_file}"\nca_file = "{plane.folder}/apiserver.crt"')
        root = Principal(server.access, "root")
        arn = root.iam.create_open_id_connect_provider(Url=issuer, ClientIDList=["bixi"])["OpenIDConnectProviderArn"]
        trust = policy(statement("sts:AssumeRoleWithWebIdentity", None, Principal={"Federated": arn}))
        role = {"RoleArn": root.iam.create_role(RoleName=unique("role"), AssumeRolePolicyDocument=trust)["Role"]["Arn"], "RoleSessionName": "pod"}

        def assume() -> str:
            try:
                return root.sts.assume_role_with_web_identity(**role, WebIdentityToken=token_for("bixi"))["SubjectFromWebIdentityToken"]
            except root.sts.exceptions.ClientError as error:
                return str(error)

        assert "401" in assume()
        token_file.write_text(token_for(issuer))
        wait_for("the new token is used", lambda: assume() == "system:serviceaccount:default:app", pause=1)
