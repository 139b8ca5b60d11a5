"""WebHDFS request by request: Hadoop's rules for paths, and S3's for rights, quotas and the audit log."""

import concurrent.futures
import contextlib
import itertools
import json
import threading

import pytest
import requests

from harness import free_port, noise, wait_for
from identities import Principal, new_account, policy, statement
from machines import Machine, joined
from mounts import Tree, race
from remotes import running_source
from sites import contents, start_site
from tenants import Caller
from webhdfs import Hdfs, port_flags

MIB = 1 << 20
BODY = noise("body", MIB + 5)
DENIED, MISSING, EXISTS = "AccessControlException", "FileNotFoundException", "FileAlreadyExistsException"
ILLEGAL = "IllegalArgumentException"
# Each operation that reveals or changes something, on the file `hr/pay` and its directory.
REQUESTS = [
    *((op, "hr/pay", {}) for op in ("OPEN", "GETFILESTATUS", "GETFILELINKSTATUS", "GETFILEBLOCKLOCATIONS", "GET_BLOCK_LOCATIONS")),
    *((op, path, {}) for op in ("LISTSTATUS", "LISTSTATUS_BATCH", "GETCONTENTSUMMARY", "GETQUOTAUSAGE") for path in ("hr", "hr/pay")),
    *((op, "hr/pay", {}) for op in ("SETREPLICATION", "SETPERMISSION", "SETTIMES", "SETOWNER", "APPEND")),
    ("CHECKACCESS", "hr/pay", {"fsaction": "rw-"}),
    ("TRUNCATE", "hr/pay", {"newlength": 1}),
    ("CREATE", "hr/pay", {"overwrite": True}),
    ("MKDIRS", "hr/new", {}),
    ("RENAME", "hr/pay", {"to": "taken"}),
    ("RENAME", "hr", {"to": "moved"}),
    ("DELETE", "hr/pay", {}),
    ("DELETE", "hr", {"recursive": True}),
]


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    folder = tmp_path_factory.mktemp("webhdfs")
    with running_source(folder, *port_flags(), "--audit-dir", folder / "audit") as source:
        yield source


@pytest.fixture
def hdfs(site):
    return Hdfs(site.server, site.new_bucket("tree"), site.principal)


def as_user(site, hdfs, *statements) -> Hdfs:
    return Hdfs(site.server, hdfs.tree, site.principal.new_user(*statements))


def test_files_are_created_appended_to_and_read_as_s3_reads_them(site, hdfs):
    name = "year=2027/a b+c%20&?#;照片"
    assert hdfs("CREATE", name, iter([BODY[:10], BODY[10:]]), permission=600) is True
    assert hdfs("APPEND", name, b"more") is True
    assert contents(site.s3, hdfs.tree) == {name: BODY + b"more"}
    assert hdfs("OPEN", name, offset=MIB, length=7) == BODY[MIB:] + b"mo"
    assert hdfs("TRUNCATE", name, newlength=9) is hdfs("SETTIMES", name, modificationtime=1234) is True
    assert {"type": "FILE", "length": 9, "permission": "600", "modificationTime": 1234}.items() <= hdfs("GETFILESTATUS", name).items()
    assert (hdfs("OPEN", name), hdfs("OPEN", name, offset=9), hdfs.names()) == (BODY[:9], b"", ["year=2027"])
    assert hdfs("DELETE", name) is True and hdfs.names("year=2027") == []


