"""`bixi object` with the names, files and lines that people have: what cannot be copied is named, and the rest is copied."""

import http.server
import itertools
import json
import os
import pathlib
import socket
import threading
import time

import pytest

from harness import Server, free_port, noise

PARTIAL = 7


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    server = Server(tmp_path_factory.mktemp("server"), dirs=1)
    server.start()
    yield server
    assert server.stop() == 0


@pytest.fixture
def bucket(server, request):
    name = f"b{abs(hash(request.node.name)) % 10**9}"
    server.client().create_bucket(Bucket=name)
    return name


def keys(server, bucket) -> list:
    return [entry["Key"] for entry in server.client().list_objects_v2(Bucket=bucket).get("Contents", [])]


def body(server, bucket, key) -> bytes:
    return server.client().get_object(Bucket=bucket, Key=key)["Body"].read()


@pytest.mark.parametrize("len_bytes", [0, 3, 20 << 20, 40 << 20])
def test_a_pipe_is_read_to_its_end(server, bucket, tmp_path, len_bytes):
    pipe, text = tmp_path / "pipe", noise("pipe", len_bytes)
    os.mkfifo(pipe)
    writer = threading.Thread(target=lambda: pipe.write_bytes(text))
    writer.start()
    assert server.command("object", "cp", pipe, f"s3://{bucket}/k").returncode == 0
    writer.join()
    assert body(server, bucket, "k") == text


def test_files_that_do_not_tell_their_length_are_read_to_their_end(server, bucket):
    version = pathlib.Path("/proc/version")
    assert version.stat().st_size == 0
    assert server.command("object", "cp", version, f"s3://{bucket}/").returncode == 0
    assert body(server, bucket, "version") == version.read_bytes()


NEIGHBOURS = ["test-1", "test-1.bak", "test-1/a", "test-1/b/c", "test-10/a"]


def test_a_folder_ends_at_its_slash(server, bucket, tmp_path):
    client = server.client()
    for key in NEIGHBOURS:
        client.put_object(Bucket=bucket, Key=key, Body=key.encode())
    listed = json.loads(server.command("object", "ls", "-r", f"s3://{bucket}/test-1", "--output", "json").stdout)
    assert [row["key"] for row in listed["objects"]] == ["test-1", "test-1/a", "test-1/b/c"]
    assert server.command("object", "cp", "-r", f"s3://{bucket}/test-1", tmp_path / "back").returncode == 0
    assert sorted(path.name for path in (tmp_path / "back").rglob("*") if path.is_file()) == ["a", "c"]
    assert server.command("object", "cp", "-r", f"s3://{bucket}/test-1", f"s3://{bucket}/copy").returncode == 0
    assert [key for key in keys(server, bucket) if key.startswith("copy")] == ["copy/a", "copy/b/c"]
    assert server.command("object", "rm", "-r", f"s3://{bucket}/test-1").returncode == 0
    assert keys(server, bucket) == ["copy/a", "copy/b/c", "test-1.bak", "test-10/a"]


def test_what_cannot_be_a_key_is_named_and_the_rest_is_copied(server, bucket, tmp_path):
    tree = tmp_path / "tree"
    (tree / "sub").mkdir(parents=True)
    (tree / "good").write_bytes(b"good")
    (tree / "sub" / "too").write_bytes(b"too")
    pathlib.Path(os.fsdecode(bytes(tree) + b"/bad\xff")).write_bytes(b"bad")
    deep = tree
    for number in range(6):
        deep = deep / (str(number) * 200)
    deep.mkdir(parents=True)
    (deep / "long").write_bytes(b"too long for a key")
    os.symlink("nowhere", tree / "dangling")
    done = server.command("object", "cp", "-r", tree, f"s3://{bucket}/t")
    said = done.stderr.decode(errors="replace")
    assert done.returncode == PARTIAL, said
    assert keys(server, bucket) == ["t/good", "t/sub/too"]
    assert "UTF-8" in said and "dangling" in said and "KeyTooLong" in said and "3 files were not copied, 2 were" in said


