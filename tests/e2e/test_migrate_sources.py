"""`bixi migrate` from stores that answer differently: their quirks through a proxy, and the real ones in the long run."""

import concurrent.futures
import itertools
import re
import urllib.parse

import pytest

import old_stores
from buckets import Bucket
from harness import Server, boto3_client, noise
from old_stores import Proxy, Response, error, follow, migrate
from raw import Raw

MIB = 1 << 20
KEYS = [f"t=10%3A00/part-{number}" for number in range(4)] + ["a b+c", "a%2Bb", "猫&<"]


def bixi(folder):
    running = Server(folder, 1)
    running.start()
    yield running
    running.stop()


@pytest.fixture(scope="module")
def new(tmp_path_factory):
    yield from bixi(tmp_path_factory.mktemp("new"))


@pytest.fixture(scope="module")
def old(tmp_path_factory):
    yield from (server.access for server in bixi(tmp_path_factory.mktemp("old")))


@pytest.fixture
def proxy(old):
    with Proxy(old) as proxy:
        yield proxy


def filled(old, versioning="") -> Bucket:
    bucket = Bucket(boto3_client(old), versioning)
    for key in KEYS:
        bucket.put(key, key.encode())
    return bucket


def contents(bucket, s3) -> dict:
    pages = s3.get_paginator("list_objects_v2").paginate(Bucket=bucket.name)
    listed = [one for page in pages for one in page.get("Contents", [])]
    return {one["Key"]: (one["ETag"], hash(s3.get_object(Bucket=bucket.name, Key=one["Key"])["Body"].read())) for one in listed}


def upload(bucket, key: str, parts: dict, **more) -> None:
    """`parts` are sizes by number."""
    target = {"Key": key, "UploadId": bucket.create_multipart_upload(Key=key, **more)["UploadId"]}
    etags = {
        number: bucket.upload_part(**target, PartNumber=number, Body=noise(f"{number}", size))["ETag"]
        for number, size in parts.items()
    }
    bucket.complete_multipart_upload(
        **target, MultipartUpload={"Parts": [{"PartNumber": n, "ETag": etag} for n, etag in etags.items()]}
    )


def put_all(bucket, keys: list) -> None:
    with concurrent.futures.ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda number, key: bucket.put(key, b"%d" % number), itertools.count(), keys))


def is_listing(request) -> bool:
    return request.method == "GET" and request.bucket and not request.key and "encoding-type" in request.query


def edited(response, pattern: str, replacement) -> Response:
    response.body = re.sub(pattern, replacement, response.body.decode()).encode()
    return response


def no_versions(proxy, request):
    return error(501, "NotImplemented") if "versions" in request.query else None


def versions_ignored(proxy, request):
    request.query.pop("versions", None)


def only_the_first_api(proxy, request):
    for name in ("versions", "list-type", "start-after", "continuation-token"):
        request.query.pop(name, None)


def marker_not_encoded(proxy, request):
    return edited(
        proxy.forward(request), "(?<=<NextKeyMarker>)[^<]*", lambda found: urllib.parse.unquote_plus(found[0]).replace("&<", "")
    )


def nothing_encoded(proxy, request):
    del request.query["encoding-type"]


def no_marker(proxy, request):
    return edited(proxy.forward(request), "<(Next(?:Key|VersionId)Marker)>[^<]*</\\1>", "")


def empty_first_page(proxy, request):
    if "versions" in request.query:
        return error(501, "NotImplemented")
    if request.query.get("continuation-token") == "begin":
        del request.query["continuation-token"]
    elif not {"continuation-token", "start-after"} & set(request.query):
        rest = "<IsTruncated>true</IsTruncated><NextContinuationToken>begin</NextContinuationToken>"
        return Response(200, f"<ListBucketResult>{rest}</ListBucketResult>".encode())


LISTINGS = [no_versions, versions_ignored, only_the_first_api, marker_not_encoded, nothing_encoded, no_marker, empty_first_page]


