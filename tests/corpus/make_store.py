"""Makes a small store of the present feature level: `python make_store.py v5.tar.gz`.

Run once for a level, never again for the same one: the file is kept so that later versions prove that they still open
it (tests/e2e/test_corpus.py).
"""

import contextlib
import json
import pathlib
import random
import signal
import subprocess
import sys
import tempfile
import types

sys.path.insert(0, str(pathlib.Path(__file__).parent.parent))

import cold  # noqa: E402
import dynamo  # noqa: E402
import harness  # noqa: E402
import identities  # noqa: E402
import iscsi  # noqa: E402
import nfs  # noqa: E402
import nfs4  # noqa: E402
import old_stores  # noqa: E402
import remotes  # noqa: E402
import sites  # noqa: E402
import webhdfs  # noqa: E402
from buckets import refused  # noqa: E402
from nbd import Nbd  # noqa: E402
from raw import Raw  # noqa: E402
from relay import relayed  # noqa: E402
from signs import Admin  # noqa: E402
from tenants import Caller  # noqa: E402

SIZES = [0, 1, 100, 4096, 8192, 8193, 70_000, 300_000, 1 << 20, (3 << 20) + 17]


def pattern(seed: str, size: int) -> bytes:
    """Different at every offset, and still small when packed."""
    unit = random.Random(f"corpus {seed}").randbytes(8191)
    return (unit * (size // len(unit) + 1))[:size]


def body(number: int) -> bytes:
    return pattern(str(number), SIZES[number])


def server(root: pathlib.Path) -> harness.Server:
    nbd = f"127.0.0.1:{harness.free_port()}"
    running = nfs.NfsServer(root, "--nbd-addr", nbd, dirs=[root / f"d{number}" for number in (1, 2, 3)])
    running.nbd = nbd
    if (key := root / "d1/root-key").exists() and key.read_bytes().startswith(b"bixi-wrapped-key"):
        running.extra += WRAPPING
    running.iscsi = f"127.0.0.1:{harness.free_port()}"
    return running


def fill(client):
    client.create_bucket(Bucket="corpus")
    for number in range(len(SIZES)):
        client.put_object(Bucket="corpus", Key=f"object/{number}", Body=body(number), Metadata={"number": str(number)})
    upload = client.create_multipart_upload(Bucket="corpus", Key="multipart")["UploadId"]
    parts = []
    for number, size in [(1, 5 << 20), (2, 1000)]:
        part = pattern(f"part {number}", size)
        etag = client.upload_part(Bucket="corpus", Key="multipart", UploadId=upload, PartNumber=number, Body=part)["ETag"]
        parts.append({"PartNumber": number, "ETag": etag})
    client.complete_multipart_upload(Bucket="corpus", Key="multipart", UploadId=upload, MultipartUpload={"Parts": parts})
    client.put_object(Bucket="corpus", Key="gone", Body=b"x" * 20_000)
    client.delete_object(Bucket="corpus", Key="gone")


def check(client):
    names = [entry["Key"] for entry in client.list_objects_v2(Bucket="corpus")["Contents"]]
    assert names == sorted(["multipart", *(f"object/{number}" for number in range(len(SIZES)))])
    for number in range(len(SIZES)):
        answer = client.get_object(Bucket="corpus", Key=f"object/{number}")
        assert answer["Metadata"] == {"number": str(number)}
        assert answer["Body"].read() == body(number)
    whole = b"".join(pattern(f"part {number}", size) for number, size in [(1, 5 << 20), (2, 1000)])
    assert client.get_object(Bucket="corpus", Key="multipart")["Body"].read() == whole


# What came after the first level: another redundancy, a bucket in the trash, and volumes: with a snapshot, a clone of it, and
# one that is encrypted.
LATER = 5
MIB = 1 << 20
VOLUME = 8 * MIB
# Volume or snapshot: where something is written, what, and how much of it, in this order.
BEFORE = [(0, "begin", 300_000), (5 * MIB + 512, "middle", 70_000), (VOLUME - 4096, "end", 4096)]
AFTER = [(100_000, "over", 50_000), (5 * MIB, None, 64 << 10)]
CLONED = [(2 * MIB, "clone", 9000)]
VOLUMES = {
    "disk@before": BEFORE,
    "disk": BEFORE + AFTER,
    "copy": BEFORE + CLONED,
    "secret": [(4096, "secret", 40_000)],
}


def tell(running, *words) -> str:
    done = running.command(*words, text=True)
    assert done.returncode == 0, (words, done)
    return done.stdout


def write(running, name: str, pieces: list):
    client = Nbd(running.nbd).go(name)
    for offset, seed, size in pieces:
        if seed:
            client.write(offset, pattern(seed, size))
        else:
            client.trim(offset, size)
    client.disconnect()


def image(pieces: list) -> bytes:
    """What a volume holds after them."""
    held = bytearray(VOLUME)
    for offset, seed, size in pieces:
        held[offset : offset + size] = pattern(seed, size) if seed else bytes(size)
    return bytes(held)


def fill_later(running):
    tell(running, "cluster", "set-redundancy", "copies:2", "--yes")
    client = running.client()
    client.create_bucket(Bucket="trashed")
    for size in (700, 70_000):
        client.put_object(Bucket="trashed", Key=str(size), Body=pattern("trashed", size))
    tell(running, "bucket", "delete", "trashed", "--with-objects", "--yes", "--keep-days", "36525")
    tell(running, "volume", "create", "disk", "--size", str(VOLUME))
    write(running, "disk", BEFORE)
    tell(running, "volume", "snapshot", "disk@before")
    write(running, "disk", AFTER)
    tell(running, "volume", "clone", "disk@before", "copy")
    write(running, "copy", CLONED)
    tell(running, "volume", "create", "secret", "--size", str(VOLUME), "--encrypt")
    write(running, "secret", VOLUMES["secret"])


# Since the level behind that, volumes go to the trash.
TRASHED = 6


def fill_trashed(running):
    tell(running, "volume", "create", "gone", "--size", str(MIB))
    write(running, "gone", [(0, "gone", 70_000)])
    tell(running, "volume", "detach", "gone", "--force")
    tell(running, "volume", "delete", "gone", "--yes", "--keep-days", "36525")


def check_trashed(running):
    """The first time it takes the volume out of the trash."""
    if "gone" not in [row["name"] for row in json.loads(tell(running, "volume", "list", "--output", "json"))["volumes"]]:
        tell(running, "volume", "restore", "gone")
    client = Nbd(running.nbd).go("gone")
    assert client.read(0, 70_000) == pattern("gone", 70_000)
    client.disconnect()


def check_later(running):
    """The first time it takes the bucket out of the trash, where it is for a hundred years."""
    assert running.status()["redundancy"] == "copies:2"
    for name, pieces in VOLUMES.items():
        client = Nbd(running.nbd).go(name)
        assert client.size == VOLUME and client.read(0, VOLUME) == image(pieces), name
        client.disconnect()
    encrypted = {
        row["name"]: row["encryption"] for row in json.loads(tell(running, "volume", "list", "--output", "json"))["volumes"]
    }
    later = ("gone", "anna/disk", "claim", "member", "saved-volume", "restored-", "compressed-volume", "limited/", "striped", "quorum")
    encrypted = {name: cipher for name, cipher in encrypted.items() if not name.startswith(later)}
    assert encrypted == {"copy": None, "disk": None, "secret": "aes-256-xts"}
    client = running.client()
    if "trashed" not in [bucket["Name"] for bucket in client.list_buckets()["Buckets"]]:
        tell(running, "bucket", "restore", "trashed")
    for size in (700, 70_000):
        assert client.get_object(Bucket="trashed", Key=str(size))["Body"].read() == pattern("trashed", size)


# Since this level there are tree buckets.
TREES = 10
FILE_BEFORE = [(0, "file", 300_000), (MIB, "behind a hole", 5000)]
FILE_AFTER = [(100_000, "overwritten", 20_000)]
FILE_SIZE = MIB + 5000


def fill_tree(running):
    tell(running, "bucket", "create", "tree", "--kind", "tree")
    running.client().put_object(Bucket="tree", Key="s3/small", Body=b"inline", Metadata={"colour": "red"})
    client = nfs.Client(running)
    root = client.mount("/tree")
    directory = client.mkdir(root, "dir")
    file = client.create(directory, "file", mode=0o640)
    for offset, seed, size in FILE_BEFORE:
        client.write(file, offset, pattern(seed, size))
    client.write(client.create(directory, "removed"), 0, pattern("removed", 30_000))
    client.call(nfs.Op.LINK, file, root, "link")
    client.call(nfs.Op.SYMLINK, root, "symlink", nfs.sattr(), "dir/file")
    tell(running, "fs", "quota", "tree/dir", "--bytes", "2M")
    tell(running, "fs", "snapshots", "tree", "--take", "before")
    for offset, seed, size in FILE_AFTER:
        client.write(file, offset, pattern(seed, size))
    client.call(nfs.Op.REMOVE, directory, "removed")


def check_tree(running):
    s3, client = running.client(), nfs.Client(running)
    for key, content in {
        "s3/small": b"inline",
        "dir/file": image(FILE_BEFORE + FILE_AFTER)[:FILE_SIZE],
        ".snap/before/link": image(FILE_BEFORE)[:FILE_SIZE],
        ".snap/before/dir/removed": pattern("removed", 30_000),
    }.items():
        assert s3.get_object(Bucket="tree", Key=key)["Body"].read() == content, key
    assert s3.head_object(Bucket="tree", Key="s3/small")["Metadata"] == {"colour": "red"}
    root = client.mount("/tree")
    assert sorted(name for _, name, _ in client.entries(root)) == [b".", b"..", b"dir", b"link", b"s3", b"symlink"]
    link = client.stat(client.lookup(root, "link"))
    assert (link.mode, link.links, link.uid) == (0o640, 2, 1000)
    assert client.call(nfs.Op.READLINK, client.lookup(root, "symlink"))[1] == b"dir/file"
    usage = json.loads(tell(running, "fs", "usage", "tree/dir", "--output", "json"))
    assert (usage["bytes"], usage["files"], usage["quota_bytes"]) == (FILE_SIZE, 1, 2 * MIB)
    checks = [tree["check"] for tree in json.loads(running.command("fsck", "--output", "json").stdout)["trees"]]
    assert checks and all(check["done"] and check["problems"] == [] for check in checks)


# Since this level buckets have settings and versions, and there are IAM users.
SETTINGS = 11
RULE = {"ID": "logs", "Status": "Enabled", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 30}}
READ = identities.statement("s3:GetObject", "arn:aws:s3:::vault/*")


def fill_settings(running):
    root = identities.Principal(running.access)
    s3, at = root.s3, {"Bucket": "vault", "Key": "report"}
    s3.create_bucket(Bucket="vault", ObjectLockEnabledForBucket=True)
    s3.put_bucket_lifecycle_configuration(Bucket="vault", LifecycleConfiguration={"Rules": [RULE]})
    s3.put_object(**at, Body=pattern("first", 70_000), ObjectLockLegalHoldStatus="ON", Tagging="year=2026")
    s3.put_object(**at, Body=pattern("second", 70_000), ServerSideEncryption="AES256")
    s3.copy_object(Bucket="vault", Key="copy", CopySource=at, ServerSideEncryption="aws:kms")
    s3.delete_object(**at)
    reader = root.new_user(READ).access
    s3.put_object(Bucket="vault", Key="reader", Body=f"{reader.access_key} {reader.secret_key}")


def check_settings(running):
    s3, at = running.client(), {"Bucket": "vault", "Key": "report"}
    listed = s3.list_object_versions(Bucket="vault", Prefix="report")
    second, first = (row["VersionId"] for row in listed["Versions"])
    assert [marker["IsLatest"] for marker in listed["DeleteMarkers"]] == [True]
    for seed, version in (("first", first), ("second", second)):
        assert s3.get_object(**at, VersionId=version)["Body"].read() == pattern(seed, 70_000)
    assert s3.get_object_tagging(**at, VersionId=first)["TagSet"] == [{"Key": "year", "Value": "2026"}]
    assert s3.get_object_legal_hold(**at, VersionId=first)["LegalHold"] == {"Status": "ON"}
    assert s3.get_bucket_lifecycle_configuration(Bucket="vault")["Rules"] == [RULE]
    key = s3.get_object(Bucket="vault", Key="reader")["Body"].read().decode().split()
    reader = harness.boto3_client(harness.Access(running.endpoint, *key))
    assert reader.get_object(Bucket="vault", Key="copy")["Body"].read() == pattern("second", 70_000)


# Since this level a tree can switch `.snap` off.
HIDDEN_SNAPSHOTS = 13


def fill_hidden_snapshots(running):
    tell(running, "bucket", "create", "hidden", "--kind", "tree")
    running.client().put_object(Bucket="hidden", Key="file", Body=b"before")
    tell(running, "fs", "snapshots", "hidden", "--take", "before")
    tell(running, "fs", "snapshots", "hidden", "--snapdir", "off")
    running.client().delete_object(Bucket="hidden", Key="file")


def check_hidden_snapshots(running):
    client = nfs.Client(running)
    assert nfs.status(client.lookup, client.mount("/hidden"), ".snap") == "NOENT"
    tell(running, "fs", "restore", "hidden/file", "--from", "before")
    assert running.client().get_object(Bucket="hidden", Key="file")["Body"].read() == b"before"


# Since this level the principals of policies are bound to unique ids.
BOUND_PRINCIPALS = 13


def fill_bound_principals(running):
    """The policy names a user that is renamed afterwards, and one whose name goes to a successor."""
    root = identities.Principal(running.access)
    renamed, deleted = root.new_user(), root.iam.create_user(UserName="reused")["User"]
    root.s3.create_bucket(Bucket="bound")
    reads = identities.statement("s3:GetObject", Principal={"AWS": [renamed.arn, deleted["Arn"]]})
    root.s3.put_bucket_policy(Bucket="bound", Policy=identities.policy(reads))
    root.iam.update_user(UserName=renamed.name, NewUserName="renamed")
    root.iam.delete_user(UserName="reused")
    root.iam.create_user(UserName="reused")
    successor = root.holder(root.iam.create_access_key(UserName="reused")["AccessKey"])
    keys = [[user.access.access_key, user.access.secret_key] for user in (renamed, successor)]
    root.s3.put_object(Bucket="bound", Key="keys", Body=json.dumps(keys))


def check_bound_principals(running):
    keys = json.load(running.client().get_object(Bucket="bound", Key="keys")["Body"])
    users = [identities.Principal(harness.Access(running.endpoint, *key)) for key in keys]
    assert [user.raw.send("GET", "/bound/keys").status for user in users] == [200, 403]


# Since this level the root encryption key can be replaced, and the rebuild delay is a setting.
ROOT_KEY_ROTATION = 15


def fill_rotated(running):
    """The encrypted volume and objects that the other checks read are then under the second root key."""
    tell(running, "kms", "rotate-root-key")
    tell(running, "cluster", "set-rebuild-delay", "30m")


def check_rotated(running):
    assert running.status()["rebuild_delay_seconds"] == 1800


# Since this level an index finds the KMS keys that a bucket has used.
KEY_INDEXES = 37


def fill_key_use(running):
    tell(running, "kms", "create", "receipts")
    client = running.client()
    client.create_bucket(Bucket="receipts")
    client.put_object(Bucket="receipts", Key="first", Body=b"paid", ServerSideEncryption="aws:kms", SSEKMSKeyId="receipts")


def check_key_use(running):
    """Only the clone has object lock, so the key stays only if the clone has inherited its use."""
    client = running.client()
    tell(running, "bucket", "clone", "receipts", clone := identities.unique("receipts"))
    client.put_bucket_versioning(Bucket=clone, VersioningConfiguration={"Status": "Enabled"})
    client.put_object_lock_configuration(Bucket=clone, ObjectLockConfiguration={"ObjectLockEnabled": "Enabled"})
    assert "which has object lock" in running.command("kms", "delete", "receipts", "--yes", text=True).stderr
    assert client.get_object(Bucket=clone, Key="first")["Body"].read() == b"paid"


# Since this level files have ACLs and capabilities, and share bytes.
LINUX_FILES = 17


def fill_linux_files(running, place):
    tell(running, "bucket", "create", "linux", "--kind", "tree")
    place.mkdir()
    tell(running, "mount", "linux", str(place), "--daemon", "-o", "writeback")
    try:
        (place / "source").write_bytes(pattern("shared", 200_000))
        script = """
            mkdir team; setfacl -d -m u:1000:rw,o::- team; cp source team/copy; setcap cap_chown+p team/copy; rm source
            for n in 1 2 3 4 5 6 7 8 9; do echo $n >team/$n; done; truncate -s 1G sparse; sync .
        """
        subprocess.run(["sh", "-ec", script], cwd=place, check=True)
    finally:
        subprocess.run(["umount", place], check=True)


def check_linux_files(running):
    named, other = nfs.Client(running), nfs.Client(running, uid=1001)
    root = named.mount("/linux")
    copy = named.lookup(named.lookup(root, "team"), "copy")
    assert named.read(copy) == pattern("shared", 200_000) and nfs.status(other.read, copy) == "ACCES"
    _, total, free, *_ = named.call(nfs.Op.FSSTAT, root)
    assert total - free == 200_018


# Since this level accounts own volumes, and a random key seals secrets.
TENANTS = 18


def fill_tenant(running):
    key = json.loads(tell(running, "key", "create", "--user", "anna", "--output", "json"))
    running.client().put_object(Bucket="vault", Key="anna", Body=f"{key['access_key']} {key['secret_key']}")
    tell(running, "quota", "set", "--account", "anna", "--bytes", "2M")
    anna = tenant(running)
    anna.bixi("volume", "create", "disk", "--size", str(MIB))
    anna.write("disk", pattern("tenant", 8192))
    tree = anna.new_tree()
    anna.principal.s3.put_object(Bucket=tree, Key="file", Body=pattern("tenant", 70_000))
    anna.bixi("fs", "snapshots", tree, "--take", "before")
    anna.principal.s3.delete_object(Bucket=tree, Key="file")


def tenant(running) -> Caller:
    key = running.client().get_object(Bucket="vault", Key="anna")["Body"].read().decode().split()
    return Caller(running, identities.Principal(harness.Access(running.endpoint, *key), "anna"))


def check_tenant(running):
    anna = tenant(running)
    assert anna.volumes() == ["disk"] and anna.read("disk", 8192) == pattern("tenant", 8192)
    assert anna.usage()["quota_used_bytes"] == MIB + 70_000
    assert "quota" in anna.refused(4, "volume", "create", "other", "--size", str(MIB))


# Since this level there are exports.
EXPORTS = 19


def fill_exports(running):
    names = [
        json.loads(tell(running, "export", "create", *what.split(), "--from", "127.0.0.0/8", "--output", "json"))["name"]
        for what in ("--volume disk@before --expires 36000d", "--tree tree/dir --any-port --read-only")
    ]
    handle = nfs.Client(running).mount(f"/{names[1]}")
    running.client().put_object(Bucket="vault", Key="exports", Body=json.dumps([names[0], handle.hex()]))
    Admin(running)("volumes", {"name": "claim", "size": MIB, "provisioning_request": "request"})
    Admin(running)("volumes/format", {"name": "claim"})


def check_exports(running):
    name, handle = json.load(running.client().get_object(Bucket="vault", Key="exports")["Body"])
    assert Nbd(running.nbd).go(name).read(0, VOLUME) == image(BEFORE)
    client = nfs.Client(running)
    assert client.stat(client.lookup(bytes.fromhex(handle), "file")).size == FILE_SIZE
    assert Admin(running)("volumes/find", {"name": "claim"})["provisioning"] == {"request": "request", "format": "begun"}


# Since this level flat buckets have snapshots, and buckets have clones.
BUCKET_SNAPSHOTS = 20


def fill_bucket_snapshots(running):
    client = running.client()
    client.create_bucket(Bucket="album")
    client.put_bucket_versioning(Bucket="album", VersioningConfiguration={"Status": "Enabled"})
    first = client.put_object(Bucket="album", Key="photo", Body=harness.noise("photo", 70_000), ServerSideEncryption="AES256")
    tell(running, "bucket", "snapshot", "album@one")
    client.delete_object(Bucket="album", Key="photo", VersionId=first["VersionId"])
    client.put_object(Bucket="album", Key="id", Body=first["VersionId"])
    tell(running, "bucket", "clone", "album@one", "album-clone")
    # The clone's internal snapshot sets the number of the next one apart from its tick.
    tell(running, "bucket", "create", "branch", "--kind", "tree")
    client.put_object(Bucket="branch", Key="file", Body=harness.noise("branch", 70_000))
    tell(running, "bucket", "clone", "branch", "branch-clone")
    tell(running, "bucket", "snapshot", "branch@one")
    client.delete_object(Bucket="branch", Key="file")


def check_bucket_snapshots(running):
    client = running.client()
    rows = json.loads(tell(running, "bucket", "diff", "album@one", "--output", "json"))["changes"]
    assert sorted((row["change"], row["name"]) for row in rows) == [("added", "id"), ("removed", "photo")]
    version = client.get_object(Bucket="album", Key="id")["Body"].read().decode()
    tell(running, "bucket", "clone", "album@one", fresh := identities.unique("album"))
    for clone in ("album-clone", fresh):
        assert client.get_object(Bucket=clone, Key="photo", VersionId=version)["Body"].read() == harness.noise("photo", 70_000)
    for bucket, key in (("branch", ".snap/one/file"), ("branch-clone", "file")):
        assert client.get_object(Bucket=bucket, Key=key)["Body"].read() == harness.noise("branch", 70_000)


# Since this level there can be a second site.
SITES = 21


def fill_sites(running, folder):
    """The other site takes a bucket and a group over while it lacks a write, and is gone afterwards."""
    running.stop()
    running.extra += ["--site-addr", f"127.0.0.1:{harness.free_port()}"]
    running.start()
    client, mirrored = running.client(), ("mirrored", "member")
    client.create_bucket(Bucket="mirrored")
    client.put_object(Bucket="mirrored", Key="old", Body=pattern("old", 70_000))
    tell(running, "volume", "create", "member", "--size", str(MIB))
    tell(running, "volume", "group", "create", "group", "member")
    west = sites.start_site(folder, "west")
    try:
        west.bixi("site", "pair", tell(running, "site", "token", "--name", "east"), "--name", "west", "--history", "36000d")
        west.catch_up("accounts", *mirrored)
        west.bixi("site", "status", "--wait")
        west.bixi("site", "verify")
        west.server.kill()
        client.put_object(Bucket="mirrored", Key="missed", Body=pattern("missed", 70_000))
        running.signal(signal.SIGSTOP)
        west.server.start()
        west.bixi("site", "failover", "--yes", *mirrored)
        running.signal(signal.SIGCONT)
        west.s3.put_object(Bucket="mirrored", Key="new", Body=pattern("new", 70_000))
        west.write("member", pattern("member", 4096))
        west.bixi("volume", "group", "snapshot", "group@one")
        tell(running, "site", "rejoin")
        harness.wait_for("the object", lambda: "new" in sites.contents(client, "mirrored"))
        harness.wait_for("the snapshot", lambda: '"one"' in tell(running, "volume", "status", "member", "--output", "json"))
        harness.wait_for("its commit", lambda: running.command("site", "verify", *mirrored).returncode == 0)
        # Otherwise each start would wait for the other site.
        tell(running, "site", "unpair")
    finally:
        west.server.kill()


def check_sites(running):
    def datasets():
        return json.loads(tell(running, "site", "status", "mirrored", "group", "--output", "json"))["datasets"]

    def is_measured():
        return all(state["bytes"] is not None for row in datasets() for state in row["diverged"])

    # The store was closed before the volume's diverged writes were measured. That happens after the start, and finds none.
    harness.wait_for("the size of what has diverged", is_measured)
    client, rows = running.client(), datasets()
    assert [(row["name"], row["role"], len(row["diverged"])) for row in rows] == [("member", "standby", 0), ("mirrored", "standby", 1)]
    assert sites.contents(client, "mirrored") == {key: pattern(key, 70_000) for key in ("old", "new")}
    assert Nbd(running.nbd).go("member@one").read(0, 4096) == pattern("member", 4096)
    tell(running, "site", "diverged", "mirrored", "--clone", saved := identities.unique("saved"))
    assert sites.contents(client, saved) == {key: pattern(key, 70_000) for key in ("old", "missed")}


# Since this level there are remotes and backups.
BACKUPS = 22
REPOSITORY_BUCKET = "repository"
REPLICATED = {"sent": "COMPLETED", "up/../refused": "FAILED"}


def fill_backups(running, folder):
    """Two backups of a dataset of each kind. The remote is gone afterwards, and a bucket of this store has a copy of its files."""
    client = running.client()
    client.create_bucket(Bucket="saved-bucket")
    client.put_bucket_versioning(Bucket="saved-bucket", VersioningConfiguration={"Status": "Enabled"})
    tell(running, "bucket", "create", "saved-tree", "--kind", "tree")
    tell(running, "volume", "create", "saved-volume", "--size", str(MIB))
    with remotes.running_source(folder / "far") as far:
        store = remotes.Store(far.server.access, folder)
        tell(running, "remote", "add", "gone", store.url, *store.with_secret)
        tell(running, "backup", "set", "gone", "--every", "off", "--keep", "2", "--only", "saved-*", *store.with_passphrase)
        for text in ("old", "new"):
            client.put_object(Bucket="saved-bucket", Key="a/b", Body=pattern(text, 70_000), ServerSideEncryption="AES256")
            client.put_object(Bucket="saved-tree", Key="a/b", Body=pattern(text, 70_000))
            (volume := Nbd(running.nbd).go("saved-volume")).write(0, pattern(text, 4096))
            volume.disconnect()
            tell(running, "backup", "run")
        fill_replication(running, remotes.Store(far.server.access, folder))
        client.create_bucket(Bucket=REPOSITORY_BUCKET)
        for key, body in sites.contents(store.s3, store.bucket).items():
            client.put_object(Bucket=REPOSITORY_BUCKET, Key=key.removeprefix(f"{store.prefix}/"), Body=body)


def fill_replication(running, store):
    """One version is sent, and one has failed."""
    client, enabled = running.client(), {"Status": "Enabled"}
    client.create_bucket(Bucket="replicated")
    for s3, bucket in ((client, "replicated"), (store.s3, store.bucket)):
        s3.put_bucket_versioning(Bucket=bucket, VersioningConfiguration=enabled)
    tell(running, "remote", "add", "replicas", store.url, *store.with_secret)
    rule = {**enabled, "Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::replicas"}}
    client.put_bucket_replication(Bucket="replicated", ReplicationConfiguration={"Role": "", "Rules": [rule]})
    for key in REPLICATED:
        client.put_object(Bucket="replicated", Key=key, Body=b"text")
    harness.wait_for("the replicas", lambda: replication_statuses(running) == REPLICATED)


