"""Versions, delete markers and copies."""

import concurrent.futures
import datetime
import random

import pytest

from buckets import Bucket, refused
from harness import noise


@pytest.fixture
def versioned(s3):
    return Bucket(s3, "Enabled")


def test_versioning_is_enabled_and_suspended_but_never_off_again(s3):
    bucket = Bucket(s3)
    assert "Status" not in bucket.get_bucket_versioning()
    for status in ("Suspended", "Enabled"):
        bucket.set_versioning(status)
        assert bucket.get_bucket_versioning()["Status"] == status
    refused("MalformedXML", bucket.set_versioning, "Disabled")
    refused("IllegalVersioningConfigurationException", bucket.put_bucket_versioning, VersioningConfiguration={})
    refused("NotImplemented", bucket.put_bucket_versioning, VersioningConfiguration={"Status": "Enabled", "MFADelete": "Enabled"})


def test_a_delete_marker_hides_a_key_until_it_is_removed(versioned):
    first = versioned.put("k", b"first")
    marker = versioned.delete_object(Key="k")["VersionId"]
    headers = refused("NoSuchKey", versioned.read, "k")
    assert (headers["x-amz-delete-marker"], headers["x-amz-version-id"]) == ("true", marker)
    assert "last-modified" in refused("MethodNotAllowed", versioned.read, "k", VersionId=marker)
    refused("InvalidRequest", versioned.copy_object, Key="c", CopySource=f"{versioned.name}/k?versionId={marker}")
    assert versioned.names() == [] and versioned.read("k", VersionId=first) == b"first"
    refused("BucketNotEmpty", versioned.delete_bucket)
    assert versioned.delete_object(Key="k", VersionId=marker)["DeleteMarker"]
    assert versioned.head_object(Key="k")["VersionId"] == first
    refused("NoSuchVersion", versioned.read, "k", VersionId=marker)
    refused("InvalidArgument", versioned.read, "k", VersionId="7")


def test_random_operations_leave_the_versions_that_s3_would_have(s3):
    bucket, draw, status = Bucket(s3), random.Random(1), ""
    model = {key: [] for key in ("a", "a\x01", "a/b", "a/c", "b")}  # (id, body or None), newest first
    for step in range(150):
        key, what = draw.choice(list(model)), draw.random()
        if what < 0.1 and step > 10:
            bucket.set_versioning(status := draw.choice(["Enabled", "Suspended"]))
        elif what < 0.35 and model[key]:
            bucket.delete_object(Key=key, VersionId=model[key].pop(draw.randrange(len(model[key])))[0])
        else:
            body = None if what < 0.55 and status else str(step).encode()
            version = bucket.put(key, body) if body else bucket.delete_object(Key=key)["VersionId"]
            assert (version == "null") == (status != "Enabled")
            model[key] = [(version, body), *(old for old in model[key] if old[0] != version)]
        assert bucket.names() == [key for key, found in model.items() if found and found[0][1]]
    rows = {key: [(key, version) for version, _ in found] for key, found in model.items()}
    assert bucket.versions() == [row for found in rows.values() for row in found]
    assert bucket.versions(Delimiter="/") == [*rows["a"], *rows["a\x01"], "a/", *rows["b"]]
    assert bucket.versions(Prefix="a/", KeyMarker="a/b") == rows["a/c"]
    page = bucket.list_object_versions()
    latest = {(row["Key"], row["VersionId"]) for row in page["Versions"] + page["DeleteMarkers"] if row["IsLatest"]}
    assert latest == {found[0] for found in rows.values() if found}
    for key, found in model.items():
        assert all(bucket.read(key, VersionId=version) == body for version, body in found if body)


def test_a_page_goes_on_after_its_null_version_was_replaced(versioned):
    oldest = versioned.put("k")
    versioned.set_versioning("Suspended")
    versioned.put("k")
    marker = versioned.list_object_versions(MaxKeys=1)["NextVersionIdMarker"]
    versioned.put("k")
    for given in (marker, "null"):
        assert versioned.versions(KeyMarker="k", VersionIdMarker=given) == [("k", oldest)]
    refused("InvalidArgument", versioned.list_object_versions, KeyMarker="k", VersionIdMarker="x")


def test_racing_writers_each_get_a_version(versioned):
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        ids = list(pool.map(lambda number: versioned.put("k", b"%d" % number), range(24)))
    assert [versioned.read("k", VersionId=version) for version in ids] == [b"%d" % number for number in range(24)]


def test_conditions_see_the_current_version_or_the_named_one(versioned):
    old = versioned.put_object(Key="k", Body=b"old")
    versioned.put("k", b"newer", IfMatch=old["ETag"])
    refused("PreconditionFailed", versioned.delete_object, Key="k", IfMatch=old["ETag"])
    refused("PreconditionFailed", versioned.delete_object, Key="k", IfMatchSize=3)
    long_ago = datetime.datetime(2020, 1, 1, tzinfo=datetime.UTC)
    refused("PreconditionFailed", versioned.delete_object, Key="k", IfMatchLastModifiedTime=long_ago)
    versioned.delete_object(Key="k", VersionId=old["VersionId"], IfMatch=old["ETag"])
    now = {"Key": "k", "Size": 5, "LastModifiedTime": versioned.head_object(Key="k")["LastModified"]}
    assert "Errors" not in versioned.delete_objects(Delete={"Objects": [now]})
    refused("PreconditionFailed", versioned.delete_object, Key="k", IfMatch="*")
    versioned.put("k", IfNoneMatch="*")


def test_delete_objects_takes_versions_and_names_markers(versioned):
    version = versioned.upload("k", b"part")["VersionId"]
    assert versioned.get_object_attributes(Key="k", ObjectAttributes=["ETag"])["VersionId"] == version
    (hidden,) = versioned.delete_objects(Delete={"Objects": [{"Key": "k"}]})["Deleted"]
    named = [{"Key": "k", "VersionId": one} for one in (version, hidden["DeleteMarkerVersionId"])]
    assert versioned.delete_objects(Delete={"Objects": named})["Deleted"] == [named[0], named[1] | hidden]
    assert versioned.delete_objects(Delete={"Objects": named})["Deleted"] == named
    versioned.delete_bucket()


def test_an_old_version_is_restored_by_a_copy_that_outlives_it(versioned):
    body = noise("old", 300_000)
    old = versioned.put("k", body)
    versioned.put("k")
    copy = versioned.copy_object(Key="k", CopySource={"Bucket": versioned.name, "Key": "k", "VersionId": old})
    assert copy["CopySourceVersionId"] == old
    versioned.delete_object(Key="k", VersionId=old)
    assert versioned.read("k") == versioned.read("k", VersionId=copy["VersionId"]) == body


def test_a_copy_onto_itself_keeps_the_bytes(s3):
    bucket, body = Bucket(s3), noise("own", 300_000)
    bucket.put("k", body)
    bucket.copy_object(Key="k", CopySource=f"{bucket.name}/k", MetadataDirective="REPLACE", Metadata={"a": "b"})
    assert (bucket.read("k"), bucket.head_object(Key="k")["Metadata"]) == (body, {"a": "b"})
