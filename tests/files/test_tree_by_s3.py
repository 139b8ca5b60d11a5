"""The same tree by S3 and by a mount."""

import os
import random

import pytest
from botocore.exceptions import ClientError

from harness import noise


@pytest.fixture
def s3(server):
    return server.client()


def status_of(call, **arguments) -> int:
    with pytest.raises(ClientError) as refused:
        call(**arguments)
    return refused.value.response["ResponseMetadata"]["HTTPStatusCode"]


def listing(s3, bucket, **query):
    pages = list(s3.get_paginator("list_objects_v2").paginate(Bucket=bucket, **query))
    keys = [row["Key"] for page in pages for row in page.get("Contents", [])]
    return keys, [row["Prefix"] for page in pages for row in page.get("CommonPrefixes", [])]


def test_objects_are_files_and_files_are_objects(tree, s3):
    file, at = tree.mount().path / "a" / "b" / "c", {"Bucket": tree.name, "Key": "a/b/c"}
    data = [noise("first", 5 << 20), b"tail"]
    upload = s3.create_multipart_upload(**at, Metadata={"colour": "red"})["UploadId"]
    tags = [s3.upload_part(**at, UploadId=upload, PartNumber=n, Body=data[n - 1])["ETag"] for n in (1, 2)]
    parts = [{"PartNumber": n, "ETag": tag} for n, tag in enumerate(tags, 1)]
    etag = s3.complete_multipart_upload(**at, UploadId=upload, MultipartUpload={"Parts": parts})["ETag"]
    assert file.read_bytes() == b"".join(data) and os.getxattr(file, "user.colour") == b"red"
    expected = bytearray(b"".join(data).ljust(9 << 20, b"\0"))
    with open(file, "r+b") as opened:
        opened.truncate(len(expected))
        # More pieces than one answer of the leader holds, and holes.
        for offset in range(1000, 7 << 20, 9000):
            os.pwrite(opened.fileno(), b"patch", offset)
            expected[offset : offset + 5] = b"patch"
    os.setxattr(file, "user.size", b"large")
    os.setxattr(file, "user.no header", b"a\r\nb: c")
    answer = s3.get_object(**at)
    assert answer["Body"].read() == expected and answer["Metadata"] == {"colour": "red", "size": "large"}
    assert status_of(s3.put_object, **at, IfMatch=etag) == status_of(s3.put_object, **at, IfNoneMatch="*") == 412
    with open(file, "rb") as old:
        s3.put_object(**at, IfMatch=answer["ETag"], Body=b"new")
        assert old.read() == expected and file.read_bytes() == b"new"


def test_tree_lists_like_a_flat_bucket(tree, s3):
    keys = ["a-b", "a/", "a/b", "a/c/", "a/c-d/e", "a/c/d", "a0", "empty/", "z/\N{SNOWMAN}"]
    s3.create_bucket(Bucket="flat")
    for bucket in "flat", tree.name:
        for key in keys:
            s3.put_object(Bucket=bucket, Key=key)
    for prefix in "", "a", "a/c", "empty/", "/":
        for delimiter in "", "/", "-":
            for after in "", "a/c/d":
                query = {"Prefix": prefix, "Delimiter": delimiter, "StartAfter": after, "MaxKeys": 2}
                assert listing(s3, tree.name, **query) == listing(s3, "flat", **query), query
    assert status_of(s3.delete_bucket, Bucket=tree.name) == 409
    for key in keys:
        s3.delete_object(Bucket=tree.name, Key=key)
    s3.delete_bucket(Bucket=tree.name)


@pytest.mark.long
@pytest.mark.parametrize("seed", range(4))
def test_random_requests_with_folder_markers_give_what_a_flat_bucket_gives(tree, s3, seed):
    draw, flat = random.Random(seed), f"flat-{seed}"
    folders = ["a/", "a/b/", "a/b/c/", "a-/", "a/b-/"]
    keys = folders + [folder + name for folder in ("", *folders) for name in ("f", "g-h")]
    s3.create_bucket(Bucket=flat)

    def answer(call, bucket: str, **arguments):
        try:
            found = call(Bucket=bucket, **arguments)
        except ClientError as error:
            return error.response["ResponseMetadata"]["HTTPStatusCode"]
        return [found.get(field) for field in ("ETag", "Metadata", "ContentLength")]

    for number in range(250):
        key = draw.choice(draw.choice([folders, keys]))
        puts = [(s3.put_object, {"Metadata": {"n": str(number)}}), (s3.put_object, {"IfNoneMatch": "*"})]
        call, more = draw.choice([*puts, (s3.delete_object, {}), (s3.delete_object, {}), (s3.head_object, {})])
        assert answer(call, tree.name, Key=key, **more) == answer(call, flat, Key=key, **more), (call, key)
        query = {
            "Prefix": draw.choice(keys)[: draw.randrange(6)],
            "Delimiter": draw.choice(["", "/", "-", "b/"]),
            "StartAfter": draw.choice(["", draw.choice(keys)]),
            "MaxKeys": draw.choice([1, 3, 1000]),
        }
        assert listing(s3, tree.name, **query) == listing(s3, flat, **query), query
    listed, _ = listing(s3, tree.name)
    for key in draw.sample(listed, len(listed)):
        s3.delete_object(Bucket=tree.name, Key=key)
    s3.delete_bucket(Bucket=tree.name)


@pytest.mark.long
def test_a_recursive_delete_lets_a_tree_be_deleted_that_a_mount_has_filled(tree, s3):
    top = tree.mount().path
    for directory in "a/b/c", "a/empty", "only/empty":
        (top / directory).mkdir(parents=True)
    for name in "a/b/c/file", "a/file":
        (top / name).touch()
    for key in listing(s3, tree.name)[0]:
        assert status_of(s3.delete_bucket, Bucket=tree.name) == 409
        s3.delete_object(Bucket=tree.name, Key=key)
    assert (top / "a/b/c").is_dir(), "programs on a mount keep the directories that they have made"
    s3.delete_bucket(Bucket=tree.name)


def test_keys_that_are_no_paths_are_refused_and_leave_nothing(tree, s3):
    s3.put_object(Bucket=tree.name, Key="dir/file")
    for key in "dir", "dir/file/below", "x//y", "x/../y", "x/./y", "x/" + "n" * 256, ".snap/a/b":
        assert status_of(s3.put_object, Bucket=tree.name, Key=key) == 409, key
    assert listing(s3, tree.name) == (["dir/file"], [])