def replication_statuses(running):
    return {key: running.client().head_object(Bucket="replicated", Key=key)["ReplicationStatus"] for key in REPLICATED}


def check_backups(running):
    assert replication_statuses(running) == REPLICATED
    gone, *_ = json.loads(tell(running, "backup", "status", "--output", "json"))["remotes"]
    assert gone["plan"]["only"] == ["saved-*"] and gone["last_complete_ms"] and len(gone["jobs"]) == 2
    (secret := running.folder / "secret").write_text(running.access.secret_key)
    (passphrase := running.folder / "passphrase").write_text(remotes.PASSPHRASE)
    key = ("--access-key", running.access.access_key, "--secret-key-file", secret)
    tell(running, "remote", "add", "copy", f"{running.endpoint}/{REPOSITORY_BUCKET}", "--read-only", *key)
    copies = {kind: identities.unique("restored") for kind in ("bucket", "tree", "volume")}
    for kind, copy in copies.items():
        tell(running, "backup", "restore", "copy", f"saved-{kind}", "--as", copy, "--passphrase-file", passphrase)
    tell(running, "remote", "remove", "copy")
    client = running.client()
    assert remotes.versions(client, copies["bucket"]) == remotes.versions(client, "saved-bucket")
    assert sites.contents(client, copies["tree"]) == {"a/b": pattern("new", 70_000)}
    assert Nbd(running.nbd).go(copies["volume"]).read(0, 4096) == pattern("new", 4096)


