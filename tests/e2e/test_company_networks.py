"""All that Bixi calls is reached through a proxy, and past addresses and servers that are silent."""

import contextlib
import re
import socket

import pytest

from brokers import Nats
from buckets import Bucket
from daemons import Certificate, Daemon
from harness import free_port, wait_for
from identities import Principal, policy, statement, unique
from providers import SECRET_WORD, OwnProvider, OwnProviderHandler, SignInServer, Slapd

pytestmark = pytest.mark.long
SILENT = "127.0.0.2"


class Tinyproxy(Daemon):
    def __init__(self, folder):
        port = free_port()
        (folder / "proxy.conf").write_text(f"Port {port}\nListen 127.0.0.1\nLogLevel Connect\nBasicAuth bixi {SECRET_WORD}\n")
        super().__init__(folder, ["tinyproxy", "-d", "-c", "proxy.conf"], [port])
        self.setting = f'[s3]\noutbound_proxy = "http://bixi:{SECRET_WORD}@127.0.0.1:{port}"\n'

    def requests(self) -> list:
        return re.findall(r"Request \(file descriptor \d+\): (\S+ \S+)", self.log.read_text())


@pytest.fixture
def proxy(tmp_path):
    with Tinyproxy(tmp_path) as proxy:
        yield proxy


@pytest.fixture
def server(tmp_path):
    with SignInServer(tmp_path) as server:
        yield server


@contextlib.contextmanager
def silent(port: int):
    """The kernel drops the first packet of each further connection to a listener whose queue is full."""
    with socket.create_server((SILENT, port), backlog=0), socket.create_connection((SILENT, port)):
        yield


def send_event(server, url: str) -> None:
    server.run("event-target", "add", name := unique("target"), url)
    bucket, rule = Bucket(server.client()), {"QueueArn": f"arn:aws:sqs:::{name}", "Events": ["s3:ObjectCreated:*"]}
    bucket.put_bucket_notification_configuration(NotificationConfiguration={"QueueConfigurations": [rule]})
    bucket.put("key")


@pytest.mark.parametrize("has_tls", [False, True])
def test_a_provider_is_reached_through_the_proxy_unless_it_is_exempt(server, proxy, tmp_path, has_tls):
    certificate = Certificate(tmp_path / "provider") if has_tls else None
    with OwnProvider(tmp_path, certificate) as provider:
        server.start_with(certificate, proxy.setting, oidc=provider.settings())
        server.map("oidc", "staff")
        server.session(server.by_oidc(provider, groups=["staff"]))
        assert (f"CONNECT 127.0.0.1:{provider.server_port}" if has_tls else f"POST {provider.url}/token") in proxy.requests()
        proxy.kill()
        assert str(proxy.ports[0]) in server.problems() and SECRET_WORD not in server.all_it_tells()
        server.start_with(certificate, proxy.setting + 'outbound_no_proxy = ["127.0.0.0/8"]', oidc=provider.settings())
        server.session(server.by_oidc(provider, groups=["staff"]))


def test_directories_brokers_and_webhooks_are_reached_through_the_proxy(server, proxy, tmp_path):
    with Slapd(tmp_path) as slapd, Nats(tmp_path, has_stream=True, login="none") as nats, OwnProvider(tmp_path) as receiver:
        server.start_with(slapd.certificate, proxy.setting, ldap=slapd.settings())
        server.map("ldap", staff := slapd.new_group())
        server.session(server.by_ldap(slapd.new_user(staff)))
        send_event(server, nats.url)
        send_event(server, f"{receiver.url}/hook")
        expected = {f"CONNECT 127.0.0.1:{slapd.tls_port}", f"CONNECT 127.0.0.1:{nats.port}", f"POST {receiver.url}/hook"}
        wait_for("all have come through the proxy", lambda: nats.received() and expected <= set(proxy.requests()))


def test_a_tenants_address_is_checked_before_the_proxy_and_the_proxy_gets_what_was_checked(server, proxy, tmp_path):
    with OwnProvider(tmp_path) as provider:
        issuer = f"http://localhost:{provider.server_port}"
        provider.document["jwks_uri"] = f"{issuer}/keys"
        token = provider.key.sign({"iss": issuer, "aud": "app", "sub": "ann", "exp": 9_000_000_000})
        server.start_with(more=proxy.setting)
        root = Principal(server.access, "root")
        arn = root.iam.create_open_id_connect_provider(Url=issuer, ClientIDList=["app"])["OpenIDConnectProviderArn"]
        trust = policy(statement("sts:AssumeRoleWithWebIdentity", None, Principal={"Federated": arn}))
        role = {"RoleArn": root.iam.create_role(RoleName="role", AssumeRolePolicyDocument=trust)["Role"]["Arn"], "RoleSessionName": "app"}
        with pytest.raises(root.sts.exceptions.ClientError, match="outbound_allow"):
            root.sts.assume_role_with_web_identity(**role, WebIdentityToken=token)
        assert proxy.requests() == []
        for allowed, host in ("127.0.0.1/32", "127.0.0.1"), ("localhost", "localhost"):
            server.start_with(more=f'{proxy.setting}outbound_allow = ["{allowed}"]')
            Principal(server.access).sts.assume_role_with_web_identity(**role, WebIdentityToken=token)
            assert proxy.requests()[-1] == f"GET http://{host}:{provider.server_port}/keys"


def test_requests_look_like_those_of_common_clients(server, tmp_path, monkeypatch):
    heads, answer = [], OwnProviderHandler.answer
    monkeypatch.setattr(OwnProviderHandler, "answer", lambda handler, *more: heads.append(handler.headers.items()) or answer(handler, *more))
    with OwnProvider(tmp_path) as provider:
        server.start_with(oidc=provider.settings())
        server.by_oidc(provider)
    assert len(heads) >= 4
    for head in heads:
        assert head[0][0] == "Host" and dict(head)["Accept"] == "*/*" and dict(head)["User-Agent"].startswith("Bixi/")


def test_people_sign_in_although_the_first_address_of_a_name_is_silent(server, tmp_path):
    (hosts := tmp_path / "hosts").write_text(f"127.0.0.1 localhost\n{SILENT} id.test\n127.0.0.3 id.test\n")
    server.wrapper = ("unshare", "--mount", "sh", "-c", f'mount --bind {hosts} /etc/hosts && exec "$@"', "sh")
    certificate = Certificate(tmp_path / "provider", "id.test")
    with OwnProvider(tmp_path, certificate, host="127.0.0.3") as provider, silent(provider.server_port):
        provider.rename(f"https://id.test:{provider.server_port}")
        server.start_with(certificate, oidc=provider.settings())
        server.map("oidc", "staff")
        server.session(server.by_oidc(provider, groups=["staff"]))


def test_people_sign_in_while_one_of_several_directories_works_and_the_check_names_the_others(server, tmp_path):
    with Slapd(tmp_path) as slapd, silent(slapd.tls_port), socket.create_server(("127.0.0.1", 0)) as hanging:
        bad = [f"{SILENT}:{slapd.tls_port}", f"127.0.0.1:{hanging.getsockname()[1]}", f"127.0.0.1:{free_port()}"]
        server.start_with(slapd.certificate, ldap=slapd.settings(url=f"ldaps://{','.join(bad)}, {slapd.url}"))
        server.map("ldap", staff := slapd.new_group())
        server.session(server.by_ldap(slapd.new_user(staff)))
        assert re.findall(r"the server (\S+) does not work", server.command("sign-in", "check", text=True).stdout) == bad
