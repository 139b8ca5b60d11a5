"""Files as people and their editors save them read like clean ones; what cannot be read is refused with its line."""

import codecs
import json
import os
import subprocess

import botocore.exceptions
import pytest

from buckets import Bucket
from harness import Access, Server, boto3_client, command, program
from signs import running

SECRET = "it's a \"$ecret\"; #1"
ENCODINGS = {
    "bom": lambda text: text.encode("utf-8-sig"),
    "crlf": lambda text: text.replace("\n", "\r\n").encode(),
    "utf-16-le": lambda text: codecs.BOM_UTF16_LE + text.replace("\n", "\r\n").encode("utf-16-le"),
    "utf-16-be": lambda text: codecs.BOM_UTF16_BE + text.encode("utf-16-be"),
}
POLICY = """{
  "Version": "2012-10-17",
  "Statement": [
    {"Effect": "Allow", "Action": ["s3:GetObject"], "Resource": ["arn:aws:s3:::box/*", "arn:aws:s3:::*/für//#"]}
  ]
}
"""


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    with running(Server(tmp_path_factory.mktemp("files"), 1, environment={"BIXI_ROOT_ACCESS_KEY": "admin", "BIXI_ROOT_SECRET_KEY": SECRET})) as server:
        yield server


def create_policy(server, folder, content: bytes, *more) -> subprocess.CompletedProcess:
    (folder / "p.json").write_bytes(content)
    return server.command("policy", "create", folder.name, folder / "p.json", *more, text=True)


@pytest.mark.parametrize("encoding", ENCODINGS)
def test_a_policy_may_have_comments_and_trailing_commas_in_any_encoding(server, tmp_path, encoding):
    text = "// ours\n" + POLICY.replace('"]}', '",], /* "all", */ }, # last').replace("  ]", "\u00a0],")
    done = create_policy(server, tmp_path, ENCODINGS[encoding](text))
    assert (done.returncode, done.stderr) == (0, "")
    assert json.loads(server.command("policy", "show", tmp_path.name).stdout) == json.loads(POLICY)


@pytest.mark.parametrize(
    ("content", "said"),
    [
        (POLICY.replace('17",', '17"').encode(), "line 3, column 3: expected `,`"),
        (POLICY.replace('"Allow"', "“Allow”").encode(), "line 4, column 16: a quotation mark"),
        (POLICY.encode("cp1252"), "line 4 is not UTF-8"),
        (POLICY.replace("Allow", "allow").encode(), "statement 1: Invalid effect"),
    ],
    ids=["comma", "quotes", "code-page", "effect"],
)
def test_a_broken_policy_is_refused_with_its_place(server, tmp_path, content, said):
    done = create_policy(server, tmp_path, content)
    assert done.returncode == 2 and said in done.stderr, done.stderr


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ("\ufeff" + POLICY, "line 1, column 1: a byte order mark"),
        (POLICY.replace('17",', '17", // new'), "line 2, column 28: a comment"),
        (POLICY.replace('"]}', '"]},'), "line 5, column 3: trailing comma"),
    ],
    ids=["bom", "comment", "comma"],
)
def test_s3_refuses_what_aws_refuses_and_says_where(server, text, said):
    bucket = Bucket(boto3_client(Access(server.s3, "admin", SECRET)))
    with pytest.raises(botocore.exceptions.ClientError, match=f"MalformedPolicy.*{said}"):
        bucket.put_bucket_policy(Policy=text)


@pytest.mark.parametrize(
    ("right", "wrong", "said"),
    [
        ("s3:GetObject", "s3:GetObjects", "did you mean s3:GetObject?"),
        ("s3:GetObject", "s3:Gte*", "s3:Gte* matches no action"),
        ("s3:GetObject", "iam:CreatUser", "did you mean iam:CreateUser?"),
        ("s3:GetObject", "s3:ListBucket", "s3:ListBucket is about buckets"),
        ("s3:::box/*", "s3::box/*", "arn:aws:s3::box/* matches nothing"),
        ("s3:::box/*", "s3:us-east-1::box/*", "matches nothing"),
        ("aws:s3:::box/*", "minio:s3:::box/*", "matches nothing"),
        ("box/*", "Box/*", "matches nothing"),
        ('/*", "arn:aws:s3:::*/für//#', "", "s3:GetObject is about objects"),
    ],
)
def test_what_can_never_match_gets_a_warning(server, tmp_path, right, wrong, said):
    done = create_policy(server, tmp_path, POLICY.replace(right, wrong).encode(), "--dry-run")
    assert done.returncode == 8 and "p.json:4: " in done.stderr and said in done.stderr, done.stderr


