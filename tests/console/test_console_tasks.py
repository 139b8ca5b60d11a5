"""What people come to do, in the promised number of clicks. The lines on the screen run as they are."""

import os
import re
import shlex
import subprocess
import urllib.request

import pytest
from playwright.sync_api import expect

import harness
from browser_tab import api, bixi, paste


def test_the_first_minutes_need_nothing_but_the_screens(new_server, open_console, tmp_path):
    server = new_server(dirs=1, extra=("--nbd-addr", f"127.0.0.1:{harness.free_port()}"))
    server.start()
    tab = open_console(server)
    tab.shows("Ready. Nothing is stored yet.")
    tab.shows("Not yet. There is only one disk: if it dies, all is lost.")

    (tmp_path / "hello.txt").write_text("hello")
    tab.upload(tmp_path / "hello.txt", button="Choose files")
    expect(tab.row("hello.txt")).to_contain_text("5 B")
    assert tab.clicks == 1
    assert server.client().get_object(Bucket="first", Key="hello.txt")["Body"].read() == b"hello"

    tab.follow("Volumes")
    tab.press("New volume")
    tab.fill("Name", "vm1")
    tab.confirm("Create")
    drive = tab.copy("qemu-system").split("-drive ")[1].replace(",if=virtio", "")
    assert "20 GiB" in paste(server, f"qemu-img info --image-opts {drive}")

    tab.follow("Files")
    tab.press("New shared folder")
    tab.fill("Name", "home")
    tab.confirm("Create")
    line = tab.copy("bixi mount")
    if not os.access("/dev/fuse", os.W_OK):
        pytest.skip("the last step, mounting, needs /dev/fuse")
    try:
        paste(server, f"{line} >mount.log 2>&1; echo shared > mnt/home/note; sync mnt/home/note")
    finally:
        subprocess.run(["fusermount3", "-uz", server.folder / "mnt/home"], check=False)
    tab.follow("home")
    expect(tab.row("note")).to_contain_text("7 B")


def test_an_object_is_shared_in_four_clicks_and_its_figures_are_the_stored_ones(server, tab):
    s3 = server.client()
    s3.create_bucket(Bucket="photos")
    s3.put_object(Bucket="photos", Key="a b+ü.jpg", Body=b"x" * 3072)
    tab.follow("Objects")
    expect(tab.row("photos").get_by_role("cell")).to_have_text(["photos", "1", "3 KiB", "root", "Delete"])
    tab.follow("photos")
    tab.press("Share")
    link = tab.copy("X-Amz-Signature")
    assert tab.clicks == 4 and link.startswith(server.endpoint) and "X-Amz-Expires=86400" in link
    assert urllib.request.build_opener(urllib.request.ProxyHandler({})).open(link).read() == b"x" * 3072


@pytest.mark.long
def test_names_stay_text_in_pages_downloads_and_commands(server, tab):
    s3 = server.client()
    s3.create_bucket(Bucket="names")
    names = [
        "<img src=x onerror=alert(1)>.html",
        "it's $(touch run) `x`  !",
        "two\nlines\r'",
        "\u202egpj.exe",
        "שלום",
        "..",
        "%2F?#",
    ]
    names.append("n" * 1024)
    for name in names:
        s3.put_object(Bucket="names", Key=name, Body=name.encode(), ContentType="text/html")
    tab.go("objects/names")
    expect(tab.page.locator("tbody tr")).to_have_count(len(names))
    tab.check_appearance()
    for name in names:
        row = tab.row(re.sub("[\n\r\u202e]", "\ufffd", name))
        with tab.page.expect_download() as download:
            row.get_by_role("link", name="Download").click()
        assert download.value.path().read_bytes() == name.encode()
        tab.press("Delete", row)
        paste(server, tab.copy("bixi object rm"))
        tab.confirm("Cancel")
    assert s3.list_objects_v2(Bucket="names")["KeyCount"] == 0 and not (server.folder / "run").exists()


def test_markup_stays_text_and_inline_code_is_refused(server, tab):
    server.client().create_bucket(Bucket="markup")
    server.client().put_object(Bucket="markup", Key="<b>/<img src=x>", Body=b"")
    tab.go("objects/markup")
    tab.follow("<b>/")
    expect(tab.row("<img src=x>")).to_be_visible()
    expect(tab.page).to_have_title("markup/<b>/ · Objects · Bixi")
    expect(tab.page.locator("img, b")).to_have_count(0)
    tab.page.evaluate("document.head.append(Object.assign(document.createElement('script'), {text: 'window.ran = true'}))")
    assert tab.page.evaluate("window.ran") is None


