"""What worked on MinIO works here, or `bixi migrate --check` has said why not: the same odd requests go to both."""

import pathlib
import re

import pytest

import old_stores
from differential import Store
from harness import Access
from identities import Principal, policy, serve, statement
from odd_requests import GENERATORS, USERS

pytestmark = pytest.mark.long
MANUAL = pathlib.Path(__file__).parents[2] / "docs/start/minio.md"
BUCKETS = "arn:aws:s3:::odd-*"
# These rows say that a request is refused, so they explain no other difference.
REFUSALS = {
    "archives",
    "bucket-rules",
    "documents",
    "extensions",
    "guarantees",
    "limits",
    "policies",
    "subresources",
    "unsigned-input",
}
# No S3 request shows these rows.
BEYOND_S3 = {"assume-role", "other-apis", "server-setup"}


@pytest.fixture(scope="module")
def minio(tmp_path_factory):
    folder = tmp_path_factory.mktemp("minio")
    with old_stores.minio(folder) as root:
        for user, actions in USERS.items():
            (folder / user).write_text(policy(statement(actions, BUCKETS)))
            old_stores.mc(root, folder, f"admin user add old {user} their-secret")
            old_stores.mc(root, folder, f"admin policy create old {user} {user}")
            old_stores.mc(root, folder, f"admin policy attach old {user} --user {user}")
        yield Store(root=root, **{user: Access(root.host, user, "their-secret") for user in USERS})


@pytest.fixture(scope="module")
def cases(minio) -> list:
    return [(topic, requests, minio.outcome(requests)) for generate in GENERATORS for topic, *requests in generate()]


@pytest.fixture(params=["aws", "minio"])
def dialect(request) -> str:
    return request.param


@pytest.fixture
def new(tmp_path, dialect):
    yield from serve(tmp_path, "", *(["--s3-compatibility", "minio"] if dialect == "minio" else []))


@pytest.fixture
def named(new, minio) -> dict:
    """The rows of the table that the check names for this server."""
    report = old_stores.migrate(new, minio.users["root"], more=["--check", "--bucket", minio.unchanged_bucket])
    return {row["id"]: row for row in report["differences"] if "id" in row}


def test_every_difference_from_minio_is_removed_by_the_setting_or_named_by_the_check(new, named, cases):
    users = {user: Principal(new.access).new_user(statement(actions, BUCKETS)).access for user, actions in USERS.items()}
    bixi = Store(root=new.access, **users)
    shown, unexplained = [], []
    for topic, requests, expected in cases:
        found = bixi.outcome(requests)
        if found != expected:
            shown.append(topic)
            is_refused = any(not isinstance(answer, list) for answer in found)
            if topic not in named or topic in REFUSALS and not is_refused:
                unexplained.append(f"{topic or 'no topic'}: {'; '.join(map(str, requests))}\n  MinIO {expected}\n  Bixi {found}")
    print(f"{len(shown)} of {len(cases)} cases differ")
    assert not unexplained, "\n".join(unexplained)
    assert set(shown) == named.keys() - BEYOND_S3
    assert {status for status in bixi.statuses if status >= 500} == {501}


def test_the_manual_lists_what_the_check_names(named, dialect):
    sections = MANUAL.read_text().replace("`", "").split("\n## ")[1:3]
    removed, staying = (dict(re.findall(r"^\| (\S+) \| (.*) \|$", text, re.MULTILINE)[1:]) for text in sections)
    assert {name: row["what"] for name, row in named.items() if not row["setting"]} == staying
    assert named.keys() - staying.keys() == (removed.keys() if dialect == "aws" else set())
    assert all(row["what"].startswith(removed[name]) for name, row in named.items() if row["setting"])
