"""Providers for signing in (slapd, oidc-provider-mock, and one of our own that can misbehave), and a server that uses them."""

import base64
import hashlib
import http.server
import json
import pathlib
import subprocess
import time
import urllib.parse
import xml.etree.ElementTree

import requests

from daemons import Certificate, Daemon, InThread, installed
from harness import PATIENCE, Access, free_port, program
from identities import Principal, policy, statement, unique
from machines import Machine

SUFFIX = "dc=example,dc=org"
PEOPLE, GROUPS, SEARCHER = f"ou=people,{SUFFIX}", f"ou=groups,{SUFFIX}", f"cn=bixi,{SUFFIX}"
# All secrets have this word, which no encoding of a URL or of JSON changes.
SECRET_WORD = "sesame"
PASSWORD, BIND_PASSWORD, CLIENT_SECRET = f"{SECRET_WORD} &+%ü", f"{SECRET_WORD}-bind", f"{SECRET_WORD}:+/ client"


def fetch(method: str, url: str, **more) -> requests.Response:
    with requests.Session() as session:
        session.trust_env = False
        return session.request(method, url, allow_redirects=False, timeout=PATIENCE, **more)


def query_of(url: str) -> dict:
    return dict(urllib.parse.parse_qsl(urllib.parse.urlsplit(url).query))


def refusal(answer: requests.Response) -> str:
    """The code of an answer that must be an error."""
    assert not answer.ok, answer.text
    return answer.json()["error"]["code"]


def issued(answer: requests.Response) -> dict:
    """The credentials in an answer of STS."""
    assert answer.ok, answer.text
    fields = xml.etree.ElementTree.fromstring(answer.text).find("*/{*}Credentials")
    return {field.tag.split("}")[-1]: field.text for field in fields}


def entry_name(attribute: str, value: str, base: str) -> str:
    escaped = "".join(f"\\{letter}" if letter in ',+"\\<>;=' else letter for letter in value)
    return f"{attribute}={escaped},{base}"


def ldif(dn: str, **attributes) -> str:
    def line(name: str, value: str) -> str:
        return f"{name}: {value}\n" if value.isascii() else f"{name}:: {base64.b64encode(value.encode()).decode()}\n"

    lists = {name: [values] if isinstance(values, str) else values for name, values in attributes.items()}
    return line("dn", dn) + "".join(line(name, value) for name, values in lists.items() for value in values) + "\n"


class Slapd(Daemon):
    """OpenLDAP. Like Active Directory, it takes a name with an empty password as an anonymous bind, which succeeds."""

    def __init__(self, folder: pathlib.Path, has_tls: bool = True, certified: str = "127.0.0.1", shows_ids: bool = True):
        self.port, self.tls_port = free_port(), free_port()
        self.url, self.tls_url = f"ldap://127.0.0.1:{self.port}", f"ldaps://127.0.0.1:{self.tls_port}"
        urls = f"{self.url} {self.tls_url}" if has_tls else self.url
        super().__init__(folder, ["slapd", "-f", folder / "slapd.conf", "-h", urls, "-d", "stats"], [self.port])
        (folder / "entries").mkdir(parents=True)
        self.certificate = Certificate(folder / "directory", certified)
        tls = f"TLSCertificateFile {self.certificate.pem}\nTLSCertificateKeyFile {self.certificate.key}"
        (folder / "slapd.conf").write_text(f"""include /etc/ldap/schema/core.schema
include /etc/ldap/schema/cosine.schema
include /etc/ldap/schema/nis.schema
include /etc/ldap/schema/inetorgperson.schema
modulepath /usr/lib/ldap
moduleload back_mdb
allow bind_anon_dn
loglevel 0
{tls if has_tls else ""}
database mdb
dbnosync
suffix "{SUFFIX}"
rootdn "cn=admin,{SUFFIX}"
rootpw admin
directory {folder}/entries
access to attrs=userPassword{"" if shows_ids else ",entryUUID"} by * auth
access to * by dn.exact="{SEARCHER}" read by * auth
""")
        first = ldif(SUFFIX, objectClass="domain", dc="example")
        first += ldif(PEOPLE, objectClass="organizationalUnit") + ldif(GROUPS, objectClass="organizationalUnit")
        first += ldif(SEARCHER, objectClass="person", sn="bixi", userPassword=BIND_PASSWORD)
        subprocess.run([installed("slapadd"), "-f", folder / "slapd.conf"], input=first.encode(), check=True)

    def settings(self, **changes) -> dict:
        searcher = {"bind_dn": SEARCHER, "bind_password": BIND_PASSWORD}
        return {"url": self.tls_url, **searcher, "user_base": PEOPLE, "group_base": GROUPS, **changes}

    def write(self, dn: str, **attributes) -> str:
        """Adds an entry, or changes it if there is a `changetype`."""
        argv = [installed("ldapadd"), "-x", "-M", "-H", self.url, "-D", f"cn=admin,{SUFFIX}", "-w", "admin"]
        subprocess.run(argv, input=ldif(dn, **attributes).encode(), stdout=subprocess.DEVNULL, check=True)
        return dn

    def new_group(self, name: str = "") -> str:
        return self.write(entry_name("cn", name or unique("group"), GROUPS), objectClass="groupOfNames", member=SEARCHER)

    def new_user(self, *groups: str, name: str = "", **attributes) -> str:
        name = name or unique("user")
        usual = {"objectClass": "inetOrgPerson", "cn": name, "sn": "Smith", "userPassword": PASSWORD}
        self.write(self.entry(name), **usual | attributes)
        for group in groups:
            self.write(group, changetype="modify", add="member", member=self.entry(name))
        return name

    def entry(self, user: str) -> str:
        return entry_name("uid", user, PEOPLE)

    def leave(self, user: str, group: str) -> None:
        self.write(group, changetype="modify", delete="member", member=self.entry(user))


