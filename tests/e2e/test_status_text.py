"""What `status`, `top` and the lists show on a terminal and in a pipe."""

import contextlib
import http.server
import json
import os
import pty
import re
import subprocess
import threading

import pytest

from harness import Server, noise, program, wait_for


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    running = Server(tmp_path_factory.mktemp("server"), 1, extra=("--bucket", "bucket"))
    running.start()
    running.client().put_object(Bucket="bucket", Key="key", Body=noise("key", 1 << 20))
    yield running
    running.kill()


def start(server, line: str, stdout=subprocess.PIPE, **environment) -> subprocess.Popen:
    environment = {"BIXI_ADMIN_ADDR": server.admin, "BIXI_CREDENTIALS": server.credentials_path} | environment
    return subprocess.Popen([program(), *line.split()], env=environment, stdout=stdout, encoding="utf-8")


def piped(server, line: str, **environment) -> str:
    process = start(server, line, **environment)
    text = process.communicate()[0]
    assert process.returncode == 0 and "\x1b" not in text
    return text


def on_terminal(server, line: str, **environment) -> str:
    ours, theirs = pty.openpty()
    process, text = start(server, line, theirs, **environment), b""
    os.close(theirs)
    # Reading ends with EIO when the other side is closed.
    with contextlib.suppress(OSError), open(ours, "rb", buffering=0) as terminal:
        while piece := terminal.read(4096):
            text += piece
    assert process.wait() == 0
    return text.decode()


def test_status_answers_three_questions_in_ten_lines(server):
    def with_requests():
        server.client().head_object(Bucket="bucket", Key="key")
        text = piped(server, "status")
        return re.search(r"S3: [\d.,]+ requests a second", text) and text

    text = wait_for("requests are counted", with_requests, pause=0.5)
    assert re.findall(r"^\w+\?", text, re.MULTILINE) == ["Safe?", "Fast?", "Full?"] and len(text.splitlines()) <= 10
    assert "one disk" in text and "chunks.healthy" in piped(server, "status --all")


def test_status_names_the_slowest_disk(server):
    def with_reads():
        server.client().get_object(Bucket="bucket", Key="key")["Body"].read()
        return re.search(r"(Disk .*) is the slowest: 99 of 100 reads take under \d", piped(server, "status"))

    name, (disk,) = wait_for("reads are measured", with_reads, pause=0.5)[1], server.status()["disks"]
    assert name.startswith(f"Disk {disk['disk']} in {disk['node']} (")


def test_colours_and_language_follow_the_terminal_and_the_locale(server):
    assert "\x1b[" in on_terminal(server, "status")
    for plain in (on_terminal(server, "status", NO_COLOR="1"), on_terminal(server, "status", TERM="dumb")):
        assert plain.startswith("Safe?") and "\x1b" not in plain
    assert on_terminal(server, "status", LANG="zh_CN.UTF-8").startswith("安全吗？")
    assert "Safe?" in piped(server, "status", LANG="zh_CN.UTF-8", LC_ALL="C")


def test_lists_have_a_summary_on_a_terminal_and_only_rows_in_a_pipe(server):
    for line in ("disk list", "node list"):
        assert " of 1 disk in use" in on_terminal(server, line)
        assert len(piped(server, line).splitlines()) == 2


def test_durability_gives_odds_and_the_next_step(server):
    text = wait_for("the object is counted", lambda: re.match(r"(?s)The chance.*", piped(server, "durability")))[0]
    assert re.search(r"a year is 1 in \d", text) and "bixi disk add" in text and not re.search(r"\de-?\d", text)


def test_top_redraws_and_outlasts_a_server_that_stops(tmp_path):
    own = Server(tmp_path, 1)
    own.start()
    top = start(own, "top --interval 1 --count 200")
    try:
        assert on_terminal(own, "top --interval 1 --count 2").count("\x1b[H") == 2
        assert any("DIRECTORY" in line for line in top.stdout)
        own.kill()
        assert any(line.startswith("No answer since") for line in top.stdout)
        assert any(line.startswith("Safe?") for line in top.stdout)
    finally:
        top.kill()
        top.communicate()
        own.kill()


def test_a_server_without_an_overview_is_shown_by_its_values(server):
    status = json.dumps(server.status()).encode()

    class Older(http.server.BaseHTTPRequestHandler):
        def do_GET(self):
            self.send_response(200 if self.path == "/v1/status" else 404)
            self.end_headers()
            self.wfile.write(status if self.path == "/v1/status" else b"")

    with http.server.HTTPServer(("127.0.0.1", 0), Older) as older:
        threading.Thread(target=older.serve_forever, daemon=True).start()
        for line, shown in (("status", "meta.voters"), ("top", "DIRECTORY"), ("node list", "VERSION")):
            assert shown in piped(server, line, BIXI_ADMIN_ADDR=f"127.0.0.1:{older.server_port}")
        older.shutdown()


def test_a_store_of_tiny_objects_is_called_neither_empty_nor_safe_from_a_dead_disk(tmp_path):
    running = Server(tmp_path, extra=("--bucket", "bucket"))
    running.start()
    try:
        running.client().put_object(Bucket="bucket", Key="key", Body=b"tiny")
        wait_for("the object is noticed", lambda: "Very small objects" in piped(running, "status"))
        assert "By disks" not in piped(running, "durability")
    finally:
        assert running.stop() == 0
