"""Generates requests that stray from what AWS's own clients send, for comparing stores (differential.py).

Each generator yields a topic and the requests of one case. The topic is the id of the row in
offsite/migration/src/differences.rs that must explain a difference from MinIO. With `SAME` there must be none.
"""

import bz2
import gzip
import io
import itertools
import json
import re
import tarfile
import zipfile

from differential import BODY, ETAG, Request, md5

SAME = ""
PAST = "Sat, 01 Jan 2000 00:00:00 GMT"
FUTURE = "Thu, 01 Jan 2099 00:00:00 GMT"
UUID = "0b7c2d1e-8f3a-4b5c-9d6e-7f8091a2b3c4"
EXTRACT = {"x-amz-meta-snowball-auto-extract": "true"}
SOURCE = {"x-amz-copy-source": "/BUCKET/k"}
READ = Request("GET /new")
# What the users may do in the buckets of the comparison.
USERS = {"lister": ["s3:ListBucket", "s3:GetObject"], "reader": ["s3:GetObject"], "writer": ["s3:PutObject"]}


def element(name: str, *children: str, **leaves) -> str:
    return f"<{name}>{''.join(children)}{''.join(element(leaf, str(text)) for leaf, text in leaves.items())}</{name}>"


def put(headers=None, query="", **more) -> Request:
    return Request(f"PUT /new{query}", headers or {}, BODY, **more)


def tagging(key="a", value="b") -> str:
    return element("Tagging", element("TagSet", element("Tag", Key=key, Value=value)))


def deletion(*keys: str, **more) -> str:
    return element("Delete", *(element("Object", Key=key) for key in keys), **more)