def test_bad_requests_get_hadoops_answers_and_change_nothing(site, hdfs):
    hdfs.write("dir/file", "other")
    for expected, op, path, parameters in [
        *((MISSING, op, "absent", {}) for op in ("OPEN", "GETFILESTATUS", "LISTSTATUS", "APPEND", "SETPERMISSION")),
        (MISSING, "OPEN", "dir", {}),
        (MISSING, "CREATE", "absent/file", {"createparent": False}),
        (MISSING, "RENAME", "absent", {"to": "new", "renameoptions": "NONE"}),
        (EXISTS, "CREATE", "other", {}),
        (EXISTS, "CREATE", "dir", {"overwrite": True}),
        (EXISTS, "MKDIRS", "other", {}),
        (EXISTS, "RENAME", "other", {"to": "dir/file", "renameoptions": "NONE"}),
        *(("ParentNotDirectoryException", op, "other/below", {}) for op in ("CREATE", "MKDIRS")),
        ("PathIsNotEmptyDirectoryException", "DELETE", "dir", {}),
        ("EOFException", "OPEN", "other", {"offset": 5}),
        ("IOException", "DELETE", "", {"recursive": True}),
        ("IOException", "RENAME", "other", {"destination": "/another-tree/other"}),
        ("IOException", "RENAME", "other", {"to": "dir", "renameoptions": "OVERWRITE"}),
        ("UnsupportedOperationException", "GETXATTRS", "other", {}),
        (DENIED, "SETOWNER", "other", {"owner": "1000"}),
        (ILLEGAL, "CHECKACCESS", "other", {"fsaction": "all"}),
        (False, "DELETE", "absent", {}),
        (False, "RENAME", "absent", {"to": "new"}),
        *((False, "RENAME", "dir", {"to": to}) for to in ("other", "dir/inside", "absent/new")),
        *((ILLEGAL, "OPEN", "other", {"offset": offset}) for offset in (-1, 1 << 64, "many")),
        *((ILLEGAL, "RENAME", "other", {"to": to}) for to in (None, "dir/../new", "nul\0", "n" * 256)),
        (ILLEGAL, "TRUNCATE", "other", {"newlength": 5}),
        (ILLEGAL, "SETPERMISSION", "other", {"permission": 4755}),
    ]:
        assert hdfs(op, path, **parameters) == expected, (op, path, parameters)
    assert contents(site.s3, hdfs.tree) == {"dir/file": b"text", "other": b"text"}
    assert "tree" in Hdfs(site.server, site.new_bucket(), site.principal).send("LISTSTATUS").json()["RemoteException"]["message"]


def test_one_of_racing_clients_creates_a_file_and_one_renames_a_directory(site, hdfs):
    clients = [Hdfs(site.server, hdfs.tree, site.principal) for _ in range(6)]
    created = race(clients, lambda number, client: client("CREATE", "dir/lock", bytes([number])))
    assert created.count(EXISTS) == 5
    renamed = race(clients, lambda number, client: client("RENAME", "dir", to=f"won{number}"))
    assert renamed.count(False) == 5
    assert contents(site.s3, hdfs.tree) == {f"won{renamed.index(True)}/lock": bytes([created.index(True)])}


@pytest.mark.long
def test_no_operation_passes_or_shows_what_exists_without_its_rights(site, hdfs):
    arn = f"arn:aws:s3:::{hdfs.tree}"
    unlisted = statement("s3:ListBucket", arn, "Deny", Condition={"StringLike": {"s3:prefix": "hr*"}})
    denied = as_user(site, hdfs, statement("s3:*"), statement("s3:*", f"{arn}/hr*", "Deny"), unlisted)
    strangers = [denied, as_user(site, hdfs), Hdfs(site.server, hdfs.tree, new_account(site.server)), Hdfs(site.server, hdfs.tree)]
    for _ in ("the file is absent", "it exists"):
        for number, stranger in enumerate(strangers):
            for op, path, parameters in REQUESTS:
                assert stranger(op, path, **parameters) in (DENIED, "SecurityException"), (number, op, path)
        hdfs.write("hr/pay")
    entitled = as_user(site, hdfs, statement("s3:*", [arn, f"{arn}/*"]))
    for op, path, parameters in REQUESTS:
        hdfs.write("hr/pay")
        assert entitled.send(op, path, **parameters).ok, op


@pytest.mark.parametrize("pattern", ["data/hr/*", "*/pay", "da?a/hr/p*"])
def test_a_directory_stays_if_a_statement_treats_a_part_of_it_differently(site, hdfs, pattern):
    hdfs.write("data/hr/pay", "data/news")
    user = as_user(site, hdfs, statement("s3:*"), statement("s3:*Object", f"arn:aws:s3:::{hdfs.tree}/{pattern}", "Deny"))
    assert user("RENAME", "data", to="free") == user("DELETE", "data", recursive=True) == DENIED
    assert user("RENAME", "data/news", to="news") is True
    assert hdfs("RENAME", "data", to="free") is True
    assert user("RENAME", "free", to="data") == DENIED