def test_what_cannot_be_a_file_is_named_and_the_rest_is_copied(server, bucket, tmp_path):
    client = server.client()
    good = ["t/a/x", "t/good", "t/" + "n" * 255]
    bad = ["t/../../out", "t//etc/passwd", "t/a//x", "t/" + "n" * 300, "t/good/below"]
    for key in [*good, *bad]:
        client.put_object(Bucket=bucket, Key=key, Body=key.encode())
    done = server.command("object", "cp", "-r", f"s3://{bucket}/t", tmp_path / "back")
    said = done.stderr.decode(errors="replace")
    assert done.returncode == PARTIAL, said
    found = {str(path.relative_to(tmp_path)) for path in tmp_path.rglob("*") if path.is_file()}
    # `good` is a file or a folder, whichever came first; either way one of the two is there and the other is named.
    assert {"back/a/x", "back/" + "n" * 255} < found and found & {"back/good", "back/good/below"} and len(found) == 3, (found, said)
    assert "cannot be a file" in said and "same file" in said and "n" * 300 in said


@pytest.mark.long
def test_removing_goes_on_past_what_is_refused(server, bucket):
    client = server.client()
    for number in range(1_100):
        client.put_object(Bucket=bucket, Key=f"t/{number:04}", Body=b"")
    done = server.command("object", "rm", "-r", f"s3://{bucket}/t", text=True)
    assert done.returncode == 0 and "1100" in done.stdout
    assert keys(server, bucket) == []


class Line:
    """Passes bytes between clients and a port, no more than so many a second."""

    def __init__(self, target: str, bytes_per_s: float = 1e12):
        self.target, self.rate, self.port = target.split(":"), bytes_per_s, free_port()
        self.listener = socket.create_server(("127.0.0.1", self.port))
        threading.Thread(target=self.accept, daemon=True).start()

    def accept(self):
        while True:
            try:
                ours, _ = self.listener.accept()
            except OSError:
                return
            theirs = socket.create_connection((self.target[0], int(self.target[1])))
            for one, two in ((ours, theirs), (theirs, ours)):
                one.setsockopt(socket.SOL_SOCKET, socket.SO_RCVBUF, 64 << 10)
                threading.Thread(target=self.carry, args=(one, two), daemon=True).start()

    def carry(self, one, two):
        try:
            while piece := one.recv(64 << 10):
                two.sendall(piece)
                time.sleep(len(piece) / self.rate)
            two.shutdown(socket.SHUT_WR)
        except OSError:
            pass


@pytest.mark.long
def test_a_slow_line_is_not_a_silent_one(server, bucket, tmp_path):
    """Twelve megabytes at two a second: longer than the time for an answer, both ways."""
    line, text = Line(server.s3, 2e6), noise("slow", 12 << 20)
    (tmp_path / "file").write_bytes(text)
    slow = ("--timeout", "3", "--s3-url", f"http://127.0.0.1:{line.port}")
    done = server.command("object", "cp", tmp_path / "file", f"s3://{bucket}/k", *slow)
    assert done.returncode == 0, done
    done = server.command("object", "cp", f"s3://{bucket}/k", tmp_path / "back", *slow)
    assert done.returncode == 0 and (tmp_path / "back").read_bytes() == text, done


def test_a_silent_server_is_given_up_in_time(server):
    with socket.create_server(("127.0.0.1", 0)) as silent:
        began = time.monotonic()
        url = f"http://127.0.0.1:{silent.getsockname()[1]}"
        done = server.command("object", "ls", "s3://bucket/", "--timeout", "2", "--s3-url", url)
        assert done.returncode == 124 and time.monotonic() - began < 20


def test_the_address_that_was_typed_wins(tmp_path):
    """As through a container's port: the server advertises an address that leads nowhere from here."""
    server = Server(tmp_path, dirs=1)
    server.s3 = f"0.0.0.0:{server.s3.split(':')[1]}"
    server.start()
    try:
        assert server.command("bucket", "create", "first").returncode == 0
        line = Line(server.s3.replace("0.0.0.0", "127.0.0.1"))
        for url in (f"http://127.0.0.1:{line.port}", f"127.0.0.1:{line.port}/", f"HTTP://localhost:{line.port}"):
            listed = server.command("bucket", "list", "--s3-url", url)
            assert listed.returncode == 0 and b"first" in listed.stdout, listed
        for url in ("ftp://x", "http://", "http://h:1/path"):
            assert server.command("bucket", "list", "--s3-url", url).returncode == 2, url
    finally:
        server.stop()