def test_a_sound_policy_gets_no_warning(server, tmp_path):
    resources = ["*", "arn:aws:s3:*", "arn:aws:s3:::${aws:username}", "arn:aws:iam::*:user/${aws:username}", "arn:aws:iam::123456789012:role/a"]
    statement = {"Effect": "Allow", "Action": ["*", "s3:get*", "iam:ListUsers", "sts:AssumeRole"], "Resource": resources}
    done = create_policy(server, tmp_path, json.dumps({"Version": "2012-10-17", "Statement": statement}).encode())
    assert (done.returncode, done.stderr) == (0, "")


QUOTED = r'''"it's a \"\$ecret\"; #1"'''


@pytest.mark.parametrize(
    "text",
    [
        f'access_key="admin"\nsecret_key={QUOTED}\n',
        f"export access_key=admin  # root's\n\texport secret_key={QUOTED} # a; b\n",
        f"access_key=admin\naccess_key='ad'min; secret_key={QUOTED};\nexport access_key secret_key",
        "#!/bin/sh\nset -a\nexport access_key=admin secret_key=it\\'s' a \"$ecret\"; #1'\n",
    ],
    ids=["quotes", "export", "twice", "script"],
)
def test_credentials_read_as_the_shell_reads_them(server, tmp_path, text):
    file = tmp_path / "credentials"
    file.write_text(text)
    assert subprocess.check_output(["sh", "-c", f'. {file}; printf %s "$access_key $secret_key"'], text=True) == f"admin {SECRET}"
    for content in [text.encode(), f"# für uns\n{text}".encode("cp1252"), *(encode(text) for encode in ENCODINGS.values())]:
        file.write_bytes(content)
        done = command(["bucket", "list"], server.admin, file)
        assert done.returncode == 0 and not done.stderr, (content, done.stderr)


def test_a_bare_value_stands_as_it_is_and_the_first_assignment_counts(tmp_path):
    secret = r"ab\cd12345678"
    with running(Server(tmp_path, 1, environment={"BIXI_ROOT_ACCESS_KEY": "admin", "BIXI_ROOT_SECRET_KEY": secret})) as server:
        (tmp_path / "keys").write_text(f"access_key=admin\nsecret_key={secret}\n\naccess_key=other\nsecret_key=hidden\n")
        done = command(["object", "ls"], server.admin, tmp_path / "keys", text=True)
    assert done.returncode == 0 and "hidden" not in done.stderr and "cd123" not in done.stderr, done.stderr
    assert [done.stderr.count(lines) for lines in ("line 1 and line 4", "line 2 and line 5")] == [1, 1]


@pytest.mark.parametrize("value", ['"hidden', '"$HIDDEN"', "$(cat hidden)"])
def test_credentials_that_need_a_shell_or_a_quote_are_refused_without_showing_them(server, tmp_path, value):
    (tmp_path / "credentials").write_text(f"access_key=admin\nsecret_key={value}\n")
    done = command(["bucket", "list"], server.admin, tmp_path / "credentials", text=True)
    assert done.returncode == 2 and "line 2" in done.stderr and "hidden" not in done.stderr.lower(), done.stderr


@pytest.mark.parametrize("encoding", ["bom", "utf-16-le"])
def test_every_file_of_a_server_may_come_from_windows(tmp_path, encoding):
    argv = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -keyout key -out cert -subj /CN=a"
    extensions = ["-addext", "subjectAltName=IP:127.0.0.1", "-addext", "basicConstraints=CA:FALSE"]
    subprocess.run([*argv.split(), *extensions], cwd=tmp_path, check=True, capture_output=True)
    texts = {name: (tmp_path / name).read_text() for name in ("key", "cert")}
    texts |= {"root": "ab" * 32 + "\n", "id": "admin\n", "secret": SECRET + "\n", "toml": '[server]\nbuckets = ["made"]\n'}
    for name, text in texts.items():
        (tmp_path / name).write_bytes(ENCODINGS[encoding](text))
    flags = ["--tls-cert=~/cert", "--tls-key=~/key", "--root-key=~/root", "--config=~/toml"]
    environment = {"HOME": str(tmp_path), "BIXI_ROOT_ACCESS_KEY_FILE": "~/id", "BIXI_ROOT_SECRET_KEY_FILE": "~/secret"}
    with running(Server(tmp_path, 1, flags, environment=environment)) as server:
        client = {"BIXI_CREDENTIALS": "~/disk0/credentials", "BIXI_ADMIN_ADDR": server.admin}
        listing = subprocess.check_output([program(), "object", "ls", "--ca-file=~/cert"], env=os.environ | environment | client)
    assert b"made" in listing


def test_a_huge_file_is_refused(server, tmp_path):
    done = create_policy(server, tmp_path, bytes(17 << 20))
    assert done.returncode == 2 and "larger than" in done.stderr