@pytest.mark.long
def test_a_token_is_worth_what_its_key_is_worth(site, hdfs):
    hdfs.write("file")
    assert hdfs.ask_token(client_secret="wrong").json() == hdfs.ask_token(client_id="unknown").json()
    assert hdfs.ask_token(grant_type="password").json()["error"] == "unsupported_grant_type"
    user = as_user(site, hdfs, statement("s3:GetObject"))
    session = Hdfs(site.server, hdfs.tree, user.holder.holder(user.holder.sts.get_session_token()["Credentials"]))
    assert user("OPEN", "file") == session("OPEN", "file") == b"text"
    assert [user("CHECKACCESS", "file", fsaction=wanted) for wanted in ("r--", "rw-")] == [True, DENIED]
    assert "s3:GetObjectVersion" in user.send("OPEN", ".snap/any/file").text
    assert user("DELETE", "file") == session("DELETE", "file") == DENIED
    site.principal.iam.update_access_key(UserName=user.holder.name, AccessKeyId=user.holder.access.access_key, Status="Inactive")
    wait_for("the token has ended", lambda: user("OPEN", "file") == "SecurityException")
    hdfs.headers = {"authorization": hdfs.headers["authorization"][:-8]}
    assert hdfs("OPEN", "file") == "SecurityException"
    site.s3.put_bucket_policy(Bucket=hdfs.tree, Policy=policy(statement("s3:GetObject", f"arn:aws:s3:::{hdfs.tree}/*", Principal="*")))
    assert Hdfs(site.server, hdfs.tree)("OPEN", "file") == b"text"


@pytest.mark.long
def test_quotas_snapshots_and_the_audit_log_hold(site, hdfs):
    site.bixi("fs", "quota", hdfs.tree, "--bytes", "1536K")
    hdfs.write("dir/file", body=BODY)
    assert hdfs("CREATE", "more", BODY) == hdfs("APPEND", "dir/file", BODY) == "DSQuotaExceededException"
    site.bixi("fs", "snapshots", hdfs.tree, "--take", "before")
    assert hdfs("RENAME", "dir", to="moved") is hdfs("DELETE", "moved", recursive=True) is True
    assert hdfs("APPEND", ".snap/before/dir/file") == hdfs("CREATE", ".snap/before/new") == DENIED
    assert not hdfs.send("DELETE", ".snap/before/dir", recursive=True).ok
    assert (hdfs("OPEN", ".snap/before/dir/file"), hdfs.names()) == (BODY, [])
    wait_for("the quota is free again", lambda: hdfs("CREATE", "more", BODY) is True, pause=0.3)
    log = "".join(path.read_text() for path in (site.server.folder / "audit").glob("*.jsonl"))
    (renamed,) = [record for record in map(json.loads, log.splitlines()) if record.get("resource") == f"{hdfs.tree}/dir"]
    assert renamed["action"] == "webhdfs:RENAME" and f"/{hdfs.tree}/moved" in json.dumps(renamed)
    assert site.principal.access.secret_key not in log and hdfs.headers["authorization"][-20:] not in log
    site.assert_sound()


@pytest.mark.long
def test_a_writer_that_breaks_off_leaves_the_old_file_and_a_long_file_is_whole(site, hdfs):
    def breaking():
        yield from [BODY] * 20
        raise InterruptedError

    hdfs.write("file")
    for op in "CREATE", "APPEND":
        with pytest.raises(OSError):
            hdfs(op, "file", breaking(), overwrite=True)
    assert hdfs("OPEN", "file") == b"text"
    assert hdfs("CREATE", "long", iter([BODY] * 520)) is True
    assert hdfs("OPEN", "long", offset=510 * len(BODY)) == BODY * 10
    assert hdfs("DELETE", "long") is True


@pytest.mark.long
@pytest.mark.parametrize("op", ["DELETE", "RENAME"])
def test_a_late_writer_does_not_bring_its_directory_back(site, hdfs, op):
    job = Hdfs(site.server, hdfs.tree, site.principal)

    def outliving():
        yield BODY
        wait_for("the directory is made, and then taken away", lambda: job(op, "job", to="done", recursive=True) is True)

    assert hdfs("CREATE", "job/task/file", outliving()) in (MISSING, "IOException")
    assert "job" not in hdfs.names()


@pytest.mark.long
def test_a_directory_that_was_asked_for_outlasts_its_last_object(site, hdfs):
    site.s3.put_object(Bucket=hdfs.tree, Key="dir/file")
    assert hdfs("MKDIRS", "dir") is True
    site.s3.delete_object(Bucket=hdfs.tree, Key="dir/file")
    assert hdfs.names() == ["dir"]