def policy(**changes) -> Request:
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": "arn:aws:s3:::BUCKET/*"} | changes
    return Request("PUT ?policy", body=json.dumps({"Version": "2012-10-17", "Statement": [statement]}))


def versioning(*more: str, status="Enabled") -> Request:
    return Request("PUT ?versioning", body=element("VersioningConfiguration", *more, Status=status))


def archive(files: dict, layout=tarfile.PAX_FORMAT, records=None) -> bytes:
    """A tar archive. A name that ends with a slash is a directory."""
    out = io.BytesIO()
    with tarfile.open(fileobj=out, mode="w", format=layout) as tar:
        for name, content in files.items():
            member = tarfile.TarInfo(name)
            member.size, member.pax_headers = len(content), records or {}
            member.type = tarfile.DIRTYPE if name.endswith("/") else tarfile.REGTYPE
            tar.addfile(member, io.BytesIO(content))
    return out.getvalue()


def by_topic(table: dict):
    return ((topic, one) for topic, many in table.items() for one in (many.split() if isinstance(many, str) else many))


def header_lines(table: dict):
    """Each line of a topic's text is the headers of one request, with ` | ` between them."""
    for topic, text in table.items():
        for line in text.strip().splitlines():
            yield topic, {name.strip(): value.strip() for name, _, value in (part.partition(":") for part in line.split(" | "))}


def keys():
    table = {
        SAME: "a+b a%20b a%2Fb a%25b a%3Fb a:b a;b a=b,c@d a*b a%5Cb %20a a%20 %E7%8C%AB a%09b a%0Ab .a a. ...",
        "responses": ["a/" * 520],
        "slashes": "/new //new %2Fnew /dir/new",
        "accepted": f"a//b a/./b a/../b ./a a/. k/below dir {'a' * 300} a%00b",
    }
    for topic, key in by_topic(table):
        yield topic, Request(f"PUT /{key}", body=BODY), Request(f"GET /{key}")
    for key, signed in itertools.product(("/k", "//dir/a"), ("header", "link", "version_2_link")):
        for line in ("GET /{}", "HEAD /{}", "DELETE /{}"):
            yield "slashes", Request(line.format(key), signed=signed)
    for line in ("GET //", "DELETE //", "PUT //", "GET /dir//a", "GET /./k"):
        yield "accepted", Request(line)
    yield "slashes", Request("GET //k?tagging")
    yield "accepted", Request("GET /k?tagging", signed="version_2_link")
    yield "slashes", Request("POST ?delete", body=deletion("/k", "//dir/a"))
    yield "slashes", Request("POST ", {"key": "/new"}, BODY, "form"), READ
    yield "slashes", *upload("//new"), READ
    for line in ("GET ^//BUCKET/k", "GET ^//", "GET /dir/", "HEAD /dir/", "HEAD /dir", "GET /k/", "DELETE /dir/", "DELETE /dir"):
        yield SAME, Request(line)
    for body in (b"", BODY):
        yield SAME, Request("PUT /folder/", body=body), Request("GET /folder/"), Request("GET ?prefix=folder/&delimiter=/")


def writes():
    table = {
        SAME: f"""
            x-amz-meta-a:
            x-amz-meta-a_b.c: two  spaces
            x-amz-meta-: x
            x-amz-meta-a: {"x" * 2000}
            x-amz-meta-a: {"x" * 2100}
            x-amz-meta-a: =?utf-8?q?Zo=C3=AB?=
            content-type: nonsense
            content-disposition: attachment; filename="猫.txt"
            content-encoding: gzip, br
            content-encoding: aws-chunked
            cache-control: no-cache | content-language: de
            expires: {FUTURE}
            content-md5:
            content-md5: {ETAG}
            content-md5: {md5(b"other")}
            x-amz-storage-class: REDUCED_REDUNDANCY
            x-amz-storage-class: standard
            x-amz-storage-class: GLACIER
            x-amz-tagging: a
            x-amz-tagging: a=1&a=2
            x-amz-tagging: a=b,c
            x-amz-tagging: =b
            x-amz-tagging: a=b c&&d=e=f
            x-amz-checksum-crc32: AAAAAA==
            x-amz-checksum-crc32: nonsense
            x-amz-checksum-algorithm: CRC32
            x-amz-checksum-algorithm: nonsense
            x-amz-server-side-encryption: nonsense
            x-amz-server-side-encryption:
            x-amz-object-lock-mode: GOVERNANCE
            x-amz-object-lock-legal-hold: OFF
            x-amz-request-payer: requester
            x-amz-nonsense: 1
            x-amz-content-sha256: UNSIGNED-PAYLOAD
            x-amz-content-sha256: nonsense
            x-amz-trailer: x-amz-checksum-crc32
            x-amz-metadata-directive: nonsense
            x-amz-copy-source: k
            x-amz-decoded-content-length: 3
            x-amz-replication-status: REPLICA
            x-minio-internal-a: b
            x-minio-source-mtime: nonsense
            content-range: bytes 0-9/10""",
        "responses": """
            content-type:
            expires: 0
            expires: 2099-01-01T00:00:00Z""",
        "accepted": """
            x-amz-storage-class: STANDARD_IA
            x-amz-tagging: a=%E7%8C%AB""",
        "reserved-tags": """
            x-amz-tagging: aws:a=b""",
        "guarantees": f"""
            x-amz-checksum-md5: {md5(BODY)}
            x-amz-server-side-encryption-nonsense: x
            x-amz-copy-source-range: bytes=0-1
            content-range: bytes 5-14/15
            range: bytes=5-14
            x-amz-expected-bucket-owner: 111122223333
            x-amz-write-offset-bytes: 5""",
        "extensions": """
            x-minio-meta-a: b
            x-minio-source-mtime: 2020-01-01T00:00:00Z
            x-minio-source-etag: abc""",
        "metadata": """
            x-amz-meta-a: Zoë 猫
            x-amz-meta-a: =?UTF-8?B?Wm/Dqw==?=
            x-amz-meta-a: =?UTF-8?B?YWJj?=""",
        "acls": """
            x-amz-acl: public-read
            x-amz-acl: nonsense
            x-amz-grant-read: id=nobody
            x-amz-grant-nonsense: nobody""",
        "idle-input": """
            x-amz-website-redirect-location: k
            x-amz-mfa: 1 2
            x-amz-sdk-checksum-algorithm: CRC32
            x-amz-sdk-checksum-algorithm: SHA1 | x-amz-checksum-crc32: poTHxg==
            x-amz-tagging-directive: nonsense""",
    }
    for topic, headers in header_lines(table):
        yield topic, put(headers), READ
    yield SAME, put({"x-amz-write-offset-bytes": "0"}), READ
    yield SAME, put({"x-amz-website-redirect-location": "/k"}), READ
    empty = "storage-class acl tagging checksum-crc32 copy-source security-token expected-bucket-owner website-redirect-location"
    for name in f"{empty} object-lock-mode sdk-checksum-algorithm server-side-encryption-aws-kms-key-id".split():
        yield "idle-input", put({f"x-amz-{name}": ""}), READ
    yield SAME, put({f"x-amz-meta-{number}": "x" for number in range(70)}), READ
    yield (
        "responses",
        put({"x-amz-meta-a-b": "c"}, shows="(?i)etag"),
        Request("GET /new", shows="(?i)x-amz-meta-a-b|last-modified"),
    )
    yield SAME, put(unsigned={"transfer-encoding": "chunked"})
    yield "documents", Request("PUT /k?tagging", body=tagging(), unsigned={"transfer-encoding": "chunked"})
    yield SAME, Request("POST ?delete", body=deletion("k"), unsigned={"transfer-encoding": "chunked"})
    yield SAME, put(signed="small_chunks"), READ
    forms = {
        SAME: [
            {},
            {"~extra": "x"},
            {"~x-amz-meta-a": "b"},
            {"~bucket": "other"},
            {"success_action_status": "299"},
            {"key": "${filename}"},
        ],
        "acls": [{"acl": "nonsense"}],
        "metadata": [{"x-amz-meta-a": "猫"}],
        "idle-input": [{"x-amz-storage-class": ""}],
        "responses": [{"success_action_redirect": "/done"}],
    }
    for topic, fields in by_topic(forms):
        yield topic, Request("POST ", {"key": "new", "content-type": "a/b"} | fields, BODY, "form"), READ
    for key in ("a", "a.png", "a.HTML", "a.pdf", "a.json"):
        yield "content-type", Request("POST ", {"key": key}, BODY, "form"), Request(f"GET /{key}")


def conditions():
    tags = ("", "*", ETAG, f'W/"{ETAG}"', '"other"', f'"other", "{ETAG}"')
    dates = (PAST, FUTURE, "nonsense", "2000-01-01T00:00:00Z", "Sat, 1 Jan 2000 00:00:00 GMT")
    pairs = [
        *itertools.product(("if-match", "if-none-match"), tags),
        *itertools.product(("if-modified-since", "if-unmodified-since"), dates),
    ]
    for name, value in pairs:
        of_reads = "idle-input" if not value else "conditions" if re.match('W/|".*,', value) else SAME
        yield of_reads, Request("GET /k", {name: value})
        yield of_reads, Request("PUT /new", SOURCE | {f"x-amz-copy-source-{name}": value})
        yield "conditions" if "since" in name else of_reads, Request("PUT /k", {name: value}, b"x")
        yield "conditions", Request("DELETE /k", {name: value})
    yield "conditions", put({"if-match": ETAG})
    for headers in ({"if-none-match": "*"}, {"if-match": "other"}):
        yield SAME, Request("POST /k?uploads", headers)
        yield "conditions", Request("PUT /k?tagging", headers, tagging())
        yield SAME, Request("GET /k?attributes", headers | {"x-amz-object-attributes": "ETag"})
        yield "conditions", Request("PUT /dir/a", headers | SOURCE)


def reads():
    for topic, span in by_topic(
        {SAME: "0- -3 -0 -99 9-99 10- 0-1,3-4 a-b - +1-2 1 0--1", "answers": "5-2", "accepted": [" 1-2", f"0-{10**30}"]}
    ):
        yield topic, Request("GET /k", {"range": f"bytes={span}"})
    for topic, span in by_topic({SAME: "0- 0-0", "responses": "-1"}):
        yield topic, Request("PUT /new"), Request("GET /new", {"range": f"bytes={span}"})
    table = {
        SAME: """
            range: 1-2
            x-amz-server-side-encryption: AES256""",
        "conditions": 'range: bytes=1-2 | if-range: "other"',
        "idle-input": """
            x-amz-checksum-mode: DISABLED
            x-amz-storage-class: nonsense
            x-amz-acl: nonsense
            x-amz-website-redirect-location: /k
            x-amz-optional-object-attributes: nonsense""",
    }
    for topic, headers in header_lines(table):
        yield topic, Request("GET /k", headers)
    for names in ("ETag,nonsense", "", "etag"):
        yield SAME, Request("GET /k?attributes", {"x-amz-object-attributes": names})
    for name, signed in itertools.product(
        (
            "content-disposition=attachment",
            "content-type=text/html",
            "content-type=image/png",
            "cache-control=no-cache",
            "expires=0",
            "content-language=a%0Ab",
            "content-encoding=",
        ),
        ("nothing", "link"),
    ):
        yield "public-overrides", policy(), Request(f"GET /k?response-{name}", signed=signed)
    for user, line in itertools.product(USERS, ("GET ^/", "GET /missing", "HEAD /missing", "HEAD ", "GET ?location")):
        yield "implied-rights", Request(line, user=user, shows="<Name>odd-0<")
    yield "responses", Request("GET ^/no-bucket/k", user="reader")
    yield "implied-rights", policy(), Request("GET /missing", signed="nothing")
    yield "cors", Request("OPTIONS /k", {"origin": "http://a.test", "access-control-request-method": "PUT"}, signed="nothing")


def parameters():
    of_objects = {
        SAME: "nonsense=1 versionId=null versionId=nonsense",
        "idle-input": "versionId= partNumber= 1700000000",
        "version-ids": [f"versionId={UUID}"],
        "subresources": """nonsense partNumber=1 partNumber=0 partNumber=2 uploadId= uploadId=nonsense uploads delete acl torrent
            retention legal-hold policy lifecycle=1 versions restore append=true attributes tagging versionid=x""",
        "extensions": "lambdaArn=x",
    }
    for method, (topic, query) in itertools.product(("GET", "HEAD", "PUT", "DELETE"), by_topic(of_objects)):
        yield topic, Request(f"{method} /k?{query}", body=b"x" if method == "PUT" else b"")
    of_buckets = {
        SAME: "encryption lifecycle policy tagging website list-type=2",
        "subresources": """nonsense delete uploads uploadId=x versionId=x versions=1 location=1 acl accelerate logging notification
            object-lock requestPayment versioning metrics inventory analytics prefix=a""",
        "accepted": "cors publicAccessBlock ownershipControls replication",
        "extensions": "replication-metrics replication-reset-status events=nonsense",
    }
    for topic, query in by_topic(of_buckets):
        yield topic, Request(f"GET ?{query}")
        yield topic, Request("PUT -2"), Request(f"DELETE -2?{query}"), Request("HEAD -2")
    for query in ("delete", "uploads", "location=1", "nonsense"):
        yield "subresources", Request(f"PUT -2?{query}"), Request("HEAD -2")
    lines = {
        SAME: ["PATCH /k", "POST /k", "HEAD ^/", "GET ^/?events=nonsense", "GET /k?a=%ff"],
        "responses": ["POST "],
        "idle-input": ["GET ^/?max-buckets=0"],
        "answers": ["GET ?policyStatus"],
    }
    for topic, line in by_topic(lines):
        yield topic, Request(line)


def listings():
    table = {
        SAME: """max-keys=0 max-keys=1 max-keys=-1 max-keys= max-keys=x max-keys=5000 delimiter=i delimiter= encoding-type=URL
            encoding-type=x prefix=dir prefix=d&prefix=k continuation-token=! fetch-owner=x version-id-marker=null metadata=true
            start-after=dir/a marker=dir/a prefix=/ prefix=/dir/ prefix=/&delimiter=/ marker=/k&start-after=/k&key-marker=/k""",
        "idle-input": "max-keys=9999999999",
        "accepted": "prefix=//dir prefix=dir// prefix=./ prefix=dir/&marker=k&start-after=k&key-marker=k continuation-token=",
    }
    for kind, (topic, query) in itertools.product(("", "list-type=2&", "versions&"), by_topic(table)):
        yield topic, Request(f"GET ?{kind}{query}")
    for query in ("list-type=1", "list-type=3", "max-keys=1"):
        yield "listed-metadata", Request(f"GET ?{query}", shows="<NextMarker>")
    for kind in ("list-type=2", "versions"):
        yield (
            "listed-metadata",
            put({"x-amz-meta-a-b": "c", "x-amz-tagging": "d=e"}),
            Request(f"GET ?{kind}&metadata=true&prefix=new", shows="<X-Amz-Meta-A-B>c<"),
        )
    for topic, query in by_topic(
        {SAME: "max-uploads=-1 prefix=new", "idle-input": "max-uploads=0&prefix=new", "responses": "prefix=/new prefix=n"}
    ):
        yield topic, Request("POST /new?uploads"), Request(f"GET ?uploads&{query}")


def copies():
    for source in (
        "BUCKET/k",
        "BUCKET//k",
        "BUCKET%2Fk",
        "BUCKET/%2Fk",
        "BUCKET/k?versionId=",
        "BUCKET/k?versionId=null",
        "BUCKET/k?a=b",
        "http://a.test/BUCKET/k",
        "BUCKET/",
    ):
        yield "copy-source", Request("PUT /new", {"x-amz-copy-source": source})
    for key, source in (("a%2Bb", "a+b"), ("a%20b", "a+b"), ("a%20b", "a b"), ("5%25", "5%"), ("%E7%8C%AB", "猫")):
        yield "copy-source", Request(f"PUT /{key}", body=BODY), Request("PUT /new", {"x-amz-copy-source": f"BUCKET/{source}"})
    table = {
        SAME: """
            x-amz-metadata-directive: replace
            x-amz-metadata-directive: REPLACE | x-amz-meta-a: b
            x-amz-meta-a: b | content-type: a/b
            x-amz-tagging: a=b""",
        "idle-input": "x-amz-metadata-directive: | x-amz-tagging-directive:",
        "guarantees": "x-amz-copy-source-range: bytes=0-1",
        "accepted": "x-amz-storage-class: STANDARD",
    }
    for (topic, headers), key in itertools.product(header_lines(table), ("new", "k")):
        yield topic, Request(f"PUT /{key}", SOURCE | headers), Request(f"GET /{key}")
    yield "responses", Request("PUT /new", {"x-amz-copy-source": "//BUCKET/k"})
    yield "guarantees", put(SOURCE)
    for span in ("0-9", "0-10", "0-", "-1", "5-2"):
        part = Request("PUT /new?partNumber=1&uploadId=UPLOAD", SOURCE | {"x-amz-copy-source-range": f"bytes={span}"})
        yield SAME, Request("POST /new?uploads"), part


def upload(key="/new", begin=None, number=1, document=None, **more) -> list[Request]:
    document = document or element("CompleteMultipartUpload", element("Part", PartNumber=number, ETag=ETAG))
    return [
        Request(f"POST {key}?uploads", begin or {}),
        Request(f"PUT {key}?partNumber={number}&uploadId=UPLOAD", body=BODY),
        Request(f"POST {key}?uploadId=UPLOAD", body=document, **more),
    ]


def uploads():
    part = element("Part", PartNumber=1, ETag=ETAG)
    root = "CompleteMultipartUpload"
    for document in (
        element(root),
        element(root, part, part),
        element(root, part, Other=1),
        element("CompletedMultipartUpload", part),
        element(root, element("Part", PartNumber=1, ETag=f'""{ETAG}""')),
        element(root, element("Part", PartNumber=1, ETag=ETAG, ChecksumCRC32="", Size=10)),
    ):
        yield "documents", *upload(document=document)
    for number in (0, 7, 10000, 10001):
        yield SAME, *upload(number=number)
    yield "accepted", *upload(begin={"x-amz-checksum-algorithm": "CRC32"})
    for headers in ({"x-amz-checksum-algorithm": "x"}, {"x-amz-checksum-type": "FULL_OBJECT"}, EXTRACT):
        yield SAME, *upload(begin=headers)
    for headers in (
        {"x-amz-checksum-crc32": "AAAAAA=="},
        {"x-amz-mp-object-size": "1"},
        {"x-amz-object-lock-legal-hold": "ON"},
        {"content-md5": md5(BODY)},
    ):
        yield "guarantees", *upload(headers=headers)
    yield "answers", *upload(), Request("DELETE /new?uploadId=UPLOAD")
    for query in ("max-parts=1", "max-parts=-1", "part-number-marker=x"):
        yield SAME, *upload()[:2], Request(f"GET /new?uploadId=UPLOAD&{query}")


def documents():
    deletions = {
        SAME: [deletion(), deletion("k", Quiet=1), deletion("k", Quiet="x"), deletion(*map(str, range(1001)))],
        "documents": [
            deletion(""),
            deletion("k", Other=1),
            deletion("k").replace("Delete", "Other"),
            deletion("k</Key><Key>dir/a"),
            deletion("k") + "x",
            element("Delete", element("Object", Key="k", VersionID=UUID)),
        ],
        "version-ids": [element("Delete", element("Object", Key="k", VersionId=version)) for version in (UUID, "x")],
        "responses": [deletion("k", "k")],
    }
    for topic, body in by_topic(deletions):
        yield topic, Request("POST ?delete", body=body)
    yield SAME, Request("POST ?delete", {"content-md5": None}, deletion("k"))
    tags = {
        SAME: [tagging("a", ""), tagging("a", "(b)"), tagging("a" * 129), "\ufeff" + tagging()],
        "reserved-tags": [tagging("aws:a")],
        "responses": ["<Tagging><TagSet/></Tagging>"],
        "accepted": ['<?xml version="1.0" encoding="ISO-8859-1"?>' + tagging()],
    }
    for target, (topic, body) in itertools.product(("", "/k"), by_topic(tags)):
        yield topic, Request(f"PUT {target}?tagging", body=body), Request(f"GET {target}?tagging")
    yield "idle-input", Request("PUT /k?tagging", body="<Tagging/>")
    for target, acl in itertools.product(("", "/k"), ("private", "public-read")):
        yield SAME, Request(f"PUT {target}?acl", {"x-amz-acl": acl})


def settings():
    for status in ("enabled", "Disabled"):
        yield SAME, versioning(status=status)
    yield "guarantees", versioning(element("MfaDelete", "Enabled"))
    yield "bucket-rules", versioning(element("ExcludeFolders", "true"))
    yield "idle-input", versioning(element("ExcludeFolders", "false"))
    expiry = element("Expiration", Days=1)
    rules = {
        SAME: [
            expiry,
            "",
            element("Expiration", Days=0),
            element("Expiration", Days=1, ExpiredObjectDeleteMarker="true"),
            element("Expiration", Date="2099-01-01T01:00:00Z"),
            expiry + element("Filter", Prefix="a", ObjectSizeLessThan=5),
        ],
        "bucket-rules": [
            element("Expiration", Days=1, ExpiredObjectAllVersions="true"),
            element("DelMarkerExpiration", Days=1),
            element("NoncurrentVersionExpiration", NewerNoncurrentVersions=500),
        ],
        "idle-input": [
            element("NoncurrentVersionExpiration", NoncurrentDays=1, NewerNoncurrentVersions=0),
            expiry + element("Filter", "<And/>", Prefix="a"),
        ],
        "accepted": [
            element("Transition", Days=1, StorageClass="GLACIER"),
            element("AbortIncompleteMultipartUpload", DaysAfterInitiation=1),
        ],
        "documents": [expiry + "<Other/>"],
    }
    for topic, rule in by_topic(rules):
        yield topic, Request("PUT ?lifecycle", body=element("LifecycleConfiguration", element("Rule", rule, Status="Enabled")))
    operators = {
        "StringEquals": "aws:nonsense",
        "IpAddress": "aws:SourceIp",
        "Bool": "aws:SecureTransport",
        "DateLessThan": "aws:CurrentTime",
    }
    changes = {
        SAME: [
            {"Principal": {"AWS": ["*"]}},
            {"Sid": "a b"},
            {"Action": "s3:Nonsense"},
            {"Effect": "allow"},
            *({"Resource": f"arn:aws:s3:::{name}"} for name in ("*", "BUCKET*", "other/*")),
            *({"Condition": {operator: {key: "x"}}} for operator, key in operators.items()),
        ],
        "policies": [
            {"Principal": {"AWS": ["reader"]}},
            {"Other": 1},
            {"Action": "s3:ListenBucketNotification", "Resource": "arn:aws:s3:::BUCKET"},
        ],
        "accepted": [{"Condition": {}}, {"Action": "s3:ListBucket"}],
    }
    for topic, change in by_topic(changes):
        yield topic, policy(**change)
    queue = element("QueueConfiguration", Queue="arn:minio:sqs::none:webhook", Event="s3:ObjectCreated:*")
    yield SAME, Request("PUT ?notification", body=element("NotificationConfiguration", queue))
    yield SAME, versioning(), put(), Request("DELETE /new"), READ, Request("GET /new?versionId=VERSION")
    yield "version-ids", versioning(), Request("DELETE /missing"), Request("GET ?versions")
    yield "version-ids", versioning(), Request(f"DELETE /k?versionId={UUID}")
    yield "subresources", versioning(), put(), put(query="?versionId=VERSION"), Request("GET ?versions")


def buckets():
    for topic, name in by_topic({SAME: "-2/ -A _a .a ..a", "responses": [""], "limits": "-s3alias"}):
        yield topic, Request(f"PUT {name}")
    yield "region", Request("PUT -2", body=element("CreateBucketConfiguration", LocationConstraint="mars"))
    yield "documents", Request("PUT -2", body=element("CreateBucketConfiguration", Other=1))
    table = {
        SAME: "x-amz-bucket-object-lock-enabled: x",
        "idle-input": "x-amz-bucket-object-lock-enabled:",
        "guarantees": "x-amz-object-ownership: x",
    }
    for topic, headers in header_lines(table):
        yield topic, Request("PUT -2", headers)
    yield SAME, Request("PUT ", {"x-minio-force-create": "true"})
    yield SAME, Request("PUT -2"), Request("POST -2/k?uploads"), Request("DELETE -2")
    locked = Request("PUT -2", {"x-amz-bucket-object-lock-enabled": "true"})
    for mode, until in (
        ("governance", "2099-01-01T00:00:00Z"),
        ("GOVERNANCE", "2099-01-01T00:00:00+02:00"),
        ("GOVERNANCE", FUTURE),
        ("GOVERNANCE", "2000-01-01T00:00:00Z"),
    ):
        yield (
            "idle-input",
            locked,
            Request("PUT -2/k", {"x-amz-object-lock-mode": mode, "x-amz-object-lock-retain-until-date": until}, "x"),
        )
    yield "idle-input", locked, Request("PUT -2/k", {"x-amz-object-lock-legal-hold": "on"}, "x")


def signatures():
    for signed in ("version_2", "version_2_as_s3cmd", "without_hash", "host_only"):
        topic = "signature-2" if "2" in signed else "loose-signatures"
        for line in ("GET /k", "GET ^/", "GET /?prefix=d", "GET /k?tagging", "GET /k?a=b", "DELETE /k", "POST /a%20b?uploads"):
            yield topic, Request(line, signed=signed)
        yield topic, put({"content-type": "a/b", "x-amz-meta-a": "b"}, signed=signed), READ
    for signed in ("an_hour_ago", "version_2_an_hour_ago", "link_for_a_year"):
        yield SAME, Request("GET /k", signed=signed)
    yield "signature-2", Request("GET /k?a=b", signed="version_2_link")
    additions = {
        SAME: "content-type: a/b",
        "loose-signatures": """
            x-amz-acl: public-read
            x-amz-acl: private
            x-amz-user-agent: a
            x-amz-checksum-crc32: poTHxg==
            x-amz-checksum-crc32: AAAAAA==""",
        "unsigned-input": """
            x-amz-meta-a: b
            x-amz-tagging: a=b""",
    }
    queries = {
        SAME: "x-amz-meta-a=b x-amz-tagging=a%3Db x-amz-storage-class=REDUCED_REDUNDANCY x-amz-checksum-crc32=AAAAAA%3D%3D",
        "content-type": "Content-Type=a/b cache-control=x",
        "guarantees": "x-amz-server-side-encryption=nonsense x-amz-checksum-crc32=BBBBBA%3D%3D",
    }
    for signed in ("header", "link"):
        for topic, added in header_lines(additions):
            yield topic, put(signed=signed, unsigned=added), READ
        for topic, query in by_topic(queries):
            yield topic, put(query=f"?{query}", signed=signed), READ
    yield "loose-signatures", put(query="?x-amz-tagging=a", signed="link", unsigned={"x-amz-tagging": "a"}), READ
    yield "loose-signatures", put({"expect": "100-continue"}, unsigned={"expect": None})
    yield "loose-signatures", policy(), Request("GET /k", {"authorization": "Bearer x"}, signed="nothing")
    for value in ("", "Basic eDp5"):
        yield "loose-signatures", Request("GET /k", signed="link", unsigned={"authorization": value})


def extensions():
    files = {"new": BODY, "./sub/b": b"", "/rooted": b"x", "folder/": b"", "./": b"", "猫/" + "long/" * 30 + "c": bytes(70_000)}
    for layout in (tarfile.PAX_FORMAT, tarfile.GNU_FORMAT, tarfile.USTAR_FORMAT):
        yield "snowball", Request("PUT /in/a.tar", EXTRACT, archive(files, layout)), READ
    small = archive({"new": BODY, "folder/": b""})
    for headers in (
        {"x-amz-meta-minio-snowball-prefix": "p"},
        {"x-amz-meta-minio-snowball-prefix": "/p/"},
        {"x-amz-meta-minio-snowball-ignore-dirs": "true"},
        {"x-amz-meta-a": "b", "content-type": "a/b", "x-amz-tagging": "a=b"},
        {"x-amz-meta-snowball-auto-extract": "false"},
        {"x-amz-storage-class": "REDUCED_REDUNDANCY"},
    ):
        yield "snowball", Request("PUT /a.tar", EXTRACT | headers, small), READ
    described = archive({"new": BODY}, records={"minio.metadata.Content-Type": "a/b", "minio.metadata.X-Amz-Meta-A": "b"})
    for body in (gzip.compress(small), described, b"x" * 600, b"", archive({"../up": BODY}), archive({"a//b/../c": BODY})):
        yield "snowball", Request("PUT /a.tar", EXTRACT, body), READ
    yield "archives", Request("PUT /a.tar", EXTRACT, bz2.compress(small))
    yield "archives", Request("PUT /a.tar", EXTRACT, small, "link")
    zipped = io.BytesIO()
    with zipfile.ZipFile(zipped, "w") as writer:
        writer.writestr("inner", BODY)
    for line in ("GET /a.zip/inner", "GET ?list-type=2&prefix=a.zip/"):
        yield "extensions", Request("PUT /a.zip", body=zipped.getvalue()), Request(line, {"x-minio-extract": "true"})
    for target in ("", "/dir", "/dir/"):
        yield "extensions", Request(f"DELETE {target}", {"x-minio-force-delete": "true"})
    formats = element("InputSerialization", "<CSV/>") + element("OutputSerialization", "<CSV/>")
    select = element("SelectObjectContentRequest", formats, Expression="select * from s3object", ExpressionType="SQL")
    yield "extensions", Request("POST /k?select&select-type=2", body=select)


GENERATORS = (
    keys,
    writes,
    conditions,
    reads,
    parameters,
    listings,
    copies,
    uploads,
    documents,
    settings,
    buckets,
    signatures,
    extensions,
)