class MockProvider(Daemon):
    """oidc-provider-mock, which checks the client's secret and its redirect addresses."""

    def __init__(self, folder: pathlib.Path):
        port = free_port()
        strict = ["--require-registration", "true", "--require-nonce", "true"]
        super().__init__(folder, ["oidc-provider-mock", "--host", "127.0.0.1", "--port", port, *strict], [port])
        self.url = f"http://127.0.0.1:{port}"

    def register(self, *redirect_uris: str) -> dict:
        """The settings of a new client."""
        client = fetch("POST", f"{self.url}/oauth2/clients", json={"redirect_uris": redirect_uris}).json()
        return {"issuer": self.url, "client_id": client["client_id"], "client_secret": client["client_secret"]}

    def set_user(self, name: str, *groups: str) -> None:
        fetch("PUT", f"{self.url}/users/id-{name}", json={"preferred_username": name, "groups": groups}).raise_for_status()

    def approve(self, url: str, name: str) -> str:
        """The address to which the browser is sent back."""
        answer = fetch("POST", url, data={"sub": f"id-{name}"})
        assert answer.is_redirect, answer.text
        return answer.headers["location"]


def encoded(value) -> str:
    return base64.urlsafe_b64encode(value if isinstance(value, bytes) else json.dumps(value).encode()).decode().rstrip("=")


class SigningKey:
    def __init__(self, folder: pathlib.Path):
        self.id = unique("key")
        self.path = folder / self.id
        subprocess.run(["openssl", "genrsa", "-out", self.path, "2048"], check=True, capture_output=True)
        modulus = subprocess.check_output(["openssl", "rsa", "-in", self.path, "-noout", "-modulus"], text=True)
        self.public = {"kty": "RSA", "kid": self.id, "e": "AQAB", "n": encoded(bytes.fromhex(modulus.removeprefix("Modulus=")))}

    def sign(self, claims: dict, **header) -> str:
        text = f"{encoded({'alg': 'RS256', 'kid': self.id} | header)}.{encoded(claims)}"
        signature = subprocess.check_output(["openssl", "dgst", "-sha256", "-sign", self.path], input=text.encode())
        return f"{text}.{encoded(signature)}"