@pytest.mark.long
def test_a_rate_limit_fails_no_request(site):
    tenant = new_account(site.server)
    Caller(site.server, tenant).bixi("bucket", "create", "limited", "--kind", "tree")
    site.bixi("quota", "set", "--account", tenant.name, "--bandwidth", "64K")
    hdfs = Hdfs(site.server, "limited", tenant)
    for _ in range(2):
        hdfs.write("file", body=BODY[:300_000])
        assert hdfs("OPEN", "file") == BODY[:300_000]


@pytest.mark.long
def test_a_mount_sees_each_change_at_once_and_its_own_are_seen(site):
    with Tree(site.server, ("writeback",)) as tree:
        hdfs, top = Hdfs(site.server, tree.name, site.principal), tree.mount().path
        (top / "dir/deep").mkdir(parents=True)
        for number in range(20):
            (top / f"dir/deep/{number}").write_bytes(b"text")
        assert hdfs("RENAME", "dir", to="moved") is True
        assert not (top / "dir").exists() and len(hdfs.names("moved/deep")) == 20
        assert hdfs("APPEND", "moved/deep/7", b"s") is True and (top / "moved/deep/7").read_bytes() == b"texts"
        assert hdfs("DELETE", "moved", recursive=True) is True and list(top.iterdir()) == []
        tree.fsck()


@pytest.mark.long
@pytest.mark.timeout(900)
def test_ten_thousand_files_are_listed_in_pages_and_renamed_at_once(site, hdfs):
    names = [f"{number:05}" for number in range(10_000)]
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda name: site.principal.raw.send("PUT", f"/{hdfs.tree}/many/{name}"), names))
    inode = hdfs("GETFILESTATUS", "many/09999")["fileId"]
    assert hdfs("RENAME", "many", to="moved") is True
    assert (hdfs.names("moved"), hdfs("GETFILESTATUS", "moved/09999")["fileId"]) == (names, inode)
    found, page = [""], {"remainingEntries": 1}
    while page["remainingEntries"]:
        page = hdfs("LISTSTATUS_BATCH", "moved", startafter=found[-1])
        found += [status["pathSuffix"] for status in page["partialListing"]["FileStatuses"]["FileStatus"]]
    assert found[1:] == names
    assert hdfs("GETCONTENTSUMMARY", "moved")["fileCount"] == len(names)
    assert hdfs("DELETE", "moved", recursive=True) is True and hdfs.names() == []


@pytest.mark.long
def test_replacing_a_file_changes_its_permissions_only_with_the_right_to(site, hdfs):
    writer = as_user(site, hdfs, statement("s3:PutObject"))
    answers = [writer("CREATE", "file", b"text", overwrite=True, permission=bits) for bits in (600, 600, 644, 666)]
    assert (answers, hdfs("GETFILESTATUS", "file")["permission"]) == ([True, True, True, DENIED], "600")
    assert hdfs("CREATE", "file", b"text", overwrite=True, permission=666) is True
    assert hdfs("GETFILESTATUS", "file")["permission"] == "666"


@pytest.mark.long
def test_the_top_sums_up_the_callers_trees_if_it_may_list_them_all(site, hdfs):
    hdfs.write("foreign")
    tenant = new_account(site.server)
    for name in "summed-1", "summed-2":
        Caller(site.server, tenant).bixi("bucket", "create", name, "--kind", "tree")
        Hdfs(site.server, name, tenant).write("dir/file")
    assert {"length": 8, "fileCount": 2, "directoryCount": 5}.items() <= Hdfs(site.server, "", tenant)("GETCONTENTSUMMARY").items()
    user = tenant.new_user(statement("s3:*"), statement("s3:ListBucket", "arn:aws:s3:::summed-2", "Deny"))
    assert Hdfs(site.server, "", user)("GETCONTENTSUMMARY") == DENIED