@pytest.mark.parametrize("listing", LISTINGS, ids=lambda listing: listing.__name__)
def test_every_key_is_served_and_arrives_however_the_source_lists(new, old, proxy, listing):
    def quirk(request):
        if is_listing(request):
            request.query["max-keys"] = "2"
            return listing(proxy, request)
        return error(400, "InvalidArgument") if "versionId" in request.query else None

    bucket, proxy.quirk = filled(old), quirk
    expected = contents(bucket, bucket.s3)
    new.client().create_bucket(Bucket=bucket.name)
    follow(new, proxy.access, bucket)
    assert contents(bucket, new.client()) == expected
    done = migrate(new, proxy.access, bucket)["buckets"][bucket.name]
    assert contents(bucket, new.client()) == expected
    size = sum(len(key.encode()) for key in KEYS)
    assert (done["copied"], done["listed_bytes"]) == (len(KEYS), size)
    assert [(done["compared"][name]["objects"], done["compared"][name]["bytes"]) for name in ("source", "same")] == [
        (len(KEYS), size)
    ] * 2


def test_delete_markers_that_are_listed_apart_keep_their_places(new, old, proxy):
    def quirk(request):
        if "versions" in request.query:
            response, marker = proxy.forward(request), "<DeleteMarker>.*?</DeleteMarker>"
            markers = "".join(re.findall(marker, response.body.decode()))
            return edited(edited(response, marker, ""), "(?=</ListVersionsResult>)", markers)

    bucket, proxy.quirk = Bucket(boto3_client(old), "Enabled"), quirk
    for key in ("back", "gone"):
        bucket.put(key, b"1")
        bucket.delete_object(Key=key)
    bucket.put("back", b"2")
    migrate(new, proxy.access, bucket)
    bucket.s3 = new.client()
    assert (bucket.names(), bucket.read("back"), len(bucket.versions())) == (["back"], b"2", 5)


def test_versions_that_cannot_be_listed_are_named(new, old, proxy):
    bucket = filled(old, "Enabled")
    proxy.quirk = lambda request: error(403, "AccessDenied") if "versions" in request.query else None
    (said,) = migrate(new, proxy.access, bucket, code=7)["errors"]
    assert "refuses to list" in said and contents(bucket, new.client()) == contents(bucket, bucket.s3)


@pytest.mark.parametrize(
    ("kind", "parts", "readings"),
    [
        ("ignored", {1: 5 * MIB, 2: 9}, 1),
        ("refused", {1: 5 * MIB + 1, 3: 5 * MIB + 2, 7: 9}, 1),
        # Nothing tells these parts, so only a second reading can check the bytes.
        ("ignored", {1: 5 * MIB + 1, 2: 9}, 2),
    ],
)
def test_an_object_of_parts_arrives_with_its_etag_whatever_part_numbers_do(new, old, proxy, kind, parts, readings):
    def quirk(request):
        if "partNumber" in request.query and kind == "ignored":
            del request.query["partNumber"]
        return error(416, "InvalidPartNumber") if request.query.get("partNumber") == "2" else None

    bucket, proxy.quirk = Bucket(boto3_client(old)), quirk
    upload(bucket, "parts", parts, Tagging="a=b")
    for _ in range(2):
        migrate(new, proxy.access, bucket)
    assert contents(bucket, new.client()) == contents(bucket, bucket.s3)
    assert new.client().get_object_tagging(Bucket=bucket.name, Key="parts")["TagSet"] == [{"Key": "a", "Value": "b"}]
    assert sum(proxy.sent_bytes) == readings * sum(parts.values())


def test_nothing_is_fetched_that_is_here_or_was_replaced_here(new, old, proxy):
    bucket = Bucket(boto3_client(old))
    bucket.put("encrypted", b"12345", ServerSideEncryption="AES256")
    bucket.put("replaced", b"old")
    new.client().create_bucket(Bucket=bucket.name)
    new.client().put_object(Bucket=bucket.name, Key="replaced", Body=b"new")
    for _ in range(2):
        assert migrate(new, proxy.access, bucket)["buckets"][bucket.name]["compared"]["changed_here"]["objects"] == 1
    assert sum(proxy.sent_bytes) == 5


def test_each_request_may_fail_once(new, old, proxy):
    seen, troubles = set(), itertools.cycle([error(503, "SlowDown"), error(500, "InternalError"), error(429, "TooManyRequests")])

    def quirk(request):
        if (name := repr(request)) in seen:
            return None
        seen.add(name)
        if request.key == KEYS[0]:
            response = proxy.forward(request)
            return Response(response.status, response.body[:1], response.headers)
        return error(200, "InternalError") if "versions" in request.query else next(troubles)

    bucket, proxy.quirk = filled(old, "Enabled"), quirk
    migrate(new, proxy.access, bucket)
    assert contents(bucket, new.client()) == contents(bucket, bucket.s3)