class OwnProvider(InThread, http.server.ThreadingHTTPServer):
    """An OpenID provider that demands PKCE, but takes a code any number of times and signs whatever the test says."""

    def __init__(self, folder: pathlib.Path, certificate: Certificate | None = None, host: str = "127.0.0.1"):
        super().__init__((host, 0), OwnProviderHandler)
        if certificate:
            self.socket = certificate.for_server().wrap_socket(self.socket, server_side=True)
        self.key, self.secret, self.grants = SigningKey(folder), CLIENT_SECRET, {}
        # By path: a status, and a document or bytes, in place of the right ones.
        self.answers = {}
        self.rename(f"{'https' if certificate else 'http'}://{host}:{self.server_port}")

    def rename(self, url: str) -> None:
        self.url = url
        self.document = {f"{name}_endpoint": f"{self.url}/{name}" for name in ("authorization", "token", "userinfo")}
        self.document |= {"issuer": self.url, "jwks_uri": f"{self.url}/keys"}

    def settings(self, **changes) -> dict:
        return {"issuer": self.url, "client_id": "bixi", "client_secret": self.secret, **changes}

    def approve(self, url: str, sign=None, userinfo: dict | None = None, **claims) -> str:
        """The address to which the browser is sent back. A claim that is None is left out."""
        asked, code = query_of(url), unique(SECRET_WORD)
        assert (asked["response_type"], asked["code_challenge_method"]) == ("code", "S256")
        assert "openid" in asked["scope"].split()
        usual = {"iss": self.url, "aud": asked["client_id"], "nonce": asked["nonce"], "exp": int(time.time()) + 600}
        claims = usual | {"sub": "id-ann", "preferred_username": "ann"} | claims
        token = (sign or self.key.sign)({name: value for name, value in claims.items() if value is not None})
        self.grants[code] = asked | {"id_token": token, "userinfo": {"sub": claims["sub"], **(userinfo or {})}}
        return f"{asked['redirect_uri']}?code={code}&state={asked['state']}"


class OwnProviderHandler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        match self.path:
            case "/.well-known/openid-configuration":
                self.answer(200, self.server.document)
            case "/keys":
                self.answer(200, {"keys": [self.server.key.public]})
            case "/userinfo":
                self.answer(200, self.server.grants[self.headers["authorization"].removeprefix("Bearer ")]["userinfo"])
            case _:
                self.answer(404, {})

    def do_POST(self):
        form = dict(urllib.parse.parse_qsl(self.rfile.read(int(self.headers["content-length"])).decode()))
        if self.path != "/token":
            self.answer(404, {})
            return
        client = [form.get("client_id"), form.get("client_secret")]
        if self.server.secret and "token_endpoint_auth_methods_supported" not in self.server.document:
            pair = base64.b64decode(self.headers.get("authorization", "").removeprefix("Basic ")).decode()
            client = [urllib.parse.unquote_plus(part) for part in pair.split(":")]
        grant = self.server.grants.get(form.get("code"), {})
        challenge = encoded(hashlib.sha256(form["code_verifier"].encode()).digest())
        is_proved = grant.get("code_challenge") == challenge and 43 <= len(form["code_verifier"]) <= 128
        if client != ["bixi", self.server.secret]:
            self.answer(401, {"error": "invalid_client"})
        elif not is_proved or grant["redirect_uri"] != form["redirect_uri"]:
            self.answer(400, {"error": "invalid_grant"})
        else:
            self.answer(200, {"token_type": "Bearer", "access_token": form["code"], "id_token": grant["id_token"]})

    def answer(self, status: int, document: dict):
        status, document = self.server.answers.get(self.path, (status, document))
        self.send_response(status)
        self.send_header("content-length", str(len(body := document if isinstance(document, bytes) else json.dumps(document).encode())))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


class SignIns:
    """The requests of those who sign in at a server's console."""

    def __init__(self, server):
        self.console_url, self.s3_url = f"http://{server.admin}/", server.endpoint

    def post(self, path: str, **body) -> requests.Response:
        return fetch("POST", f"{self.console_url}console/sign-in/{path}", json=body)

    def visit(self, provider, **person) -> dict:
        """Starts a sign-in by OpenID Connect, which the provider approves. Returns the request that finishes it."""
        started = self.post("oidc/start", redirect_uri=self.console_url)
        assert started.ok, started.text
        returned = query_of(provider.approve(started.json()["url"], **person))
        return {"flow": started.json()["flow"], "code": returned["code"], "state": returned["state"]}

    def by_oidc(self, provider, role: str | None = None, **person) -> requests.Response:
        return self.post("oidc/finish", **self.visit(provider, **person), role=role)

    def session(self, answer: requests.Response) -> Principal:
        """The person whom a console's route has signed in."""
        assert answer.ok, answer.text
        key = answer.json()["credentials"]
        return Principal(Access(self.s3_url, key["access_key"], key["secret_key"]), key["person"], key["session_token"])