# Since this level storage classes can lie in a remote.
TIERING = 23
# The remote is a bucket of the store itself. Its URL is stored, so a relay gives the server this address.
TIER_ADDRESS = ("127.0.0.23", 9023)
TIERED = {"through": "ONEZONE_IA", "archived": "DEEP_ARCHIVE", "restored": "DEEP_ARCHIVE"}


def fill_tiering(running, folder):
    """Objects of two classes in a remote; one of them has a local copy for a hundred years."""
    client = running.client()
    client.create_bucket(Bucket="tiered")
    with relayed(running.access, TIER_ADDRESS) as relay:
        store = remotes.Store(relay.access, folder)
        tell(running, "remote", "add", "tier", store.url, *store.with_secret)
        for key, name in TIERED.items():
            tell(running, "class", "set", name, "--remote", "tier")
            client.put_object(Bucket="tiered", Key=key, Body=pattern(key, 70_000), StorageClass=name)
        harness.wait_for("they have moved", lambda: tiered_bytes(running) == len(TIERED) * 70_000)
        client.restore_object(Bucket="tiered", Key="restored", RestoreRequest={"Days": 36_500})
        harness.wait_for("the copy", lambda: "expiry-date" in client.head_object(Bucket="tiered", Key="restored")["Restore"])


def tiered_bytes(running, remote: int = 0) -> int:
    return json.loads(tell(running, "class", "list", "--output", "json"))["tiers"][remote]["stored_bytes"]