def test_damaged_bytes_never_become_visible(new, old, proxy):
    def quirk(request):
        if request.key and request.method == "GET":
            response = proxy.forward(request)
            return Response(response.status, bytes([response.body[0] ^ 1]) + response.body[1:], response.headers)

    bucket, proxy.quirk = Bucket(boto3_client(old)), quirk
    bucket.put("whole")
    upload(bucket, "parts", {1: 5 * MIB, 2: 9})
    done = migrate(new, proxy.access, bucket, code=7)["buckets"][bucket.name]
    assert (done["failed"], done["compared"]["missing"]["objects"], contents(bucket, new.client())) == (2, 2, {})


def test_the_comparison_finds_what_the_listing_of_versions_left_out(new, old, proxy):
    def quirk(request):
        if "versions" in request.query and (is_hidden or "prefix" not in request.query):
            return edited(proxy.forward(request), "<Version><Key>a%252Bb</Key>.*?</Version>", "")

    bucket, proxy.quirk, is_hidden = filled(old), quirk, True
    (said,) = migrate(new, proxy.access, bucket, code=7)["errors"]
    assert "not here: 1 (5 B), such as a%2Bb" in said
    is_hidden = False
    (warning,) = migrate(new, proxy.access, bucket)["warnings"]
    assert "a%2Bb" in warning and contents(bucket, new.client()) == contents(bucket, bucket.s3)


def test_the_trouble_of_some_buckets_stops_no_other(new, old, proxy):
    denied, unlisted, tree, gone, sound = (filled(old) for _ in range(5))
    gone.name = "not-in-the-old-store"
    tree.put_bucket_tagging(Tagging={"TagSet": [{"Key": "a", "Value": "b"}]})
    assert new.command("bucket", "create", tree.name, "--kind", "tree").returncode == 0

    def quirk(request):
        if request.bucket == denied.name or (request.bucket == unlisted.name and is_listing(request)):
            return error(403, "AccessDenied")

    proxy.quirk = quirk
    report = migrate(new, proxy.access, denied, unlisted, tree, gone, sound, more=["--follow"], code=7)
    assert [report["buckets"][bucket.name]["failed"] for bucket in (denied, unlisted, tree, gone, sound)] == [1, 1, 1, 1, 0]
    assert contents(sound, new.client()) == contents(sound, sound.s3)
    with pytest.raises(Exception, match="NoSuchTagSet"):
        new.client().get_bucket_tagging(Bucket=tree.name)


@pytest.mark.long
@pytest.mark.parametrize("store", [old_stores.minio, old_stores.garage, old_stores.radosgw], ids=lambda store: store.__name__)
def test_real_stores_are_served_and_arrive_whole(new, store, tmp_path):
    with store(tmp_path) as old:
        s3 = boto3_client(old, request_checksum_calculation="when_required")
        plain = Bucket(s3)
        put_all(plain, [*KEYS[4:], *(f"t=10%3A00/part-{number}" for number in range(1010))])
        upload(plain, "even", {1: 5 * MIB, 2: 5 * MIB, 3: 9})
        upload(plain, "gaps", {1: 5 * MIB + 1, 3: 6 * MIB, 7: 9})
        buckets = [plain]
        plain.set_rules({"ID": "logs", "Filter": {"Prefix": "logs/"}, "Expiration": {"Days": 9}})
        cors = [{"AllowedMethods": ["GET"], "AllowedOrigins": ["https://app.example"]}]
        if store is not old_stores.minio:
            plain.put_bucket_cors(CORSConfiguration={"CORSRules": cors})
        if store is old_stores.garage:
            upload(plain, "small parts", {1: 100, 2: 200})
        else:
            buckets.append(versioned := Bucket(s3))
            # The first page ends among the versions of a key.
            put_all(versioned, keys := [f"t=10%3A00/{number}" for number in range(335)])
            versioned.set_versioning("Enabled")
            put_all(versioned, keys * 2)
            versioned.put("z")
            versioned.delete_object(Key="z")
        new.client().create_bucket(Bucket=plain.name)
        follow(new, old, plain)
        pages = new.client().get_paginator("list_objects_v2").paginate(Bucket=plain.name)
        assert [one["Key"] for page in pages for one in page["Contents"]] == list(expected := contents(plain, s3))
        assert new.client().list_objects_v2(Bucket=plain.name, Delimiter="/")["CommonPrefixes"] == [{"Prefix": "t=10%3A00/"}]
        for counted in ("copied", "present"):
            report = migrate(new, old, *buckets)
            assert [report["buckets"][bucket.name][counted] for bucket in buckets] == [len(expected), 1007][: len(buckets)]
            assert report["warnings"] == []
        assert contents(plain, new.client()) == expected
        (rule,) = new.client().get_bucket_lifecycle_configuration(Bucket=plain.name)["Rules"]
        assert (rule["Filter"], rule["Expiration"]["Days"]) == ({"Prefix": "logs/"}, 9)
        assert store is old_stores.minio or new.client().get_bucket_cors(Bucket=plain.name)["CORSRules"] == cors
        assert all(contents(bucket, new.client()) == contents(bucket, s3) for bucket in buckets[1:])


