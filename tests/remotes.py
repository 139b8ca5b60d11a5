"""Servers that back up to a bucket of another S3 store."""

import contextlib
import dataclasses
import hashlib
import json
import os
import pathlib
import stat
import subprocess

import harness
from identities import unique
from sites import Site, contents

PASSPHRASE = "correct horse battery"
REMOTE = "offsite"


@dataclasses.dataclass
class Store:
    """A new bucket of an S3 server, with the repository below a prefix."""

    access: harness.Access
    folder: pathlib.Path
    prefix: str = "backups/one"
    # More parameters of CreateBucket.
    create: dict = dataclasses.field(default_factory=dict)

    def __post_init__(self):
        self.s3, self.bucket = harness.boto3_client(self.access, attempts=4), unique("store")
        self.s3.create_bucket(Bucket=self.bucket, **self.create)
        self.url = f"{self.access.endpoint}/{self.bucket}/{self.prefix}"
        self.with_secret = ("--access-key", self.access.access_key, "--secret-key-file", self.file(self.access.secret_key))
        self.with_passphrase = ("--passphrase-file", self.file(PASSPHRASE))

    def file(self, text: str) -> pathlib.Path:
        (path := self.folder / unique("secret")).write_text(text + "\n")
        return path

    def sizes(self, directory: str = "") -> dict:
        """Of the repository's files, by key."""
        pages = self.s3.get_paginator("list_objects_v2").paginate(Bucket=self.bucket, Prefix=f"{self.prefix}/{directory}")
        return {row["Key"]: row["Size"] for page in pages for row in page.get("Contents", [])}

    def data_bytes(self) -> int:
        return sum(self.sizes("data/").values())

    def all_bytes(self) -> bytes:
        return b"".join(contents(self.s3, self.bucket).values())

    def flip_a_byte(self, key: str) -> None:
        body = bytearray(self.s3.get_object(Bucket=self.bucket, Key=key)["Body"].read())
        body[len(body) // 2] ^= 1
        self.s3.put_object(Bucket=self.bucket, Key=key, Body=bytes(body))

    def start_restic(self, *argv) -> subprocess.Popen:
        environment = {
            "PATH": os.environ["PATH"],
            "AWS_ACCESS_KEY_ID": self.access.access_key,
            "AWS_SECRET_ACCESS_KEY": self.access.secret_key,
            "AWS_DEFAULT_REGION": harness.REGION,
            "RESTIC_PASSWORD": PASSPHRASE,
        }
        argv = ["restic", "--no-cache", "--repo", f"s3:{self.url}", *map(str, argv)]
        return subprocess.Popen(argv, env=environment, stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=subprocess.PIPE)

    def restic(self, *argv) -> bytes:
        with self.start_restic(*argv) as process:
            try:
                output, errors = process.communicate(timeout=300)
            finally:
                process.kill()
        assert process.returncode == 0, (argv, output[-3000:], errors)
        return output


class Source(Site):
    """A server with one remote, as its root sees it."""

    def add(self, store: Store, *flags: str) -> None:
        self.store = store
        self.bixi("remote", "add", REMOTE, store.url, *store.with_secret, *flags)

    def plan(self, store: Store, *flags: str) -> None:
        """Backups are on request, unless `flags` says otherwise."""
        self.add(store)
        self.bixi("backup", "set", REMOTE, *store.with_passphrase, *(() if "--every" in flags else ("--every", "off")), *flags)

    def back_up(self) -> dict:
        return self.bixi("backup", "run")

    def restore(self, *argv) -> dict:
        return self.bixi("backup", "restore", REMOTE, *argv, *self.store.with_passphrase)

    def restored(self, name: str, *flags: str) -> str:
        """Returns the name of the copy."""
        self.restore(name, "--as", copy := unique("restored"), *flags)
        return copy

    def backups(self, *names: str) -> list:
        return self.bixi("backup", "list", REMOTE, *names, *self.store.with_passphrase)["backups"]

    def state(self) -> dict:
        return self.bixi("backup", "status", REMOTE)["remotes"][0]

    def job(self, number: int) -> dict:
        return next(job for job in self.state()["jobs"] if job["number"] == number)

    def ended(self, number: int) -> dict:
        return harness.wait_for("the job has ended", lambda: (job := self.job(number))["ended_ms"] and job, pause=0.2)

    def with_problems(self, *argv) -> str:
        """A job that must end with problems; returns its notes."""
        done = self.command(*argv, "--output", "json")
        assert done.returncode == 7, (argv, done.stdout, done.stderr)
        return "\n".join(f"{note['dataset']}: {note['text']}" for note in json.loads(done.stdout)["notes"])

    def close(self) -> None:
        self.server.kill()
        assert "panicked" not in self.server.log.read_text(errors="replace"), self.server.log_tail()


def start_source(folder: pathlib.Path, *flags: str, **more) -> Source:
    nbd = f"127.0.0.1:{harness.free_port()}"
    server = harness.Server(folder, **{"dirs": 1, **more}, extra=("--nbd-addr", nbd, *flags))
    server.start()
    return Source(server, folder.name, nbd)


def versions(s3, bucket: str) -> list:
    """All that S3 tells of a bucket's versions and delete markers, with their bytes."""
    found = []
    for page in s3.get_paginator("list_object_versions").paginate(Bucket=bucket):
        found += page.get("DeleteMarkers", [])
        for row in page.get("Versions", []):
            named = {"Bucket": bucket, "Key": row["Key"], "VersionId": row["VersionId"]}
            answer = s3.get_object(**named)
            del answer["ResponseMetadata"]
            digest = hashlib.sha256(answer["Body"].read()).hexdigest()
            found.append(row | answer | {"Body": digest, "Tags": s3.get_object_tagging(**named)["TagSet"]})
    return found


def files(root: pathlib.Path) -> dict:
    """All that a file system tells of the files below a directory, with their bytes."""
    found = {}
    for directory, directories, names in os.walk(root):
        for path in (pathlib.Path(directory, name) for name in directories + names):
            status = path.lstat()
            facts = [status.st_mode, status.st_uid, status.st_gid, status.st_mtime_ns]
            if stat.S_ISREG(status.st_mode):
                facts += [status.st_nlink, hashlib.sha256(path.read_bytes()).hexdigest()]
                facts += [(name, os.getxattr(path, name)) for name in sorted(os.listxattr(path))]
            found[str(path.relative_to(root))] = facts + ([os.readlink(path)] if path.is_symlink() else [])
    return found


def fill_directory(root: pathlib.Path) -> None:
    """A file of each kind."""
    (root / "deep/er/still").mkdir(parents=True)
    (root / "empty-directory").mkdir(0o700)
    for name, size in {"empty": 0, "tiny": 7, "deep/er/still/medium": 300_000, "large": 9 << 20, "50%% 照片": 10}.items():
        (root / name).write_bytes(harness.noise(name, size))
    (root / os.fsdecode(b"not-utf8-\xff")).write_bytes(b"text")
    with open(root / "sparse", "wb") as sparse:
        sparse.seek(5 << 20)
        sparse.write(b"middle")
        sparse.truncate(12 << 20)
    os.link(root / "tiny", root / "deep/second-name")
    os.symlink("deep/er", root / "link")
    os.mkfifo(root / "pipe")
    os.setxattr(root / "large", "user.colour", b"\x00red")
    os.chown(root / "large", 1234, 5678)
    os.chmod(root / "large", 0o2640)
    os.utime(root / "tiny", ns=(1_000_000_123, 1_700_000_000_123_456_789))


@contextlib.contextmanager
def running_source(folder: pathlib.Path, *flags: str, **more):
    source = start_source(folder, *flags, **more)
    try:
        yield source
    finally:
        source.close()