def check_tiering(running):
    client = running.client()
    assert tiered_bytes(running) == len(TIERED) * 70_000
    assert client.get_object(Bucket="tiered", Key="restored")["Body"].read() == pattern("restored", 70_000)
    refused("InvalidObjectState", client.get_object, Bucket="tiered", Key="archived")
    with relayed(running.access, TIER_ADDRESS):
        assert client.get_object(Bucket="tiered", Key="through")["Body"].read() == pattern("through", 70_000)


# Since this level a copy of a bucket keeps the restrictions of its source.
COPY_RIGHTS = 24
STAFF = ("staff-flat", "staff-tree")
STAFF_KEYS = ("news", "hr/pay", "deleted")


def fill_copy_rights(running):
    """Each clone has an object that its source deleted before it became public. A user is denied a prefix of the sources."""
    root = identities.Principal(running.access)
    denial = identities.statement("s3:GetObject", [f"arn:aws:s3:::{name}/hr/*" for name in STAFF], "Deny")
    user = root.new_user(identities.statement("s3:GetObject"), denial).access
    root.s3.put_object(Bucket="vault", Key="denied", Body=f"{user.access_key} {user.secret_key}")
    for name in STAFF:
        tell(running, "bucket", "create", name, "--kind", name.removeprefix("staff-"))
        for key in STAFF_KEYS:
            root.s3.put_object(Bucket=name, Key=key, Body=pattern(key, 100))
        tell(running, "bucket", "snapshot", f"{name}@private")
        root.s3.delete_object(Bucket=name, Key="deleted")
        public = identities.statement("s3:GetObject", f"arn:aws:s3:::{name}/*", Principal="*")
        root.s3.put_bucket_policy(Bucket=name, Policy=identities.policy(public))
        tell(running, "bucket", "clone", f"{name}@private", f"{name}-clone")


