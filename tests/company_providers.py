"""Providers that companies have: Samba as an Active Directory, and the certified `oidc-provider` of npm."""

import json
import os
import pathlib
import re
import subprocess
import urllib.parse

import pytest
import requests

from daemons import Certificate, Daemon, installed
from harness import PATIENCE, free_port
from providers import CLIENT_SECRET

DOMAIN = "DC=corp,DC=test"
USERS = f"CN=Users,{DOMAIN}"
DOMAIN_PASSWORD = "Sesame-sesame-1"
OIDC_SERVER = """
import { generateKeyPairSync } from "node:crypto";
import { pathToFileURL } from "node:url";

const { library, port, client, key, claims } = JSON.parse(process.argv[1]);
const { default: Provider } = await import(pathToFileURL(library));
const algorithms = [client.id_token_signed_response_alg];
new Provider(`http://127.0.0.1:${port}`, {
  clients: [client],
  jwks: { keys: [generateKeyPairSync(...key).privateKey.export({ format: "jwk" })] },
  claims: { profile: Object.keys(claims), email: ["email"] },
  features: { jwtUserinfo: { enabled: true } },
  enabledJWA: { idTokenSigningAlgValues: algorithms, userinfoSigningAlgValues: algorithms },
  findAccount: (_, accountId) => ({ accountId, claims: () => ({ sub: accountId, ...claims }) }),
}).listen(port, "127.0.0.1");
"""
KEYS = {"PS": ["rsa", {"modulusLength": 2048}], "Ed": ["ed25519"], "ES": ["ec", {"namedCurve": "P-521"}]}


class NodeProvider(Daemon):
    """It signs its tokens and its userinfo with one algorithm, and states a person's claims only in the userinfo."""

    def __init__(self, folder: pathlib.Path, algorithm: str, redirect_uri: str, **claims):
        library = pathlib.Path(os.environ.get("NODE_PATH", ""), "oidc-provider/lib/index.js")
        if not library.exists():
            pytest.skip("needs oidc-provider, which `make clients` installs")
        port = free_port()
        client = {"client_id": "bixi", "client_secret": CLIENT_SECRET, "redirect_uris": [redirect_uri]}
        client |= {"id_token_signed_response_alg": algorithm, "userinfo_signed_response_alg": algorithm}
        settings = {"library": str(library), "port": port, "client": client, "key": KEYS[algorithm[:2]], "claims": claims}
        super().__init__(folder, ["node", "--input-type=module", "--eval", OIDC_SERVER, json.dumps(settings)], [port])
        self.url = f"http://127.0.0.1:{port}"

    def settings(self, **changes) -> dict:
        return {"issuer": self.url, "client_id": "bixi", "client_secret": CLIENT_SECRET, **changes}

    def approve(self, url: str, name: str) -> str:
        """Fills in the forms for the name and for consent. Returns the address to which the browser is sent back."""
        with requests.Session() as browser:
            browser.trust_env = False
            while url.startswith(self.url + "/"):
                answer = browser.get(url, allow_redirects=False, timeout=PATIENCE)
                if not answer.is_redirect:
                    [prompt] = re.findall(r'name="prompt" value="(\w+)"', answer.text)
                    answer = browser.post(url, {"prompt": prompt, "login": name, "password": "any"}, allow_redirects=False, timeout=PATIENCE)
                url = urllib.parse.urljoin(url, answer.headers["location"])
        return url


class ActiveDirectory(Daemon):
    """Samba with only its LDAP service. Its ports are fixed, so it has an address of the loopback to itself."""

    def __init__(self, folder: pathlib.Path):
        if os.geteuid() != 0:
            pytest.skip("Samba needs root")
        port = free_port()
        self.host, self.config = f"127.36.{port >> 8}.{port % 256}", folder / "etc/smb.conf"
        self.certificate = Certificate(folder / "directory", self.host)
        self.certificate.key.chmod(0o600)
        options = {
            "interfaces": f"{self.host}/8",
            "bind interfaces only": "yes",
            "server services": "ldap",
            "tls certfile": self.certificate.pem,
            "tls keyfile": self.certificate.key,
            "tls cafile": "",
            "log file": folder / "log",
            **{name: folder / name.split()[0] for name in ("pid directory", "ncalrpc dir", "winbindd socket directory")},
        }
        # Without an empty file, Samba would begin with the machine's settings.
        (folder / "empty.conf").touch()
        provision = [installed("samba-tool"), "domain", "provision", f"--targetdir={folder}", f"--configfile={folder}/empty.conf"]
        provision += ["--realm=CORP.TEST", "--domain=CORP", "--host-name=dc", f"--host-ip={self.host}", "--dns-backend=NONE"]
        provision += [f"--adminpass={DOMAIN_PASSWORD}", *(f"--option={name}={value}" for name, value in options.items())]
        done = subprocess.run(provision, capture_output=True, text=True, check=False)
        assert done.returncode == 0, done.stderr[-3000:]
        super().__init__(folder, ["samba", "--interactive", "--model=single", f"--configfile={self.config}"], [636], host=self.host)

    def tool(self, *argv) -> None:
        subprocess.run([installed("samba-tool"), *argv, f"--configfile={self.config}"], check=True, stdout=subprocess.DEVNULL)

    def settings(self, **changes) -> dict:
        searcher = {"bind_dn": f"CN=Administrator,{USERS}", "bind_password": DOMAIN_PASSWORD}
        names = {"user_filter": "(sAMAccountName={user})", "name_attribute": "sAMAccountName"}
        return {"url": f"ldaps://{self.host}", **searcher, **names, "user_base": DOMAIN, "group_base": DOMAIN, **changes}
