"""A WebHDFS client for tests, which shows every answer as it is."""

import functools
import urllib.parse

import requests

from harness import free_port

METHODS = dict.fromkeys(["CREATE", "MKDIRS", "RENAME", "SETPERMISSION", "SETTIMES", "SETREPLICATION", "SETOWNER"], "PUT")
METHODS |= {"APPEND": "POST", "TRUNCATE": "POST", "DELETE": "DELETE"}


def port_flags() -> tuple:
    return "--webhdfs-addr", f"127.0.0.1:{free_port()}"


def address(server) -> str:
    return server.extra[server.extra.index("--webhdfs-addr") + 1]


class Hdfs:
    """One tree, as the holder of a key sees it. Without a holder the requests are anonymous."""

    def __init__(self, server, tree: str, holder=None):
        self.url, self.tree, self.holder, self.session = f"http://{address(server)}", tree, holder, requests.Session()
        self.session.trust_env = False

    def ask_token(self, **changes) -> requests.Response:
        client = " ".join(filter(None, [self.holder.access.access_key, self.holder.token]))
        form = {"grant_type": "client_credentials", "client_id": client, "client_secret": self.holder.access.secret_key}
        return self.session.post(f"{self.url}/oauth2/token", form | changes)

    @functools.cached_property
    def headers(self) -> dict:
        return {"authorization": f"Bearer {self.ask_token().json()['access_token']}"} if self.holder else {}

    def send(self, op: str, path: str = "", body=None, to: str | None = None, **parameters) -> requests.Response:
        """As Hadoop does, it sends the body only in the second step."""
        request = functools.partial(self.session.request, METHODS.get(op, "GET"), headers=self.headers, allow_redirects=False, timeout=200)
        parameters |= {"op": op} | ({} if to is None else {"destination": f"/{self.tree}/{to}"})
        answer = request(f"{self.url}/webhdfs/v1/{self.tree}/{urllib.parse.quote(path)}", params=parameters)
        return request(answer.headers["location"], data=body) if answer.status_code == 307 else answer

    def __call__(self, op: str, *arguments, **parameters):
        """The bytes or the only member of the answer, or else the name of its exception."""
        answer = self.send(op, *arguments, **parameters)
        if not answer.ok:
            return answer.json()["RemoteException"]["exception"]
        return answer.content if op == "OPEN" else next(iter(answer.json().values())) if answer.content else True

    def write(self, *paths: str, body: bytes = b"text") -> None:
        for path in paths:
            assert self("CREATE", path, body, overwrite=True) is True

    def names(self, path: str = "") -> list:
        return [status["pathSuffix"] for status in self("LISTSTATUS", path)["FileStatus"]]