def check_copy_rights(running):
    keys = running.client().get_object(Bucket="vault", Key="denied")["Body"].read().decode().split()
    user = identities.Principal(harness.Access(running.endpoint, *keys))
    for clone in (f"{name}-clone" for name in STAFF):
        assert sites.contents(running.client(), clone) == {key: pattern(key, 100) for key in STAFF_KEYS}
        assert [user.raw.send("GET", f"/{clone}/{key}").status for key in STAFF_KEYS] == [200, 403, 200]
        assert [user.raw.send("GET", f"/{clone}/{key}", sign=False).status for key in STAFF_KEYS] == [200, 200, 403]


# Since this level a tree knows its mounts and its folder markers, and an object knows its upload.
DURABLE_DELEGATIONS = 27


def fill_outages(running, place):
    """A mount is frozen with a buffered write, and misses a snapshot. NFS changes the file, so the write is saved aside."""
    s3 = running.client()
    tell(running, "bucket", "create", "outage", "--kind", "tree")
    s3.put_object(Bucket="outage", Key="marked/", Body=b"")
    upload = {"Bucket": "outage", "Key": "marked/file"}
    upload["UploadId"] = s3.create_multipart_upload(**upload)["UploadId"]
    upload["MultipartUpload"] = {"Parts": [{"PartNumber": 1, "ETag": s3.upload_part(**upload, PartNumber=1, Body=b"part")["ETag"]}]}
    s3.complete_multipart_upload(**upload)
    s3.put_object(Bucket="vault", Key="upload", Body=json.dumps(upload))
    place.mkdir()
    argv = [harness.program(), "mount", "outage", place, "-o", f"writeback,admin={running.admin},credentials={running.credentials_path}"]
    with subprocess.Popen(argv, stdout=subprocess.PIPE) as mount:
        mount.stdout.readline()
        script = "late = os.open('late', os.O_CREAT | os.O_WRONLY); os.fchmod(late, 0o666); os.fsync(late); os.write(late, b'mine')"
        writer = subprocess.Popen([sys.executable, "-c", f"import os, signal; {script}; os.kill({mount.pid}, signal.SIGSTOP)"], cwd=place)
        harness.wait_for("it is silent", lambda: "silent" in tell(running, "fs", "mounts", "outage"), pause=1)
        tell(running, "fs", "snapshots", "outage", "--take", "lacking")
        other = nfs.Client(running)
        other.write(other.lookup(other.mount("/outage"), "late"), 0, b"theirs")
        mount.send_signal(signal.SIGCONT)
        writer.wait()
        harness.wait_for("it has saved the write", lambda: "lost+found" in tell(running, "fs", "mounts", "outage"))
        mount.terminate()


def check_outages(running):
    s3 = running.client()
    assert sites.contents(s3, "outage") == {"late": b"theirs", "marked/": b"", "marked/file": b"part"}
    s3.complete_multipart_upload(**json.load(s3.get_object(Bucket="vault", Key="upload")["Body"]))
    assert "lacking has missed mount" in tell(running, "bucket", "snapshots", "outage")
    assert "/lost+found/" in tell(running, "fs", "mounts", "outage")
    client = nfs.Client(running)
    assert nfs.status(client.lookup, client.mount("/outage"), "lost+found") == "ACCES"


# Since this level a disk can be slow by design, and repair's share of the disks' time is a setting.
SICK_PARTS = 28
# Since this level chunks are compressed.
COMPRESSION = 30


def fill_sick_parts(running):
    tell(running, "disk", "accept-slow", "2")
    tell(running, "cluster", "set-repair-share", "45")


def check_sick_parts(running):
    assert [one["disk"] for one in running.status()["disks"] if one["slow_by_design"]] == [2]
    assert running.status()["repair_share_percent"] == 45


def fill_compressed(running):
    running.client().create_bucket(Bucket="compressed")
    running.client().put_object(Bucket="compressed", Key="text", Body=pattern("compressed", 3 << 20))
    tell(running, "volume", "create", "compressed-volume", "--size", "4m")
    write(running, "compressed-volume", [(0, "compressed", 2 << 20)])
    tell(running, "reclaim")


