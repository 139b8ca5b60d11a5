"""An HTTP server in front of a real S3 store. It passes signed requests on unchanged, and can answer as another store would.

It also serves as an HTTP proxy. It connects only to its own store, whichever host a request names.
"""

import contextlib
import dataclasses
import http.client
import http.server
import re
import socket
import ssl
import threading
import time
import urllib.parse

from harness import Access
from old_stores import Response


@dataclasses.dataclass
class Request:
    method: str
    # As in the request line: a proxy gets a whole URL, or HOST:PORT for a tunnel.
    target: str
    # By their names in lower case.
    headers: dict
    body: bytes
    arrived: float = dataclasses.field(default_factory=time.monotonic)

    @property
    def path(self) -> str:
        return re.sub("^http://[^/]*", "", self.target).partition("?")[0]

    @property
    def query(self) -> dict:
        return dict(urllib.parse.parse_qsl(self.target.partition("?")[2], keep_blank_values=True))


def error(status: int, code: str, message: str = "", **headers: str) -> Response:
    body = f"<Error><Code>{code}</Code><Message>{message or code}</Message></Error>".encode()
    return Response(status, body, {name.replace("_", "-"): value for name, value in headers.items()})


class Front(http.server.ThreadingHTTPServer):
    """`quirk(request)` may answer in the store's place, and can ask the store with `forward`."""

    request_queue_size = 64

    def __init__(self, store: Access, tls: ssl.SSLContext | None = None):
        super().__init__(("127.0.0.1", 0), FrontHandler)
        if tls:
            self.socket = tls.wrap_socket(self.socket, server_side=True, do_handshake_on_connect=False)
        endpoint = f"{'https' if tls else 'http'}://127.0.0.1:{self.server_address[1]}"
        self.store, self.access = store, Access(endpoint, store.access_key, store.secret_key)
        self.quirk, self.requests = lambda request: None, []

    def __enter__(self):
        threading.Thread(target=self.serve_forever, args=(0.02,), daemon=True).start()
        return self

    def __exit__(self, *_):
        self.shutdown()
        self.server_close()

    def handle_error(self, *_):
        """Clients are killed, and stores are stopped, in the middle of requests."""

    def forward(self, request: Request) -> Response:
        with contextlib.closing(http.client.HTTPConnection(self.store.host, timeout=60)) as connection:
            target = re.sub("^http://[^/]*", "", request.target)
            connection.putrequest(request.method, target, skip_host=True, skip_accept_encoding=True)
            for name, value in request.headers.items():
                if name not in ("proxy-authorization", "expect"):
                    connection.putheader(name, value)
            connection.endheaders(request.body or None)
            answer = connection.getresponse()
            return Response(answer.status, answer.read(), {name.lower(): value for name, value in answer.getheaders()})

    def act_as_google(self) -> None:
        """It names a listing of versions like one of objects, and answers the delete of an absent key with 404."""
        present = set()

        def quirk(request: Request):
            if "versions" in request.query:
                answer = self.forward(request)
                return dataclasses.replace(answer, body=answer.body.replace(b"ListVersionsResult", b"ListBucketResult"))
            if request.method == "PUT":
                present.add(request.path)
            elif request.method == "DELETE" and not request.query:
                if request.path not in present:
                    return error(404, "NoSuchKey", "The specified key does not exist.")
                present.remove(request.path)
            return None

        self.quirk = quirk

    def act_as_backblaze(self) -> None:
        """It has no tags."""

        def quirk(request: Request):
            if "x-amz-tagging" in request.headers:
                return error(400, "InvalidArgument", "Unsupported header 'x-amz-tagging' received for this API call.")
            if "tagging" in request.query and request.method != "GET":
                return error(501, "NotImplemented", "A header you provided implies functionality that is not implemented")
            return None

        self.quirk = quirk


class FrontHandler(http.server.BaseHTTPRequestHandler):
    protocol_version, disable_nagle_algorithm = "HTTP/1.1", True

    def answer(self):
        headers = {name.lower(): value for name, value in self.headers.items()}
        request = Request(self.command, self.path, headers, self.rfile.read(int(headers.get("content-length", 0))))
        self.server.requests.append(dataclasses.replace(request, body=b""))
        response = self.server.quirk(request)
        if not response and self.command == "CONNECT":
            self.tunnel()
            return
        response = response or self.server.forward(request)
        self.send_response_only(response.status)
        length = {} if self.command == "HEAD" and "content-length" in response.headers else {"content-length": len(response.body)}
        for name, value in (response.headers | length).items():
            if name not in ("transfer-encoding", "connection"):
                self.send_header(name, value)
        self.end_headers()
        if self.command != "HEAD":
            self.wfile.write(response.body)

    def tunnel(self):
        def carry(source, target):
            with contextlib.suppress(OSError):
                while piece := source.recv(1 << 16):
                    target.sendall(piece)
                target.shutdown(socket.SHUT_WR)

        self.close_connection = True
        with socket.create_connection(self.server.store.host.split(":")) as upstream:
            self.wfile.write(b"HTTP/1.1 200 Connection established\r\n\r\n")
            threading.Thread(target=carry, args=(self.connection, upstream), daemon=True).start()
            carry(upstream, self.connection)

    do_GET = do_HEAD = do_PUT = do_POST = do_DELETE = do_CONNECT = answer