def test_copies_in_the_store_keep_what_is_said_of_an_object(server, bucket):
    client = server.client()
    client.put_object(Bucket=bucket, Key="k", Body=b"body", ContentType="text/x", Metadata={"a": "1"})
    assert server.command("object", "cp", f"s3://{bucket}/k", f"s3://{bucket}/l").returncode == 0
    copy = client.head_object(Bucket=bucket, Key="l")
    assert (copy["ContentType"], copy["Metadata"]) == ("text/x", {"a": "1"})
    assert server.command("object", "cp", f"s3://{bucket}/none", f"s3://{bucket}/l").returncode == 3


class HugeObject(http.server.BaseHTTPRequestHandler):
    """Says of an object that it has 12 GiB, and takes copies of its ranges."""

    protocol_version = "HTTP/1.1"
    len_bytes = 12 << 30

    def answer(self, document: str = "", **headers):
        self.send_response(200)
        headers.setdefault("Content-Length", str(len(document)))
        for name, value in headers.items():
            self.send_header(name.replace("_", "-"), value)
        self.end_headers()
        self.wfile.write(document.encode())

    def do_HEAD(self):
        self.answer(Content_Length=str(self.len_bytes), ETag='"huge"', Content_Type="text/x", x_amz_meta_a="1")

    def do_POST(self):
        body = self.rfile.read(int(self.headers["Content-Length"])).decode()
        self.server.seen.append((self.path, body, dict(self.headers)))
        self.answer("<R><UploadId>u</UploadId></R>")

    def do_PUT(self):
        self.server.seen.append((self.path, "", dict(self.headers)))
        self.answer("<CopyPartResult><ETag>e</ETag></CopyPartResult>")

    def log_message(self, *_):
        pass


def test_copies_of_more_than_5_gib_go_by_parts(server):
    far = http.server.ThreadingHTTPServer(("127.0.0.1", 0), HugeObject)
    far.seen = []
    threading.Thread(target=far.serve_forever, daemon=True).start()
    try:
        url = f"http://127.0.0.1:{far.server_port}"
        done = server.command("object", "cp", "--s3-url", url, "s3://a/huge", "s3://b/copy")
        assert done.returncode == 0, done
    finally:
        far.shutdown()
        far.server_close()
    (_, _, began), *parts, (_, completed, _) = far.seen
    began = {name.lower(): value for name, value in began.items()}
    assert (began["content-type"], began["x-amz-meta-a"]) == ("text/x", "1")
    ranges = []
    for path, _, headers in parts:
        headers = {name.lower(): value for name, value in headers.items()}
        assert path.startswith("/b/copy?") and headers["x-amz-copy-source-if-match"] == '"huge"'
        first, last = headers["x-amz-copy-source-range"].removeprefix("bytes=").split("-")
        ranges.append((int(first), int(last) + 1))
    ranges.sort()
    assert ranges[0][0] == 0 and ranges[-1][1] == HugeObject.len_bytes
    assert all(one[1] == other[0] for one, other in itertools.pairwise(ranges)) and max(b - a for a, b in ranges) <= 5 << 30
    assert completed.count("<Part>") == len(ranges)


def test_a_list_of_buckets_says_what_unfinished_uploads_take(server, bucket):
    client = server.client()
    upload = client.create_multipart_upload(Bucket=bucket, Key="k")["UploadId"]
    for number in (1, 2):
        client.upload_part(Bucket=bucket, Key="k", UploadId=upload, PartNumber=number, Body=b"x" * 3000)
    told = json.loads(server.command("bucket", "list", "--output", "json").stdout)["buckets"]
    row = next(row for row in told if row["name"] == bucket)
    assert (row["unfinished_uploads"], row["unfinished_bytes"], row["unfinished_counted_all"]) == (1, 6000, True)
    assert "1 (5.9 KiB)" in server.command("bucket", "list", text=True).stdout
    client.abort_multipart_upload(Bucket=bucket, Key="k", UploadId=upload)
    told = json.loads(server.command("bucket", "list", "--output", "json").stdout)["buckets"]
    assert next(row for row in told if row["name"] == bucket)["unfinished_uploads"] == 0