def check_compressed(running):
    assert running.client().get_object(Bucket="compressed", Key="text")["Body"].read() == pattern("compressed", 3 << 20)
    client = Nbd(running.nbd).go("compressed-volume")
    assert client.read(0, 2 << 20) == pattern("compressed", 2 << 20)
    client.disconnect()
    harness.wait_for("they are counted", lambda: running.status().get("space", {}).get("saved_bytes", 0) > 4 << 20)


# Since this level accounts have rate limits and a ledger, and volumes know their claims.
TENANT_LIMITS = 32


def fill_limits(running):
    tell(running, "key", "create", "--user", "limited")
    tell(running, "quota", "set", "--account", "limited", "--requests", "77")
    tell(running, "volume", "create", "limited/claimed", "--size", "1m")
    tell(running, "volume", "claim", "limited/claimed", "--namespace", "shop", "--handle", "00000000000000ab/limited/1:5")
    tell(running, "account", "suspend", "limited")
    running.client().head_bucket(Bucket="compressed")
    check_limits(running)


def check_limits(running):
    root = Caller(running, identities.Principal(running.access, "limited"))
    assert (root.usage()["quota_requests"], root.usage()["suspended"]) == (77, True)
    volume = root.bixi("volume", "claim", "limited/claimed")["items"][0]["spec"]
    assert (volume["claimRef"]["namespace"], volume["csi"]["volumeHandle"]) == ("shop", "00000000000000ab/limited/1:5")
    lines = root.bixi("usage", "report", "--from", "2027-01-01", "--by", "resource")["lines"]
    assert [line["bytes_in"] for line in lines if line["resource"] == "compressed"] == [3 << 20]


# Since this level NFS clients have rows, and trees are provisioned for claims.
NFS4 = 33
CLAIMED = "csi-" + "0" * 32


def nfs4_file(running, owner: str) -> nfs4.File:
    session = nfs4.Session(running, owner, uid=1000)
    return session.open(session.mount(CLAIMED), "file")


def fill_nfs4(running):
    Admin(running)("trees/provisioned/create", {"bucket": CLAIMED, "bytes": MIB, "request": "request"})
    nfs4_file(running, "holder").lock().write(b"locked")


def check_nfs4(running):
    """It must run within a lease of the server's start."""
    assert [tree["request"] for tree in Admin(running)("trees/provisioned/list", {})["trees"]] == ["request"]
    assert nfs.status(nfs4_file(running, "rival").lock) == "DENIED"
    assert nfs4_file(running, "holder").lock().read() == b"locked"


# Since this level the opens of NFS clients are stored.
NFS_OPENS = 41


def fill_nfs_opens(running):
    session = nfs4.Session(running, "keeper", uid=1000)
    root = session.mount(CLAIMED)
    deleted = session.open(root, "deleted")
    deleted.write(b"still open")
    session.on(root, "REMOVE", "deleted")
    # An open that denies something is stored at once, and all earlier ones with it.
    session.open(root, "handle", denied=2).write(deleted.handle)


def check_nfs_opens(running):
    """It must run within a lease of the server's start."""
    session = nfs4.Session(running, "reader", uid=1000)
    root = session.mount(CLAIMED)
    assert nfs.status(session.open, root, "handle") == "SHARE_DENIED"
    assert nfs4.File(session, session.open(root, "handle", access=1).read(), nfs4.ANONYMOUS).read() == b"still open"


# Since this level objects are renamed and appended to, buckets are websites, and the operator stores targets and groups.
OBJECT_EDITS = 34
# A bucket, a key and its encryption.
APPENDED = [("edited-flat", "plain", None), ("edited-flat", "encrypted", "AES256"), ("edited-tree", "plain", None)]
PIECES = [pattern("first", 100), pattern("second", 70_000), pattern("third", 7)]
WEBSITE = {
    "IndexDocument": {"Suffix": "index.html"},
    "ErrorDocument": {"Key": "404.html"},
    "RoutingRules": [{"Condition": {"KeyPrefixEquals": "old/"}, "Redirect": {"ReplaceKeyPrefixWith": "new/"}}],
}
# No bucket names this target, so nothing is sent to it.
WEBHOOK = "http://127.0.0.34:9034/events"


def fill_edits(running, folder):
    s3 = running.client()
    for kind in ("flat", "tree"):
        tell(running, "bucket", "create", f"edited-{kind}", "--kind", kind)
    for bucket, key, method in APPENDED:
        offset, encryption = 0, {"ServerSideEncryption": method} if method else {}
        for piece in PIECES:
            offset = s3.put_object(Bucket=bucket, Key="draft", Body=piece, WriteOffsetBytes=offset, **encryption)["Size"]
        s3.rename_object(Bucket=bucket, Key=key, RenameSource="draft", ClientToken=key)
    s3.put_bucket_website(Bucket="edited-flat", WebsiteConfiguration=WEBSITE)
    s3.put_object(Bucket="edited-flat", Key="moved", WebsiteRedirectLocation="/plain")
    (folder / "token").write_text("corpus-token")
    tell(running, "event-target", "add", "stored", WEBHOOK, "--token-file", folder / "token")
    tell(running, "sign-in", "map", "oidc", "analysts", "--role", "readers", "--policy", "AmazonS3ReadOnlyAccess")
    check_edits(running)


def check_edits(running):
    s3 = running.client()
    for bucket, key, method in APPENDED:
        s3.rename_object(Bucket=bucket, Key=key, RenameSource="draft", ClientToken=key)
        refused("IdempotencyParameterMismatch", s3.rename_object, Bucket=bucket, Key=key, RenameSource="other", ClientToken=key)
        found = s3.get_object(Bucket=bucket, Key=key)
        assert (found["Body"].read(), found.get("ServerSideEncryption")) == (b"".join(PIECES), method)
    assert WEBSITE.items() <= s3.get_bucket_website(Bucket="edited-flat").items()
    assert s3.head_object(Bucket="edited-flat", Key="moved")["WebsiteRedirectLocation"] == "/plain"
    targets = json.loads(tell(running, "event-target", "list", "--output", "json"))["targets"]
    assert [(row["name"], row["url"]) for row in targets if row["is_stored"]] == [("stored", WEBHOOK)]
    groups = json.loads(tell(running, "sign-in", "list", "--output", "json"))["groups"]
    assert [(row["provider"], row["group"], row["role"], row["is_operator"]) for row in groups] == [("oidc", "analysts", "readers", False)]


# Since this level the files of trees move to a remote.
COLD_FILES = 35


def fill_cold_files(running, folder):
    """A cold file with local bytes at its end, and a snapshot that has the cold ones alone. Their remote is a second one."""
    s3 = running.client()
    tell(running, "bucket", "create", "cooled", "--kind", "tree")
    hdfs = webhdfs.Hdfs(running, "cooled", identities.Principal(running.access))
    hdfs.write("drafts/file", "drafts/other", body=pattern("cooled", 140_000))
    assert hdfs("RENAME", "drafts/file", to="file") is hdfs("DELETE", "drafts", recursive=True) is True
    assert hdfs("SETTIMES", "file", modificationtime=1_700_000_000_000) is True
    with relayed(running.access, TIER_ADDRESS) as relay:
        store = remotes.Store(relay.access, folder)
        tell(running, "remote", "add", "tier2", store.url, *store.with_secret)
        tell(running, "class", "set", "GLACIER_IR", "--remote", "tier2")
        cold.cool(s3, "cooled", "GLACIER_IR")
        harness.wait_for("it has moved", lambda: tiered_bytes(running, 1) == 140_000)
    cold.cool(s3, "cooled", "GLACIER_IR", days=36_500)
    tell(running, "fs", "snapshots", "cooled", "--take", "cold")
    s3.put_object(Bucket="cooled", Key="file", Body=pattern("warm", 20_000), WriteOffsetBytes=140_000)
    check_cold_files(running)


