"""What the admin API answers for the console: the overview, history, rights and shared folders."""

import re
import shutil

import pytest

import nfs
from harness import Server, noise
from identities import new_account, policy, statement
from mounts import Tree
from signs import Admin, running


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with nfs.NfsServer(tmp_path_factory.mktemp("server"), "--public-url", "https://s3.example.test/") as server:
        yield server


def test_directories_on_one_file_system_are_one_disk(server):
    expected = ("safe.one_disk", shutil.disk_usage(server.folder).total // 3)
    overview = Admin(server).until("overview", lambda found: (found["safe"]["sentence"]["code"], found["room"]["total_bytes"]) == expected)
    assert overview["addresses"].items() >= {"s3": "https://s3.example.test", "nfs": f"127.0.0.1:{server.nfs_port}"}.items()
    [machine] = Admin(server)("machines")["machines"]
    assert (machine["may_stop"], machine["disks"][0]["shares_filesystem_with"]) == (False, [2, 3])
    assert f"console       http://{server.admin}/" in server.log.read_text()


def test_requests_of_volumes_and_of_mounts_in_other_processes_are_counted(server):
    admin = Admin(server)
    admin("volumes", {"name": "disk", "size": 1 << 20})
    taken = admin("volumes/snapshot", {"name": "disk", "snapshot": "one"})
    assert admin("volumes")["volumes"][0].items() >= {"snapshot_count": 1, "last_snapshot_ms": taken["created_ms"]}.items()
    with Tree(server) as tree:
        file = tree.mount().path / "file"

        def are_counted(overview) -> bool:
            file.write_text("content")
            assert admin.raw.send("PUT", "/v1/volumes/data/disk/0", body=b"block").status == 200
            return overview["rates"]["volumes"]["p99_us"] and overview["rates"]["files"]["p99_us"]

        admin.until("overview", are_counted)
        text = server.command("status", text=True).stdout
        for service in ("Volumes", "Files"):
            assert re.search(rf"{service}: [\d.,]+ requests a second, half under \d.*?, 99 of 100 under \d", text), text


@pytest.mark.alone  # A stop that takes over ten seconds does not save the history.
def test_history_events_and_the_use_of_keys_survive_a_restart(tmp_path):
    def requests(history) -> int:
        return sum(step["s3"]["requests"] for step in history["steps"])

    with running(Server(tmp_path, dirs=1)) as server:
        admin, user = Admin(server), new_account(server)
        admin.until("machines", lambda found: any(one["version"] for one in found["machines"]))
        assert admin("access")["keys"][0]["last_used_ms"] is None
        for _ in range(7):
            user.s3.list_buckets()
        admin.until("history", lambda history: requests(history) == 7)
    with running(server):
        assert requests(admin("history")) == 7 and admin("access")["keys"][0]["last_used_ms"]
        events = admin("events", {})["events"]
        assert (f"An access key was made for {user.name}.", "root") in [(one["sentence"]["text"], one["user"]) for one in events]
        assert admin("events", {"cursor": events[0]["id"], "limit": 1})["events"] == events[1:2]
        admin("events", {"limit": 0}, status=400)
    (server.dirs[0] / "history.json").write_text("{damaged")
    with running(server):
        assert requests(admin("history")) == 0


def test_the_check_of_a_right_agrees_with_s3_and_others_see_only_their_own(server):
    admin, owner, guest, stranger = Admin(server), new_account(server), new_account(server), new_account(server)
    owner.s3.create_bucket(Bucket="photos")
    for key in ("open", "secret"):
        owner.s3.put_object(Bucket="photos", Key=key, Body=b"12345")
    invitation = statement("s3:GetObject", "arn:aws:s3:::photos/*", Principal={"AWS": guest.arn})
    ban = statement("s3:GetObject", "arn:aws:s3:::photos/secret", "Deny", Principal="*")
    owner.s3.put_bucket_policy(Bucket="photos", Policy=policy(invitation, ban))
    reader, banned = owner.new_user(statement("s3:GetObject")), owner.new_user(statement("s3:*", effect="Deny"))
    for user, key, why in [
        (owner, "open", "owner"),
        (reader, "open", "user_policy"),
        (reader, "secret", "bucket_denies"),
        (banned, "open", "user_denies"),
        (stranger, "open", "nothing_allows"),
        (guest, "open", "bucket_allows"),
    ]:
        question = {"access_key": user.access.access_key, "action": "s3:getobject", "bucket": "photos", "key": key}
        decision = admin("access/check", question)
        assert decision["why"]["code"] == f"why.{why}"
        assert decision["allowed"] == (user.raw.send("GET", f"/photos/{key}").status == 200)
    admin("access/check", {**question, "action": "s3:Fly"}, status=400)
    admin("access/check", {**question, "bucket": "absent"}, status=404)
    Admin(server, stranger.access)("access/check", question, status=403)

    [own], [shared], hidden = (Admin(server, user.access)("buckets")["buckets"] for user in (owner, guest, stranger))
    assert (own["bytes"], own["objects"], own["writers"], own["public"]) == (10, 2, [owner.name], False)
    assert set(own["readers"]) == {owner.name, guest.name, reader.name}
    assert (shared["readers"], shared["may_write"], hidden) == ([], False, [])
    keys = {one["iam_user"]: one for one in Admin(server, owner.access)("access")["keys"]}
    assert set(keys) == {None, reader.name, banned.name} and keys[None]["user"] == owner.name
    assert keys[reader.name].items() >= {"reads": ["photos"], "writes": [], "policies": ["own"]}.items()


def test_a_shared_folder_gets_a_limit_and_files_back_while_nfs_stays_mounted(server):
    admin, s3, tree, content = Admin(server), server.client(), {"bucket": "home"}, noise("restored", 300_000)
    admin("trees", tree)
    s3.put_object(Bucket="home", Key="notes/a", Body=content)
    client = nfs.Client(server)
    client.stat(client.mount("/home"))
    limited = admin("trees/quota", {**tree, "bytes": 1 << 20})
    assert limited.items() >= {"bytes": len(content), "files": 1, "quota_bytes": 1 << 20, "mounts": 1}.items()
    assert [one["name"] for one in admin("trees/snapshot", {**tree, "name": "one"})["snapshots"]] == ["one"]
    for path in ("notes/a", "/notes/"):
        s3.put_object(Bucket="home", Key="notes/a", Body=b"overwritten")
        assert admin("trees/restore", {**tree, "snapshot": "one", "path": path})["mounts"] == 1
        assert s3.get_object(Bucket="home", Key="notes/a")["Body"].read() == content
    for name, status in [("one", 409), ("a/b", 400), ("", 400)]:
        admin("trees/snapshot", {**tree, "name": name}, status)
    for snapshot, path, status in [("one", "../a", 400), ("one", "", 400), ("one", "absent", 404), ("one/notes", "a", 404)]:
        admin("trees/restore", {**tree, "snapshot": snapshot, "path": path}, status)


@pytest.mark.parametrize("flag", ["--public-url=https://host.test/path", "--public-url=http://a$(b)", "--otlp-endpoint=host.test:4318"])
def test_a_bad_url_is_refused_before_a_directory_is_touched(server, tmp_path, flag):
    refused = server.command("server", tmp_path / "data", flag, text=True)
    assert refused.returncode == 2 and flag.split("=")[0] in refused.stderr and not (tmp_path / "data").exists()
