"""Large uploads and long listings. BIXI_TEST_UPLOAD_MIB (default 100) and BIXI_TEST_KEYS (default 1050) set the sizes."""

import concurrent.futures
import hashlib
import os
import re

import pytest
from playwright.sync_api import expect

import harness
from browser_tab import bixi

pytestmark = pytest.mark.long
UPLOAD_MIB = int(os.environ.get("BIXI_TEST_UPLOAD_MIB", "100"))
KEYS = int(os.environ.get("BIXI_TEST_KEYS", "1050"))


def digest(path) -> str:
    with open(path, "rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()


def answer_head_with(tab, status: int):
    tab.page.route("**/s3/*", lambda route: route.fulfill(status=status) if route.request.method == "HEAD" else route.continue_())


@pytest.mark.parametrize("interruption", ["restart", "reload"])
def test_an_upload_resumes_without_sending_its_parts_again(new_server, open_console, tmp_path, interruption):
    server, path = new_server(dirs=1, extra=("--bucket", "large")), tmp_path / "large.bin"
    server.start()
    with open(path, "wb") as file:
        file.writelines(harness.noise(str(number), 1 << 20) for number in range(UPLOAD_MIB))
    tab, sent, later_parts = open_console(server), [], re.compile(r"partNumber=[789]$")
    tab.page.on("request", lambda request: sent.extend(re.findall(r"partNumber=(\d+)", request.url)))
    tab.page.on("dialog", lambda question: question.accept())
    # The upload cannot get beyond six parts before the interruption.
    tab.page.route(later_parts, lambda route: route.abort())
    tab.go("objects/large")
    with tab.page.expect_request(re.compile("partNumber=9$")):
        tab.upload(path)
    if interruption == "restart":
        server.kill()
        tab.page.unroute(later_parts)
        server.start()
    else:
        tab.page.reload()
        tab.page.unroute(later_parts)
        tab.upload(path)
    with tab.page.expect_download() as download:
        tab.follow("Download")
    assert download.value.suggested_filename == "large.bin" and digest(download.value.path()) == digest(path)
    assert [sent.count(str(number)) for number in range(1, 7)] == [1] * 6


def test_a_dropped_file_replaces_an_object_only_when_asked_to(server, tab):
    s3, note = server.client(), {"Bucket": "drop", "Key": "in/note"}
    s3.create_bucket(Bucket="drop")
    s3.put_object(**note, Body=b"old")
    tab.go("objects/drop/in%2F")
    expect(tab.row("note")).to_be_visible()
    files = "() => { const data = new DataTransfer(); data.items.add(new File(['newer'], 'note')); return data; }"
    tab.main.dispatch_event("drop", {"dataTransfer": tab.page.evaluate_handle(files)})
    tab.shows("An object of this name exists.")
    assert s3.get_object(**note)["Body"].read() == b"old"
    tab.press("Replace")
    expect(tab.row("note")).to_contain_text("5 B")


@pytest.mark.parametrize("status", [429, 503])
def test_an_upload_that_cannot_tell_whether_its_object_exists_replaces_nothing(server, tab, tmp_path, status):
    s3, note = server.client(), {"Bucket": f"unsure{status}", "Key": "note"}
    s3.create_bucket(Bucket=note["Bucket"])
    s3.put_object(**note, Body=b"old")
    (tmp_path / "note").write_text("newer")
    tab.go(f"objects/{note['Bucket']}")
    answer_head_with(tab, status)
    tab.upload(tmp_path / "note")
    tab.shows("“Upload” failed.")
    tab.page.unroute_all()
    tab.press("Try again")
    tab.shows("An object of this name exists.")
    assert s3.get_object(**note)["Body"].read() == b"old"


def test_an_upload_goes_on_if_the_key_may_not_ask_whether_its_object_exists(server, tab, tmp_path):
    server.client().create_bucket(Bucket="inbox")
    (tmp_path / "note").write_text("newer")
    tab.go("objects/inbox")
    answer_head_with(tab, 403)
    tab.upload(tmp_path / "note")
    expect(tab.row("note")).to_contain_text("5 B")


def test_a_long_listing_asks_for_and_holds_one_page_at_a_time(server, tab):
    s3, listings = server.client(), []
    s3.create_bucket(Bucket="many")
    with concurrent.futures.ThreadPoolExecutor(16) as pool:
        assert all(pool.map(lambda number: s3.put_object(Bucket="many", Key=f"{number:07}"), range(KEYS)))
    tab.page.on("request", lambda request: listings.extend(re.findall(r"max-keys=(\d+)", request.url)))
    tab.go("objects/many")
    names = tab.page.locator("tbody .name")
    for page in range(3):
        expect(names).to_have_text([f"{100 * page + number:07}" for number in range(100)])
        tab.shows(f"Page {page + 1}; more follow")
        assert listings == ["100"] * (page + 1)
        tab.press("Next")
    tab.main.get_by_role("searchbox").fill(f"{KEYS - 1:07}")
    expect(names).to_have_text([f"{KEYS - 1:07}"])


def test_a_dropped_folder_keeps_its_structure_in_a_shared_folder(server, tab, tmp_path):
    bixi(server, "bucket", "create", "tree", "--kind", "tree")
    files = {"album/empty": b"", "album/2026/large": harness.noise("large", 9 << 20)}
    (tmp_path / "album/2026").mkdir(parents=True)
    for name, content in files.items():
        (tmp_path / name).write_bytes(content)
    tab.go("objects/tree")
    tab.shows("Nothing is stored here yet.")
    devtools = tab.page.context.new_cdp_session(tab.page)
    data = {"items": [], "files": [str(tmp_path / "album")], "dragOperationsMask": 1}
    for step in ("dragEnter", "dragOver", "drop"):
        devtools.send("Input.dispatchDragEvent", {"type": step, "x": 600, "y": 400, "data": data})
    expect(tab.row("album/")).to_be_visible()
    assert {name: server.client().get_object(Bucket="tree", Key=name)["Body"].read() for name in files} == files