def check_cold_files(running):
    assert tiered_bytes(running, 1) == 140_000
    with relayed(running.access, TIER_ADDRESS):
        for key, end in {"file": pattern("warm", 20_000), ".snap/cold/file": b""}.items():
            assert running.client().get_object(Bucket="cooled", Key=key)["Body"].read() == pattern("cooled", 140_000) + end


# Since this level large writes to a volume go straight into stripes.
STRIPED_CHANGES = 42
STRIPED = [(number * MIB, f"stripes {number}", MIB) for number in range(8)] + [(7 * MIB + 512, "over stripes", 4096)]


def fill_striped_changes(running):
    """The volume stays attached, so that its next owner must replay both kinds of chunks."""
    tell(running, "volume", "create", "striped", "--size", str(VOLUME), "--redundancy", "ec:2+1")
    running.striped = Nbd(running.nbd).go("striped")
    for offset, seed, size in STRIPED:
        running.striped.write(offset, pattern(seed, size))


def check_striped_changes(running):
    client = Nbd(running.nbd).go("striped")
    assert client.read(0, VOLUME) == image(STRIPED)
    client.disconnect()


# Since this level a command wraps the root keys, hosts are revoked, and the secrets have generations.
SECRETS = 44
WRAPPING = ("--key-command", str(pathlib.Path(__file__).resolve().parent / "wrap-key"))


def fill_secrets(running):
    """The secrets that the other checks use are then sealed by the second sealing key, and the exports are named by the first."""
    stolen = json.loads(tell(running, "key", "create", "--user", "root", "--output", "json"))
    tell(running, "key", "delete", stolen["access_key"], "--revoke-hosts")
    tell(running, "cluster", "rotate-secrets", "--yes")


def check_secrets(running):
    exposed = json.loads(tell(running, "cluster", "exposed-secrets", "--output", "json"))
    assert exposed["generation"] == 1 and exposed["awaiting_seal"] == 0
    assert {"root_credentials", "export", "remote_credentials"} <= {secret["kind"] for secret in exposed["secrets"]}
    assert all(path.read_bytes().startswith(b"bixi-wrapped-key-1 ") for path in running.dirs[0].glob("root-key*"))


# Since this level exports can be for iSCSI, and volumes have reservations.
ISCSI = 45


def with_iscsi_port(running):
    running.extra += ("--iscsi-addr", running.iscsi)


def fill_reservations(running):
    owner = iscsi.root_of(running)
    owner.bixi("volume", "create", "quorum", "--size", "1M")
    disk = iscsi.Disk.exported(owner, "quorum")
    holder = disk.open()
    holder.reserve(7, iscsi.WRITE_EXCLUSIVE)
    holder.write(0, iscsi.block("quorum"))
    holder.logout()
    running.client().put_object(Bucket="vault", Key="iscsi", Body=json.dumps(disk.made))


def check_reservations(running):
    made = json.load(running.client().get_object(Bucket="vault", Key="iscsi")["Body"])
    disk = iscsi.Disk(iscsi.root_of(running), "quorum", made)
    assert list(iscsi.Session(running.iscsi, None).targets()) == [disk.target]
    holder, other = disk.hosts(2, running.iscsi)
    assert other.read(0, iscsi.BLOCK) == iscsi.block("quorum")
    statuses = [host.status(iscsi.write(iscsi.BLOCK, iscsi.BLOCK), iscsi.block("again")) for host in (holder, other)]
    assert statuses == [iscsi.GOOD, iscsi.RESERVED]
    iscsi.close_all()


# Since this level sessions can sum a person's roles, and people have keys of their own.
PERSONAL_RIGHTS = 46
ISSUER = "http://127.0.0.1:1"
PERSONAL_KEY = {"access_key": "corpus-personal", "secret_key": "corpus-personal-secret"}


def with_provider(running):
    """The provider is never asked. The lifetime keeps the key working for as long as the store is kept."""
    config = running.folder / "sign-in.toml"
    config.write_text(f'[sign_in]\nkey_lifetime_s = {10**11}\n[sign_in.oidc]\nissuer = "{ISSUER}"\nclient_id = "bixi"\n')
    running.extra += ("--config", str(config))


def fill_personal_key(running):
    tell(running, "sign-in", "set", "--sum-roles", "on")
    request = PERSONAL_KEY | {"name": "laptop", "claims": {"iss": ISSUER, "sub": "ann", "groups": ["analysts"]}}
    admin = Raw(harness.Access(running.admin, running.access.access_key, running.access.secret_key))
    assert admin.send("POST", "/v1/personal-keys/import", body=json.dumps(request).encode()).status < 300


def check_personal_key(running):
    assert json.loads(tell(running, "sign-in", "list", "--output", "json"))["sum_roles"]
    (key,) = json.loads(tell(running, "key", "list", "--people", "--output", "json"))["keys"]
    assert (key["person"], key["name"], key["roles"]) == ("ann", "laptop", ["readers"])
    s3 = harness.boto3_client(harness.Access(running.endpoint, **PERSONAL_KEY))
    assert s3.get_object(Bucket="corpus", Key="object/2")["Body"].read() == body(2)
    refused("AccessDenied", s3.put_object, Bucket="corpus", Key="object/2")


# Since this level a bucket can hold tables.
TABLES = 47


def with_tables_port(running):
    running.extra += dynamo.port_flags()


def table_items() -> list:
    """The second one is too large to lie inline."""
    values = {"flag": True, "none": None, "list": [1, {"bytes": b"\0"}], "set": {"a", "b"}, "until": 10**11}
    return [dynamo.item(pk="é", sk=number, g="g", text="x" * len_bytes, **values) for number, len_bytes in ((-10, 5), (2, 20_000))]


def fill_tables(running):
    dynamo.create_tables_bucket(running, "corpus-tables")
    db = dynamo.dynamodb(running, "corpus-tables")
    dynamo.create_table(db, "orders", pk="S", sk="N", indexes={"whole": ("g", "sk", "ALL"), "keys": ("g", "sk", "KEYS_ONLY")}, types={"g": "S"})
    db.update_time_to_live(TableName="orders", TimeToLiveSpecification={"AttributeName": "until", "Enabled": True})
    db.transact_write_items(TransactItems=[{"Put": {"TableName": "orders", "Item": one}} for one in table_items()])


def check_tables(running):
    db = dynamo.dynamodb(running, "corpus-tables")
    expected = [one | {"set": {"SS": ["a", "b"]}} for one in table_items()]
    assert [db.get_item(TableName="orders", Key=dynamo.item(pk="é", sk=number))["Item"] for number in (-10, 2)] == expected
    query = {"TableName": "orders", "KeyConditionExpression": "g = :g", "ExpressionAttributeValues": dynamo.item(**{":g": "g"})}
    assert db.query(**query, IndexName="whole")["Items"] == expected
    assert db.query(**query, IndexName="keys")["Items"] == [dynamo.item(pk="é", sk=number, g="g") for number in (-10, 2)]
    assert db.describe_time_to_live(TableName="orders")["TimeToLiveDescription"]["AttributeName"] == "until"
    refused("InvalidBucketState", running.client().list_objects_v2, Bucket="corpus-tables")