@pytest.mark.long
def test_a_standby_follows_renames_and_serves_only_reads(tmp_path):
    with running_source(tmp_path / "home", *port_flags(), "--site-addr", f"127.0.0.1:{free_port()}") as home:
        hdfs = Hdfs(home.server, home.new_bucket("tree"), home.principal)
        hdfs.write("new/pay", "old/file")
        standby = start_site(tmp_path, "standby", *port_flags())
        try:
            standby.follow(home)
            standby.catch_up(hdfs.tree)
            assert hdfs("RENAME", "new", to="hr") is hdfs("DELETE", "old", recursive=True) is True
            standby.catch_up(hdfs.tree)
            copy = Hdfs(standby.server, hdfs.tree, standby.principal)
            refused = {op for op, path, parameters in REQUESTS if not copy.send(op, path, b"more" if op == "APPEND" else None, **parameters).ok}
            assert refused - {"CHECKACCESS"} == {"SETPERMISSION", "SETTIMES", "APPEND", "TRUNCATE", "CREATE", "MKDIRS", "RENAME", "DELETE"}
            assert (copy.names(), copy("OPEN", "hr/pay")) == (["hr"], b"text")
            standby.assert_sound()
        finally:
            standby.server.kill()


@pytest.mark.long
def test_a_directory_is_whole_or_gone_after_a_kill_during_its_rename_or_deletion(tmp_path):
    with running_source(tmp_path, *port_flags()) as site, concurrent.futures.ThreadPoolExecutor(8) as pool:
        name = site.new_bucket("tree")
        keys = [f"job-0/{number % 7}/{number}" for number in range(2000)]
        list(pool.map(lambda key: site.principal.raw.send("PUT", f"/{name}/{key}"), keys))
        renamed = [0]

        def client() -> Hdfs:
            return Hdfs(site.server, name, site.principal)

        def rename_on(hdfs):
            for number in itertools.count(renamed[-1]):
                assert hdfs("RENAME", f"job-{number}", to=f"job-{number + 1}") is True
                renamed.append(number + 1)

        for _ in range(4):
            goal, renaming = len(renamed) + 20, pool.submit(rename_on, client())
            wait_for("it renames", lambda goal=goal: len(renamed) > goal)
            site.server.kill()
            assert isinstance(renaming.exception(), requests.RequestException)
            site.server.start()
            (job,) = client().names()
            assert job in (f"job-{renamed[-1]}", f"job-{renamed[-1] + 1}")
            assert client()("GETCONTENTSUMMARY", job)["fileCount"] == len(keys)
            renamed.append(int(job.removeprefix("job-")))

        # The files are removed in the background after the answer.
        assert client()("DELETE", job, recursive=True) is True
        site.server.kill()
        site.server.start()
        assert client().names() == []
        wait_for("the tree is empty", lambda: client()("GETCONTENTSUMMARY")["fileCount"] == 0, pause=0.3)
        site.assert_sound()


@contextlib.contextmanager
def opened(hdfs, path: str, **parameters):
    """Keeps a new file open, as Hadoop does. Yields the future of its answer."""
    begun, closing = threading.Event(), threading.Event()

    def body():
        begun.set()
        closing.wait()
        yield b"text"

    with concurrent.futures.ThreadPoolExecutor(1) as threads:
        answer = threads.submit(hdfs, "CREATE", path, body(), **parameters)
        try:
            assert begun.wait(60), answer.result()
            yield answer
        finally:
            closing.set()


@pytest.mark.long
def test_a_file_that_is_open_takes_attributes_through_another_node(tmp_path):
    with joined([Machine(tmp_path, name, extra=port_flags()) for name in "ab"], None) as (a, b), Tree(a) as tree:
        holder = Principal(a.access)
        writer, other = Hdfs(a, tree.name, holder), Hdfs(b, tree.name, holder)
        for number, (op, parameters, creating, expected) in enumerate(
            [
                ("SETPERMISSION", {"permission": 660}, {}, "660"),
                ("SETPERMISSION", {"permission": 660}, {"permission": 600, "overwrite": True}, "660"),
                ("SETREPLICATION", {"replication": 10}, {"permission": 600}, "600"),
                ("SETTIMES", {"accesstime": 1}, {}, "644"),
                ("SETOWNER", {"owner": "ann", "user.name": "ann"}, {}, "644"),
            ]
        ):
            with opened(writer, path := f"new{number}/file", **creating) as answer:
                assert other(op, path, **parameters) is True, op
                assert (other("GETFILESTATUS", path)["permission"], other("CREATE", path)) == (expected, EXISTS)
            assert (answer.result(), other("OPEN", path), other("GETFILESTATUS", path)["permission"]) == (True, b"text", expected)
        assert "Uploads" not in a.client().list_multipart_uploads(Bucket=tree.name)


