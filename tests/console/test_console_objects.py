"""One object's page, old versions, folders, and several objects at once."""

import struct
import zlib

import pytest
from playwright.sync_api import expect

import harness
from browser_tab import bixi, paste


def red_png(width: int, height: int) -> bytes:
    def chunk(kind: bytes, data: bytes) -> bytes:
        return struct.pack(">I", len(data)) + kind + data + struct.pack(">I", zlib.crc32(kind + data))

    pixels = zlib.compress((b"\0" + b"\xff\0\0" * width) * height)
    header = struct.pack(">IIBBBBB", width, height, 8, 2, 0, 0, 0)
    return b"\x89PNG\r\n\x1a\n" + chunk(b"IHDR", header) + chunk(b"IDAT", pixels) + chunk(b"IEND", b"")


def keys(s3, bucket: str) -> list:
    return [one["Key"] for one in s3.list_objects_v2(Bucket=bucket).get("Contents", [])]


def versioned(s3, bucket: str):
    s3.create_bucket(Bucket=bucket)
    s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration={"Status": "Enabled"})


def test_a_preview_shows_pixels_or_text_and_never_runs_what_is_stored(server, tab):
    s3, page = server.client(), "<svg xmlns='http://www.w3.org/2000/svg'><script>window.ran = true</script><b>x</b></svg>"
    s3.create_bucket(Bucket="previews")
    for key, kind in {"a.html": "text/html", "a.svg": "image/svg+xml"}.items():
        s3.put_object(Bucket="previews", Key=key, Body=page, ContentType=kind)
        tab.go("objects/previews")
        tab.follow(key)
        expect(tab.page.get_by_label("Preview")).to_have_text(page)
    for key, body in {"false.png": page, "noise": harness.noise("noise", 1000)}.items():
        s3.put_object(Bucket="previews", Key=key, Body=body)
        tab.go(f"objects/previews/{key}/object")
        expect(tab.page.locator("h1")).to_contain_text(key)
        tab.shows("No preview.")
    s3.put_object(Bucket="previews", Key="red.png", Body=red_png(2000, 300))
    tab.go("objects/previews/red.png/object")
    assert tab.page.locator("canvas").evaluate("c => [...c.getContext('2d').getImageData(9, 9, 1, 1).data]") == [255, 0, 0, 255]
    assert tab.page.evaluate("window.ran") is None
    tab.check_appearance()


@pytest.mark.long
def test_an_object_shows_its_metadata_and_the_beginning_of_its_text_and_its_tags_change(server, tab):
    s3, note = server.client(), {"Bucket": "details", "Key": "in/note"}
    s3.create_bucket(Bucket="details")
    s3.put_object(**note, Body="中文\n" * 20_000, ContentType="text/plain", Metadata={"by": "<i>ann</i>"}, Tagging="a=1&empty=")
    tab.go("objects/details/in%2F")
    tab.follow("note")
    tab.shows("Only the first 64 KiB are shown.")
    expect(tab.section("Metadata")).to_contain_text("x-amz-meta-by<i>ann</i>")
    expect(tab.section("Metadata")).to_contain_text("content-typetext/plain")
    tags = tab.section("Tags")
    tab.press("Add", tags)
    tab.fill("Name", "b")
    tab.confirm("Save")
    expect(tags.get_by_role("listitem")).to_have_count(3)
    tab.press("Change", tags.get_by_role("listitem").first)
    tab.fill("Value", "2 + 2")
    paste(server, tab.copy("put-object-tagging"))
    tab.confirm("Cancel")
    assert {tag["Key"]: tag["Value"] for tag in s3.get_object_tagging(**note)["TagSet"]} == {"a": "2 + 2", "b": "", "empty": ""}
    tab.page.reload()
    for left in (2, 1, 0):
        tab.press("Delete", tags.get_by_role("listitem").first)
        tab.confirm("Delete")
        expect(tags.get_by_role("listitem")).to_have_count(left)
    assert s3.get_object_tagging(**note)["TagSet"] == []


@pytest.mark.long
def test_metadata_is_changed_and_all_else_of_the_object_stays(server, tab):
    s3, note = server.client(), {"Bucket": "described", "Key": "a b+ü?"}
    s3.create_bucket(Bucket="described")
    kept = {"ServerSideEncryption": "AES256", "StorageClass": "STANDARD_IA", "CacheControl": "max-age=60"}
    s3.put_object(**note, **kept, Body=b"text", ContentType="text/plain", Metadata={"old": "1"}, Tagging="a=1")
    tab.go("objects/described")
    tab.follow(note["Key"])

    def enter(name: str, value: str) -> None:
        tab.press("Add", tab.dialog)
        tab.dialog.get_by_label("Name").last.fill(name)
        tab.dialog.get_by_label("Value").last.fill(value)

    tab.press("Change", tab.section("Metadata"))
    expect(tab.dialog.get_by_label("Name").first).to_have_value("x-amz-meta-old")
    tab.press("Delete", tab.dialog.locator(".pair").first)
    tab.dialog.get_by_label("Value").last.fill("text/csv")
    enter("x-amz-meta-by", "Zoë 中文")
    tab.check_appearance()
    tab.confirm("Save")
    expect(tab.section("Metadata")).to_contain_text("x-amz-meta-byZoë 中文")
    stored = s3.get_object(**note)
    assert (kept | {"ContentType": "text/csv", "TagCount": 1}).items() <= stored.items()
    assert list(stored["Metadata"]) == ["by"] and stored["Body"].read() == b"text"

    tab.press("Change", tab.section("Metadata"))
    tab.press("Delete", tab.dialog.locator(".pair").first)
    enter("x-amz-meta-quoted", "it's")
    paste(server, tab.copy("copy-object"))
    stored = s3.head_object(**note)
    assert (kept | {"ContentType": "text/csv", "Metadata": {"quoted": "it's"}}).items() <= stored.items()

    s3.put_object(**note, Body=b"another content")
    with tab.page.expect_response(lambda response: response.request.method == "PUT") as refusal:
        tab.press("Save", tab.dialog)
    assert refusal.value.status == 412 and s3.head_object(**note)["Metadata"] == {}