@pytest.mark.long
def test_a_volume_is_snapshotted_rolled_back_cloned_enlarged_and_brought_back(server, tab):
    def io(command: str):
        paste(server, f"qemu-io -f raw -c '{command}' 'nbd+unix:///db1?socket=nbd'")
        harness.wait_for("the volume is detached", lambda: not bixi(server, "volume", "status", "db1")["attached_by"])

    bixi(server, "volume", "create", "db1", "--size", "1G")
    io("write -P 1 0 64k")
    tab.follow("Volumes")
    tab.follow("db1")
    tab.press("Take a snapshot")
    expect(tab.row("snap-1")).to_be_visible()
    assert tab.clicks == 3
    io("write -P 2 0 64k")

    tab.go()
    tab.follow("Volumes")
    expect(tab.row("db1").get_by_role("cell")).to_contain_text(["db1", "64 KiB", "1 GiB", "–", "1"])
    tab.follow("db1")
    tab.press("Go back")
    tab.fill("Type db1 to confirm", "db")
    expect(tab.dialog.locator("form:invalid")).to_be_visible()
    tab.fill("Type db1 to confirm", "db1")
    tab.confirm("Go back")
    assert tab.clicks == 4
    io("read -P 1 0 64k")

    tab.press("Clone")
    tab.confirm("Create")
    expect(tab.page.locator("h1")).to_contain_text("db1-copy")
    tab.press("Enlarge")
    tab.fill("Size in GiB", 3)
    tab.confirm("Save")
    tab.shows("of 3 GiB used")
    tab.press("Delete")
    tab.shows("bring it back for 7 days")
    tab.fill("Type db1-copy to confirm", "db1-copy")
    tab.confirm("Delete")
    tab.press("Bring back", tab.row("db1-copy"))
    expect(tab.row("db1-copy").filter(has_text="3 GiB")).to_be_visible()


@pytest.mark.long
def test_a_shared_folder_gets_a_limit_and_a_file_comes_back(server, tab):
    bixi(server, "bucket", "create", "team", "--kind", "tree")
    s3, note = server.client(), {"Bucket": "team", "Key": "plans/note"}
    s3.put_object(**note, Body=b"old")
    tab.follow("Files")
    tab.press("Set a limit")
    tab.fill("Size in GiB", 1.5)
    tab.confirm("Save")
    assert tab.clicks == 3
    tab.press("Take a snapshot")
    tab.shows("3 B of at most 1.5 GiB used. 1 file, 1 snapshot")
    s3.put_object(**note, Body=b"spoilt")
    tab.press("Bring back files")
    tab.fill("File or folder", "plans/note")
    tab.confirm("Bring back")
    assert s3.get_object(**note)["Body"].read() == b"old"


@pytest.mark.long
def test_a_key_for_an_app_is_made_in_three_clicks_and_may_use_only_its_buckets(new_server, open_console):
    server = new_server(dirs=1, extra=("--bucket", "backups"))
    server.start()
    tab = open_console(server)
    tab.follow("Access")
    tab.press("New key")
    tab.fill("Person or app", "backup")
    tab.press("Create")
    assert tab.clicks == 3
    exports = tab.copy("AWS_SECRET_ACCESS_KEY")
    tab.confirm("Close")
    server.client().create_bucket(Bucket="other")
    paste(server, f"{exports}\naws s3 cp server.log s3://backups/; ! aws s3 ls s3://other")

    expect(tab.row("backup")).to_contain_text("backups read and write")
    tab.press("Change")
    tab.dialog.get_by_label("backups", exact=True).select_option("read")
    tab.confirm("Save")
    expect(tab.row("backup")).to_contain_text("backups read only")
    tab.main.get_by_label("Who").select_option(re.search("KEY_ID=(.*)", exports)[1])
    tab.shows("Allowed by a policy of the user")
    tab.main.get_by_label("Wants to").select_option("PutObject")
    tab.shows("Not allowed: no policy allows it")
    tab.press("Delete")
    tab.confirm("Delete")
    assert bixi(server, "user", "list")["users"] == []


# Each row: the page, the button, what is typed, a part of the command, and what the page shows after it has run.
COMMANDS = [
    ("objects", "New bucket", {"Name": "logs"}, "create logs", "0 B"),
    ("access", "New key", {"Person or app": "app"}, "user create app", "logs read and write"),
    ("access", "Change", {}, "policy attach", "logs read and write"),
    ("access", "Delete", {}, "user delete", re.compile("^(?!.*app-buckets).*everything")),
    ("objects", "Delete", {}, "bucket delete", "Kept until"),
    ("objects", "Delete for good", {}, "bucket purge", re.compile("^(?!.*Kept until).*No bucket yet")),
    ("volumes", "New volume", {"Name": "vm"}, "create vm", "20 GiB"),
    ("volumes/vm", "Enlarge", {"Size in GiB": 30}, "30G", "30 GiB"),
    ("volumes/vm", None, {}, "vm@snap-1", "vm@snap-2"),
    ("volumes/vm", "Go back", {}, "rollback", "30 GiB"),
    ("volumes/vm", "Clone", {"Name": "twin"}, "twin", "30 GiB"),
    ("volumes/twin", "Delete", {}, "volume delete", "could not be loaded"),
    ("files", "New shared folder", {"Name": "home"}, "create home", "no limit"),
    ("files", "Set a limit", {"Size in GiB": 2}, "2G", "at most 2 GiB"),
]