@pytest.mark.long
def test_an_open_file_is_not_renamed_and_passes_no_permissions_to_another_writer(site, hdfs):
    def announced_count() -> int:
        return len(site.s3.list_multipart_uploads(Bucket=hdfs.tree).get("Uploads", []))

    second, other = (Hdfs(site.server, hdfs.tree, site.principal) for _ in range(2))
    other.write("published")
    with opened(hdfs, "file", permission=666):
        assert other("SETTIMES", "file", accesstime=1) is True
        assert other("RENAME", "file", destination=f"/{hdfs.tree}/published", renameoptions="overwrite") is not True
        assert other("GETFILESTATUS", "published")["length"] > 0
        with opened(second, "file", permission=600, overwrite=True) as answer:
            wait_for("both writers are announced", lambda: announced_count() == 2)
        assert (answer.result(), other("GETFILESTATUS", "file")["permission"]) == (True, "600")


@pytest.mark.long
def test_renaming_a_directory_takes_the_right_to_read_the_tags_of_its_files(site, hdfs):
    site.s3.put_object(Bucket=hdfs.tree, Key="tagged/file", Body=b"text", Tagging="project=secret")
    hdfs.write("plain/file")
    rights = ["s3:ListBucket", "s3:GetObject", "s3:PutObject", "s3:DeleteObject", "s3:PutObjectTagging", "s3:PutObjectAcl"]
    mover, reader = as_user(site, hdfs, statement(rights)), as_user(site, hdfs, statement([*rights, "s3:GetObjectTagging"]))
    assert mover("RENAME", "plain", destination=f"/{hdfs.tree}/moved") is True
    assert mover("RENAME", "tagged", destination=f"/{hdfs.tree}/mine") == DENIED
    assert reader("RENAME", "tagged", destination=f"/{hdfs.tree}/mine") is True


@pytest.mark.long
def test_only_an_open_file_in_an_existing_directory_appears_for_its_permissions(site, hdfs):
    def is_announced() -> bool:
        return "Uploads" in site.s3.list_multipart_uploads(Bucket=hdfs.tree, Prefix="job/")

    other = Hdfs(site.server, hdfs.tree, site.principal)
    site.s3.create_multipart_upload(Bucket=hdfs.tree, Key="of-s3")
    assert other("SETPERMISSION", "of-s3", permission=600) == MISSING
    reader = as_user(site, hdfs, statement(["s3:GetObject", "s3:ListBucket", "s3:PutObjectAcl"]))
    with opened(hdfs, "job/file") as answer:
        wait_for("the file is announced", is_announced)
        assert reader("SETPERMISSION", "job/file", permission=666) == other("GETFILESTATUS", "job/file") == MISSING
        assert other("DELETE", "job") is True
        assert other("SETPERMISSION", "job/file", permission=600) == MISSING
    assert (answer.result(), hdfs.names(), is_announced()) == (MISSING, [], False)


def test_errors_have_hadoops_words_and_files_belong_to_the_user_that_asks(hdfs):
    hdfs.write("dir/file")
    for op, path, words in [
        *((op, "absent", "File does not exist: {}") for op in ("OPEN", "GETFILESTATUS", "LISTSTATUS", "GETCONTENTSUMMARY")),
        ("OPEN", "dir", "Path is not a file: {}"),
        ("CREATE", "dir/file", "{} already exists"),
        ("MKDIRS", "dir/file/below", "Parent path is not a directory: {}"),
        ("DELETE", "dir", "`{} is non empty': Directory is not empty"),
    ]:
        assert hdfs.send(op, path).json()["RemoteException"]["message"].startswith(words.format(f"/{hdfs.tree}/{path}"))
    ann = {"user.name": "ann"}
    listings = [hdfs("LISTSTATUS", "dir", **ann), hdfs("LISTSTATUS_BATCH", "dir", **ann)["partialListing"]["FileStatuses"]]
    assert [listing["FileStatus"][0]["owner"] for listing in listings] == ["ann", "ann"]
    assert [hdfs("GETFILESTATUS", "dir", **user)["owner"] for user in (ann, {})] == ["ann", "0"]
    assert [hdfs("SETOWNER", "dir", owner=owner, **ann) for owner in ("ann", "bob")] == [True, DENIED]
