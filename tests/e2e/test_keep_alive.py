"""After a refusal, the connection either serves another request or the response says that it closes."""

import http.client

import pytest

from harness import Server
from raw import Raw

FORM = b'--cut\r\nContent-Disposition: form-data; name="policy"\r\n\r\n' + b"x" * 300_000 + b"\r\n--cut--\r\n"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("server"), dirs=1)
    server.start()
    server.client().create_bucket(Bucket="bucket")
    yield server
    server.stop()


def exchange(connection, raw: Raw, method: str, path: str, query=(), headers=None, body=b"") -> http.client.HTTPResponse:
    signed = raw.signed(method, path, query, {"host": f"{connection.host}:{connection.port}", **(headers or {})}, body)
    target = path + "".join(f"?{name}" for name, _ in query)
    connection.putrequest(method, target, skip_host=True, skip_accept_encoding=True)
    for name, value in {**signed, "content-length": len(body)}.items():
        connection.putheader(name, value)
    connection.endheaders()
    try:
        connection.send(body)
    except (BrokenPipeError, ConnectionResetError):
        pass  # The refusal has come already.
    answer = connection.getresponse()
    answer.read()
    return answer


@pytest.mark.parametrize("what", ["policy", "form", "iam", "admin"])
def test_a_body_that_is_not_read_to_its_end_closes_the_connection_openly(server, what):
    address, method, path, query, kind, body = {
        "policy": (server.s3, "PUT", "/bucket", [("policy", "")], "application/json", b" " * 60_000),
        "form": (server.s3, "POST", "/bucket", (), "multipart/form-data; boundary=cut", FORM),
        "iam": (server.s3, "POST", "/", (), "application/x-www-form-urlencoded", b"x" * (4 << 20)),
        "admin": (server.admin, "POST", "/v1/status", [("query", "")], "application/json", b" " * 60_000),
    }[what]
    connection = http.client.HTTPConnection(address, timeout=60)
    answer = exchange(connection, Raw(server.access), method, path, query, {"content-type": kind}, body)
    connection.close()
    assert 400 <= answer.status < 500 and answer.headers["connection"] == "close", (answer.status, answer.headers)


def test_a_refusal_after_the_whole_body_keeps_the_connection(server):
    connection, raw = http.client.HTTPConnection(server.s3, timeout=60), Raw(server.access)
    refused = exchange(connection, raw, "PUT", "/bucket", [("policy", "")], body=b"no policy")
    stored = exchange(connection, raw, "PUT", "/bucket/key", body=b"x" * 60_000)
    connection.close()
    assert [(one.status, one.headers["connection"]) for one in (refused, stored)] == [(400, None), (200, None)]