def test_a_deleted_object_and_an_old_version_come_back(server, tab):
    s3, note = server.client(), {"Bucket": "versions", "Key": "a b+ü?"}
    versioned(s3, "versions")
    kept = {"ServerSideEncryption": "AES256", "StorageClass": "STANDARD_IA", "ContentType": "text/csv", "Metadata": {"a": "b"}}
    s3.put_object(**note, Body=b"first", **kept)
    s3.put_object(**note, Body=b"second")
    s3.put_object(Bucket="versions", Key=note["Key"] + "longer")
    s3.delete_object(**note)
    tab.go("objects/versions")
    tab.follow("Old versions and deleted objects")
    tab.follow(note["Key"])
    tab.shows("There is no object of this name now.")
    expect(tab.page.locator("tbody tr")).to_have_count(3)
    tab.press("Bring back", tab.page.get_by_role("row", name="deleted"))
    tab.confirm("Bring back")
    expect(tab.page.get_by_label("Preview")).to_have_text("second")
    tab.press("Bring back", tab.row("5 B"))
    tab.confirm("Bring back")
    expect(tab.page.get_by_label("Preview")).to_have_text("first")
    assert kept.items() <= s3.head_object(**note).items()
    tab.press("Delete for good", tab.row("6 B"))
    tab.confirm("Delete for good")
    assert [one["Size"] for one in s3.list_object_versions(Bucket="versions")["Versions"]] == [5, 5, 0]


@pytest.mark.long
def test_versions_are_paged_downloaded_and_restored_by_the_command(server, tab):
    s3, note = server.client(), {"Bucket": "paged", "Key": "a +%ü"}
    versioned(s3, "paged")
    for size in range(1, 103):
        s3.put_object(**note, Body=b"x" * size)
    tab.go("objects/paged//versions")
    expect(tab.page.locator("tbody tr")).to_have_count(100)
    tab.press("Next")
    expect(tab.page.locator("tbody tr")).to_have_count(2)
    tab.press("Bring back", tab.row("2 B"))
    paste(server, tab.copy("copy-object"))
    tab.confirm("Cancel")
    assert s3.get_object(**note)["Body"].read() == b"xx"
    with tab.page.expect_download() as download:
        tab.row("1 B").get_by_role("link", name="Download").click()
    assert download.value.path().read_bytes() == b"x"


@pytest.mark.long
def test_a_locked_version_says_why_it_stays(server, tab):
    server.client().create_bucket(Bucket="locked", ObjectLockEnabledForBucket=True)
    server.client().put_object(Bucket="locked", Key="key", Body=b"1", ObjectLockLegalHoldStatus="ON")
    tab.go("objects/locked/key/object")
    expect(tab.section("Metadata")).to_contain_text("x-amz-object-lock-legal-holdON")
    tab.press("Delete for good")
    tab.press("Delete for good", tab.dialog)
    tab.shows("This version is locked.")


@pytest.mark.long
@pytest.mark.parametrize("kind", ["flat", "tree"])
def test_a_folder_is_made_and_deleted_with_the_objects_that_are_selected(server, tab, kind):
    s3 = server.client()
    bixi(server, "bucket", "create", kind, "--kind", kind)
    tab.go(f"objects/{kind}")
    tab.press("New folder")
    tab.fill("Name", "new")
    tab.confirm("Create")
    expect(tab.page.locator("h1")).to_contain_text("new")
    assert keys(s3, kind) == ["new/"]
    for key in ("a", "b", "new/c", "new/deep/d", "newer"):
        s3.put_object(Bucket=kind, Key=key)
    tab.follow(kind)
    tab.main.get_by_label("Select all on this page").check()
    for name in ("b", "newer"):
        tab.main.get_by_label(f"Select {name}", exact=True).uncheck()
    tab.shows("2 selected")
    tab.check_appearance()
    tab.press("Delete", tab.page.locator(".selection"))
    tab.shows("Everything in new/ is deleted too.")
    tab.fill(f"Type {kind} to confirm", kind)
    tab.confirm("Delete")
    assert keys(s3, kind) == ["b", "newer"]


@pytest.mark.long
def test_selected_objects_are_downloaded_and_the_command_deletes_the_same(server, tab):
    s3, downloads = server.client(), []
    s3.create_bucket(Bucket="several")
    for key in ("a", "b", "c", "d/e", "dd"):
        s3.put_object(Bucket="several", Key=key, Body=key)
    tab.go("objects/several")
    tab.page.on("download", lambda download: downloads.append(download))
    for name in ("a", "c"):
        tab.main.get_by_label(f"Select {name}", exact=True).check()
    with tab.page.expect_download(lambda download: download.suggested_filename == "c"):
        tab.press("Download")
    assert [download.path().read_text() for download in downloads] == ["a", "c"]
    tab.main.get_by_label("Select d/", exact=True).check()
    tab.press("Delete", tab.page.locator(".selection"))
    paste(server, tab.copy("bixi object rm"))
    assert keys(s3, "several") == ["b", "dd"]