@pytest.mark.long
def test_the_command_in_a_dialog_makes_the_same_change(new_server, open_console, tmp_path):
    server = new_server(dirs=1)
    server.start()
    tab = open_console(server)
    disks = {"Directory of the second disk": tmp_path / "disk 2", "Directory of the third disk": tmp_path / "disk 3"}
    hardware = [
        ("overview", "Add two disks", disks, "disk 3", "3 directories"),
        ("machines", "Add a disk", {"Directory of the new disk": tmp_path / "fourth"}, "fourth", "fourth"),
    ]
    for page, button, fields, part, result in COMMANDS + hardware:
        tab.go(page)
        tab.page.reload()
        if button:
            tab.press(button)
        for label, text in fields.items():
            tab.fill(label, text)
        paste(server, tab.copy(part))
        tab.page.reload()
        tab.shows(result)


@pytest.mark.long
def test_a_disk_is_emptied_in_four_clicks(new_server, open_console):
    server = new_server(dirs=4, extra=("--redundancy", "copies:2"))
    server.start()
    tab = open_console(server)
    tab.follow("Machines")
    tab.press("Disk 4")
    tab.shows("directories on one file system fail together")
    tab.press("Move the data away")
    tab.confirm("Begin")
    assert tab.clicks == 4
    tab.shows("empty, can be removed")
    assert [disk["disk"] for disk in api(server, "/v1/status")["disks"] if disk["draining"]] == [4]
    tab.press("Use again")
    expect(tab.row("4")).to_contain_text("works")


@pytest.mark.long
def test_activity_shows_who_did_what_and_verifies_the_log(server, tab):
    server.client().create_bucket(Bucket="recorded")
    tab.follow("Activity")
    expect(tab.row("recorded").get_by_role("cell")).to_contain_text(["root127.0.0.1", "s3:CreateBucket", "done"])
    tab.press("Verify the log")
    expect(tab.dialog).to_be_visible()
    assert "intact" in paste(server, tab.copy("--anchor"))


@pytest.mark.long
def test_a_dialog_keeps_what_was_typed_through_a_failure_and_a_sign_out_in_another_tab(server, tab):
    tab.go("objects")
    tab.press("New bucket")
    tab.fill("Name", "two..dots")
    tab.press("Create")
    tab.shows(re.compile("“New bucket” failed. A bucket cannot have this name.*Request id [0-9A-F]{16}"))
    other = tab.page.context.new_page()
    other.goto(tab.origin)
    # Signing out loads the page again, and closing a page while it navigates can hang.
    with other.expect_navigation():
        other.get_by_role("button", name="Sign out").click()
    tab.shows("You signed out in another tab.")
    other.close()
    tab.sign_in(server.credentials())
    expect(tab.dialog.get_by_label("Name")).to_have_value("two..dots")
    tab.fill("Name", "one.dot")
    tab.confirm("Create")
    server.client().head_bucket(Bucket="one.dot")


@pytest.mark.long
def test_a_machine_joins_with_the_line_that_the_console_gives(new_server, open_console):
    first, second = new_server(dirs=1, extra=("--internal-addr", f"127.0.0.1:{harness.free_port()}")), new_server(dirs=1)
    first.start()
    tab = open_console(first)
    tab.follow("Machines")
    tab.press("Add a machine")
    tab.fill("Name", "birch")
    tab.fill("Address of the new machine", f"127.0.0.1:{harness.free_port()}")
    tab.fill("Directory of the new disk", second.dirs[0])
    tab.press("Continue")
    join, serve = tab.copy("cluster join").split("&&")
    paste(first, join)
    assert shlex.split(serve)[1:] == second.argv()[1:3]
    second.start()
    tab.confirm("Close")
    expect(tab.row("birch")).to_contain_text("works")


@pytest.mark.long
def test_it_works_over_plain_http_by_name_in_any_region_and_links_have_the_public_address(new_server, open_console):
    server = new_server(dirs=1, extra=("--public-url", "https://s3.example.org", "--s3-region", "eu-west-1"))
    server.start()
    tab = open_console(server)
    server.admin = server.admin.replace("127.0.0.1", "console.test")
    remote = open_console(server)
    assert not remote.page.evaluate("isSecureContext")
    remote.upload(harness.__file__, button="Choose files")
    remote.press("Share")
    remote.press("Copy", remote.dialog.locator(".command", has_text="X-Amz-Signature"))
    link = tab.page.evaluate("navigator.clipboard.readText()")
    assert link.startswith("https://s3.example.org/first/harness.py?")
    proxied = urllib.request.Request(link.replace("https://s3.example.org", server.endpoint), headers={"Host": "s3.example.org"})
    assert urllib.request.build_opener(urllib.request.ProxyHandler({})).open(proxied).status == 200
