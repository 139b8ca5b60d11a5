"""A client without a key, or with only a presigned link, cannot affect other clients."""

import contextlib
import http.client
import json
import os
import pathlib
import socket
import stat
import subprocess
import urllib.parse

import pytest

from harness import Access, Server, boto3_client, wait_for
from raw import UNSIGNED, Raw

MIB = 1 << 20


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    if "BIXI_TEST_S3" in os.environ:
        pytest.skip("needs a server of its own")
    # Like a directory that an operator made by hand.
    folder = tmp_path_factory.mktemp("strangers")
    directory = folder / "data"
    directory.mkdir(mode=0o755)
    server = Server(folder, dirs=[directory])
    server.start()
    yield server
    server.stop()


def keys_of(server) -> list:
    done = server.command("key", "ls", "--output", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)["keys"]


@contextlib.contextmanager
def connections(address: str, count: int, first: bytes = b""):
    host, port = address.rsplit(":", 1)
    with contextlib.ExitStack() as stack:
        held = [stack.enter_context(socket.create_connection((host, int(port)), timeout=60)) for _ in range(count)]
        for one in held:
            one.sendall(first)
        yield held


def test_a_link_for_s3_opens_nothing_at_the_admin_endpoint(server):
    keys = server.access
    admin = Raw(Access(server.admin, keys.access_key, keys.secret_key))
    before = len(keys_of(server))
    body = json.dumps({"user": "mallory"}).encode()
    for target in (admin.presigned("POST", "/v1/keys"), admin.presigned("POST", "/v1/keys", query=[("a", "b")])):
        answer = admin.exchange("POST", target, {"host": server.admin}, body)
        assert answer.status == 400, answer
    assert admin.send("POST", "/v1/keys", body=body, payload_hash=UNSIGNED).status == 400
    assert len(keys_of(server)) == before
    assert admin.send("POST", "/v1/keys", body=body).status == 201
    assert len(keys_of(server)) == before + 1


def test_silent_connections_do_not_block_the_admin_endpoint(server):
    with connections(server.admin, 400):
        for _ in range(5):
            connection = http.client.HTTPConnection(server.admin, timeout=20)
            connection.request("GET", "/health/live")
            assert connection.getresponse().status == 200
            connection.close()
        assert server.status()["ready"]


def test_forms_of_strangers_take_no_memory_from_others(server):
    s3 = server.client()
    s3.create_bucket(Bucket="forms")
    head = (
        f"POST /forms HTTP/1.1\r\nHost: {server.s3}\r\nContent-Length: 5000000000\r\n"
        "Content-Type: multipart/form-data; boundary=B\r\n\r\n-"
    )
    # 2 GiB is the most that a server sets aside for bodies, and 8 MiB what a large one gets.
    with connections(server.s3, 400, head.encode()):
        wait_for("the forms are there", lambda: server.metrics()["bixi_s3_requests_in_flight"] >= 400)
        for number in range(8):
            s3.put_object(Bucket="forms", Key=str(number), Body=os.urandom(MIB))


def test_other_users_of_the_machine_read_no_metadata(server):
    server.client().create_bucket(Bucket="private")
    states = [path for path in server.dirs[0].iterdir() if path.is_dir()]
    assert states
    for path in states:
        assert stat.S_IMODE(path.stat().st_mode) == 0o700, path


def test_the_secret_is_shown_at_the_first_start_alone(server):
    secret = server.credentials()["secret_key"]
    assert secret in server.log.read_text()
    server.stop()
    seen = len(server.log.read_text())
    server.start()
    wait_for("it greets", lambda: "Stop with Ctrl-C" in server.log.read_text()[seen:])
    told = server.log.read_text()[seen:]
    assert secret not in told
    # What it says to paste does the same as at the first start.
    line = next(line for line in told.splitlines() if "AWS_SECRET_ACCESS_KEY" in line)
    done = subprocess.run(["sh", "-c", f"{line}; echo $AWS_SECRET_ACCESS_KEY"], capture_output=True, text=True)
    assert done.stdout.strip() == secret, done
    lines = told.splitlines()
    at = next(number for number, line in enumerate(lines) if "BIXI_CREDENTIALS" in line)
    done = subprocess.run(["sh", "-c", "; ".join(lines[at : at + 2])], capture_output=True, text=True)
    assert done.returncode == 0 and done.stdout, done