@pytest.mark.long
def test_encrypted_and_compressed_objects_of_real_minio_arrive_once(new, tmp_path):
    settings = {"KMS_SECRET_KEY": "key:" + "A" * 43 + "=", "COMPRESSION_ENABLE": "on", "COMPRESSION_EXTENSIONS": ".txt"}
    with old_stores.minio(tmp_path, **settings) as old:
        bucket = Bucket(boto3_client(old))
        kinds = {"s3": {"ServerSideEncryption": "AES256"}, "kms": {"ServerSideEncryption": "aws:kms"}, "plain.txt": {}}
        for name, more in kinds.items():
            bucket.put(f"empty/{name}", b"", **more)
            bucket.put(f"whole/{name}", b"text" * 9000, **more)
            upload(bucket, f"parts/{name}", {1: 5 * MIB, 4: 9}, **more)
        for counted in ("copied", "present"):
            done = migrate(new, old, bucket)["buckets"][bucket.name]
            assert done[counted] == done["compared"]["same"]["objects"] == 9
        here, there = ({key: digest for key, (_, digest) in contents(bucket, s3).items()} for s3 in (new.client(), bucket.s3))
        assert here == there


@pytest.mark.long
def test_objects_with_random_etags_come_from_minio(new, tmp_path):
    with old_stores.minio(tmp_path, "--no-compat") as old:
        bucket = filled(old, "Enabled")
        bucket.put("empty", b"", Tagging="aws:made=there")
        upload(bucket, "parts", {1: 5 * MIB, 2: 9})
        assert migrate(new, old, bucket)["buckets"][bucket.name]["copied"] == len(KEYS) + 2
        here, there = ({key: body for key, (_, body) in contents(bucket, s3).items()} for s3 in (new.client(), bucket.s3))
        assert here == there
        again = migrate(new, old, bucket)["buckets"][bucket.name]
        assert (again["copied"], again["compared"]["same"]["objects"]) == (0, len(KEYS) + 2)


@pytest.mark.long
def test_large_metadata_comes_from_garage_or_the_check_names_it(new, tmp_path):
    with old_stores.garage(tmp_path) as old:
        bucket = Bucket(boto3_client(old))
        metadata = {"a": "x" * 30_000}
        bucket.put("whole", Metadata=metadata)
        upload(bucket, "parts", {1: 9}, Metadata=metadata)
        assert "over 2 KB of metadata" in str(migrate(new, old, bucket, more=["--check"])["differences"])
        migrate(new, old, bucket)
        for key in ("whole", "parts"):
            assert new.client().head_object(Bucket=bucket.name, Key=key)["Metadata"] == metadata
        assert Raw(new.access).send("PUT", f"/{bucket.name}/k", headers={"x-amz-meta-a": "x" * 3000}).code == "MetadataTooLarge"
        bucket.put("huge", Metadata={"a": "x" * 40_000})
        (said,) = migrate(new, old, bucket, more=["--check"], code=7)["not_brought"]
        assert "huge: its metadata" in said