class SignInServer(Machine, SignIns):
    """A server with providers and an audit log, and the requests of those who sign in."""

    def __init__(self, folder: pathlib.Path, name: str = "a"):
        self.config = folder / name / "bixi.toml"
        super().__init__(folder, name, extra=("--config", str(self.config), "--audit-dir", str(folder / name / "audit")))
        SignIns.__init__(self, self)
        self.config.touch(0o600)

    def configure(self, trusted: Certificate | None = None, more: str = "", key_lifetime_s: int = 0, **providers: dict) -> None:
        lines = [more, "[sign_in]", f'ca_file = "{trusted.pem}"' if trusted else ""]
        lines += [f"key_lifetime_s = {key_lifetime_s}"] if key_lifetime_s else []
        for name, settings in providers.items():
            lines.append(f"[sign_in.{name}]")
            lines += [f"{key} = {json.dumps(value)}" for key, value in settings.items() if value is not None]
        self.config.write_text("\n".join(lines) + "\n")

    def start_with(self, trusted: Certificate | None = None, more: str = "", **sign_in) -> None:
        self.kill()
        self.configure(trusted, more, **sign_in)
        self.start()

    def map(self, provider: str, group: str, *statements: dict, account: Principal | None = None) -> str:
        """Gives the group a new role, by default with all of S3, and returns its name."""
        account, role = account or Principal(self.access, "root"), unique("role")
        trust = policy(statement("sts:AssumeRole", None, "Deny", Principal={"AWS": "*"}))
        account.iam.create_role(RoleName=role, AssumeRolePolicyDocument=trust)
        account.iam.put_role_policy(RoleName=role, PolicyName="own", PolicyDocument=policy(*statements or [statement("s3:*")]))
        self.run("sign-in", "map", provider, group, "--role", role, "--account", account.name)
        return role

    def by_ldap(self, user: str, password: str = PASSWORD, **more) -> requests.Response:
        return self.post("ldap", user=user, password=password, **more)

    def by_sts(self, user: str, password: str = PASSWORD, place: str = "data", **more) -> requests.Response:
        action = {"Action": "AssumeRoleWithLDAPIdentity", "Version": "2011-06-15"}
        return fetch("POST", self.endpoint, **{place: action | {"LDAPUsername": user, "LDAPPassword": password} | more})

    def at_home(self, home: pathlib.Path, *argv) -> dict:
        """The arguments of `subprocess` for a command of a person who has no key."""
        environment = {"HOME": str(home), "BIXI_ADMIN_ADDR": self.admin}
        pipes = {"stdout": subprocess.PIPE, "stderr": subprocess.PIPE, "text": True}
        return {"args": [program(), *map(str, argv)], "env": environment, "cwd": home, **pipes}

    def run_at_home(self, home: pathlib.Path, *argv, typed: str = "", code: int = 0) -> str:
        done = subprocess.run(**self.at_home(home, *argv), input=typed, timeout=PATIENCE, check=False)
        assert done.returncode == code, done
        return done.stderr if code else done.stdout

    def log_in(self, home: pathlib.Path, user: str) -> str:
        return self.run_at_home(home, "login", "--user", user, "--password-file", "-", typed=f"{PASSWORD}\n")

    def audit_text(self) -> str:
        return "".join(path.read_text() for path in sorted((self.folder / "audit").glob("*.jsonl")))

    def actions_of(self, person: str) -> set:
        records = map(json.loads, self.audit_text().split("\n")[:-1])
        return {record["action"].split(":")[-1] for record in records if record.get("person") == person}

    def all_it_tells(self) -> str:
        """The log, the audit log and a support bundle."""
        bundle = self.folder / unique("bundle")
        self.local("doctor", *self.dirs, "--log", self.log, "--bundle", bundle, "--", *self.extra)
        return self.log.read_text() + self.audit_text() + bundle.read_text()

    def problems(self) -> str:
        """What `bixi sign-in check` finds wrong. `bixi doctor` must say the same."""
        done = self.command("sign-in", "check", "--output", "json")
        problems = json.loads(done.stdout)["problems"]
        assert done.returncode == (1 if problems else 0)
        findings = json.dumps([finding for finding in self.doctor() if finding["code"] == "sign_in"])
        assert all(json.dumps(problem).strip('"') in findings for problem in problems) if problems else findings == "[]"
        assert SECRET_WORD not in findings
        return "\n".join(problems)