def test_unknown_parameters_change_no_object(server):
    s3, raw = server.client(), Raw(server.access)
    s3.create_bucket(Bucket="subresources")
    s3.put_object(Bucket="subresources", Key="k", Body=b"mine")
    for method, name in [("PUT", "annotation"), ("DELETE", "annotation"), ("DELETE", "encryption"), ("DELETE", "next")]:
        answer = raw.send(method, "/subresources/k", query=[(name, "")], body=b"other" if method == "PUT" else b"")
        assert (answer.status, answer.code) == (501, "NotImplemented"), (method, name, answer)
    assert s3.get_object(Bucket="subresources", Key="k")["Body"].read() == b"mine"


def test_a_checksum_of_a_kind_that_is_not_checked_is_refused(server):
    raw = Raw(server.access)
    server.client().create_bucket(Bucket="checksums")
    for kind in ("sha512", "md5", "xxhash64"):
        answer = raw.send("PUT", "/checksums/k", headers={f"x-amz-checksum-{kind}": "AAAA"}, body=b"x")
        assert (answer.status, answer.code) == (400, "InvalidRequest"), answer


def test_what_is_signed_into_a_link_counts(server):
    s3, raw = server.client(), Raw(server.access)
    s3.create_bucket(Bucket="links")
    target = raw.presigned("PUT", "/links/k", query=[("x-amz-meta-colour", "blue"), ("x-amz-checksum-crc32", "AAAAAA==")])
    assert raw.exchange("PUT", target, {"host": server.s3}, b"body").status == 200
    assert s3.head_object(Bucket="links", Key="k")["Metadata"] == {"colour": "blue"}
    target = raw.presigned("PUT", "/links/locked", query=[("x-amz-object-lock-mode", "COMPLIANCE")])
    assert raw.exchange("PUT", target, {"host": server.s3}, b"body").code == "InvalidArgument"


def test_a_region_of_its_own(tmp_path):
    server = Server(tmp_path, dirs=1, extra=("--s3-region", "cn-room-7", "--s3-domain", "s3.localhost"))
    server.start()
    try:
        keys = server.access
        s3 = boto3_client(keys, region="cn-room-7")
        s3.create_bucket(Bucket="here", CreateBucketConfiguration={"LocationConstraint": "cn-room-7"})
        path: pathlib.Path = tmp_path / "file"
        path.write_bytes(b"text")
        done = server.command("object", "cp", str(path), "s3://here/file")
        assert done.returncode == 0, done.stderr
        assert s3.get_object(Bucket="here", Key="file")["Body"].read() == b"text"
        # A request signed for another region gets the right one in its error.
        refused = Raw(keys).send("HEAD", "/here")
        assert (refused.status, refused.headers["x-amz-bucket-region"]) == (400, "cn-room-7")
        # A client that lists buckets or asks for a bucket's location cannot know the region yet.
        assert Raw(keys).send("GET", "/").status == 200
        where = Raw(keys).send("GET", "/here", query=[("location", "")])
        assert where.status == 200 and b"cn-room-7" in where.body, where
        assert Raw(keys).send("GET", "/", secret_key="x" * 40).status == 403
        port = urllib.parse.urlsplit(keys.endpoint).port
        signed = s3.generate_presigned_url("get_object", Params={"Bucket": "here", "Key": "file"})
        assert signed.startswith(f"http://127.0.0.1:{port}/here/file?")
    finally:
        server.stop()