# Since this level a bucket that follows another store knows whether its deletes are from that migration.
FOLLOWING = 48
OLD_STORE_ADDRESS = ("127.0.0.48", 9048)
OLD_STORE_KEY = {"BIXI_ROOT_ACCESS_KEY": "old-store", "BIXI_ROOT_SECRET_KEY": "the secret of the old store"}


@contextlib.contextmanager
def old_store():
    """Makes the store anew, at the address and with the key that the bucket `following` has stored."""
    with tempfile.TemporaryDirectory() as name:
        old = harness.Server(pathlib.Path(name), dirs=1, environment=OLD_STORE_KEY)
        old.start()
        try:
            with relayed(harness.Access(old.endpoint, *OLD_STORE_KEY.values()), OLD_STORE_ADDRESS) as relay:
                client = harness.boto3_client(relay.access)
                client.create_bucket(Bucket="following")
                for key in ("not-copied", "deleted"):
                    client.put_object(Bucket="following", Key=key, Body=pattern(key, 700))
                yield relay.access
        finally:
            old.kill()


def fill_following(running):
    running.client().create_bucket(Bucket="following")
    with old_store() as old:
        old_stores.follow(running, old, types.SimpleNamespace(name="following"))
        running.client().delete_object(Bucket="following", Key="deleted")


def check_following(running):
    client = running.client()
    with old_store():
        assert client.get_object(Bucket="following", Key="not-copied")["Body"].read() == pattern("not-copied", 700)
        refused("NoSuchKey", client.get_object, Bucket="following", Key="deleted")


def check_all(server, level: int) -> None:
    """Reads back what a store of this level was made with."""
    if level >= NFS4:
        check_nfs4(server)
    if level >= NFS_OPENS:
        check_nfs_opens(server)
    check(server.client())
    if level >= LATER:
        check_later(server)
    if level >= TRASHED:
        check_trashed(server)
    if level >= TREES:
        check_tree(server)
    if level >= SETTINGS:
        check_settings(server)
    if level >= HIDDEN_SNAPSHOTS:
        check_hidden_snapshots(server)
    if level >= BOUND_PRINCIPALS:
        check_bound_principals(server)
    if level >= ROOT_KEY_ROTATION:
        check_rotated(server)
    if level >= LINUX_FILES:
        check_linux_files(server)
    if level >= TENANTS:
        check_tenant(server)
    if level >= EXPORTS:
        check_exports(server)
    if level >= BUCKET_SNAPSHOTS:
        check_bucket_snapshots(server)
    if level >= SITES:
        check_sites(server)
    if level >= BACKUPS:
        check_backups(server)
    if level >= TIERING:
        check_tiering(server)
    if level >= COPY_RIGHTS:
        check_copy_rights(server)
    if level >= DURABLE_DELEGATIONS:
        check_outages(server)
    if level >= SICK_PARTS:
        check_sick_parts(server)
    if level >= COMPRESSION:
        check_compressed(server)
    if level >= TENANT_LIMITS:
        check_limits(server)
    if level >= OBJECT_EDITS:
        check_edits(server)
    if level >= COLD_FILES:
        check_cold_files(server)
    if level >= KEY_INDEXES:
        check_key_use(server)
    if level >= STRIPED_CHANGES:
        check_striped_changes(server)
    if level >= SECRETS:
        check_secrets(server)
    if level >= ISCSI:
        check_reservations(server)
    if level >= PERSONAL_RIGHTS:
        check_personal_key(server)
    if level >= TABLES:
        check_tables(server)
    if level >= FOLLOWING:
        check_following(server)


if __name__ == "__main__":
    with tempfile.TemporaryDirectory() as name:
        root = pathlib.Path(name)
        running = server(root)
        if harness.feature_level(harness.program()) >= COLD_FILES:
            running.extra += webhdfs.port_flags()
        if harness.feature_level(harness.program()) >= SECRETS:
            running.extra += WRAPPING
        with_iscsi_port(running)
        with_provider(running)
        with_tables_port(running)
        running.start()
        fill(running.client())
        check(running.client())
        fill_later(running)
        fill_trashed(running)
        fill_tree(running)
        fill_settings(running)
        if running.status()["upgrade"]["level"] >= HIDDEN_SNAPSHOTS:
            fill_hidden_snapshots(running)
            fill_bound_principals(running)
        if running.status()["upgrade"]["level"] >= ROOT_KEY_ROTATION:
            fill_rotated(running)
        if running.status()["upgrade"]["level"] >= LINUX_FILES:
            fill_linux_files(running, root / "mount")
        if running.status()["upgrade"]["level"] >= TENANTS:
            fill_tenant(running)
        if running.status()["upgrade"]["level"] >= EXPORTS:
            fill_exports(running)
        if running.status()["upgrade"]["level"] >= BUCKET_SNAPSHOTS:
            fill_bucket_snapshots(running)
        if running.status()["upgrade"]["level"] >= KEY_INDEXES:
            fill_key_use(running)
        if running.status()["upgrade"]["level"] >= SITES:
            fill_sites(running, root)
        if running.status()["upgrade"]["level"] >= BACKUPS:
            fill_backups(running, root)
        if running.status()["upgrade"]["level"] >= TIERING:
            fill_tiering(running, root)
        if running.status()["upgrade"]["level"] >= COPY_RIGHTS:
            fill_copy_rights(running)
        if running.status()["upgrade"]["level"] >= DURABLE_DELEGATIONS:
            fill_outages(running, root / "frozen")
        if running.status()["upgrade"]["level"] >= SICK_PARTS:
            fill_sick_parts(running)
        if running.status()["upgrade"]["level"] >= COMPRESSION:
            fill_compressed(running)
        if running.status()["upgrade"]["level"] >= TENANT_LIMITS:
            fill_limits(running)
        if running.status()["upgrade"]["level"] >= OBJECT_EDITS:
            fill_edits(running, root)
        if running.status()["upgrade"]["level"] >= COLD_FILES:
            fill_cold_files(running, root)
        if running.status()["upgrade"]["level"] >= NFS4:
            fill_nfs4(running)
        if running.status()["upgrade"]["level"] >= NFS_OPENS:
            fill_nfs_opens(running)
        if running.status()["upgrade"]["level"] >= SECRETS:
            fill_secrets(running)
        if running.status()["upgrade"]["level"] >= ISCSI:
            fill_reservations(running)
        if running.status()["upgrade"]["level"] >= PERSONAL_RIGHTS:
            fill_personal_key(running)
        if running.status()["upgrade"]["level"] >= TABLES:
            fill_tables(running)
        if running.status()["upgrade"]["level"] >= FOLLOWING:
            fill_following(running)
        if running.status()["upgrade"]["level"] >= STRIPED_CHANGES:
            fill_striped_changes(running)
        # Killed, not stopped: the store must be opened by recovery.
        running.kill()
        subprocess.run(["tar", "-C", root, "-czSf", pathlib.Path(sys.argv[1]).absolute(), "d1", "d2", "d3"], check=True)
