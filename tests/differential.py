"""Sends the same requests to several S3 stores, and reduces each store's answers to what an application would notice.

The requests themselves are in odd_requests.py.
"""

import base64
import dataclasses
import datetime
import email.utils
import hashlib
import hmac
import itertools
import json
import re
import urllib.parse
import xml.etree.ElementTree

import raw
from harness import Access
from raw import Answer, Raw

BODY = b"0123456789"
ETAG = hashlib.md5(BODY).hexdigest()
# The statuses on which applications branch. Every other failure counts as one and the same refusal.
TELLING = (304, 404, 409, 412, 416)
SHOWN_HEADERS = (
    "x-amz-meta-|content-(type|disposition|encoding|language|range)|cache-control|expires|x-amz-(storage-class|tagging-count)"
)
SHOWN_ELEMENTS = ("Key", "Value", "CommonPrefixes/{*}Prefix", "IsTruncated", "Error/{*}Code", "PartNumber", "Status", "UserTags")
SIGNED_BY_VERSION_2 = (
    "acl|delete|legal-hold|lifecycle|location|partNumber|policy|response-.*|retention|tagging|upload(Id|s)|version(Id|ing|s)"
)


@dataclasses.dataclass
class Request:
    """`line` is a method and what follows the bucket in the URL, or with `^` the whole path.

    BUCKET stands for the bucket's name, UPLOAD for the id of the last upload, and VERSION for the last version id.
    """

    line: str
    headers: dict = dataclasses.field(default_factory=dict)
    body: bytes | str = b""
    # The method of `Message` that signs it, without `sign_`.
    signed: str = "header"
    user: str = "root"
    # Headers that are set after signing. None removes one.
    unsigned: dict = dataclasses.field(default_factory=dict)
    # A pattern for further parts of the response that are compared.
    shows: str = ""

    def __str__(self) -> str:
        more = (self.headers, self.body != BODY and self.body, self.signed != "header" and self.signed, self.unsigned)
        return " ".join(str(part)[:170] for part in (self.line, *more, self.user != "root" and self.user) if part)


def md5(body: bytes) -> str:
    return base64.b64encode(hashlib.md5(body).digest()).decode()


class Store:
    def __init__(self, **users: Access):
        self.users = users
        self.numbers = itertools.count()
        self.names = {}
        self.statuses = set()
        self.unchanged_bucket = self.new_bucket()

    def new_bucket(self) -> str:
        self.names["BUCKET"] = f"odd-{next(self.numbers)}"
        assert self.send(Request("PUT ")).status == 200
        for key in ("k", "dir/a"):
            assert self.send(Request(f"PUT /{key}", {"content-type": "text/plain"}, BODY)).status == 200
        return self.names["BUCKET"]

    def outcome(self, requests: list[Request]) -> list:
        """What the requests answer in a bucket with the keys `k` and `dir/a`, and what that holds afterwards."""
        if all(request.line.startswith(("GET", "HEAD", "OPTIONS")) for request in requests):
            self.names = {"BUCKET": self.unchanged_bucket}
        else:
            self.names = {"BUCKET": self.new_bucket()}
            requests = [*requests, Request("GET ?encoding-type=url", shows=r"<Size>(\d+)")]
        return [noticed(request, self.send(request)) for request in requests]

    def send(self, request: Request) -> Answer:
        method, _, target = self.filled(request.line).partition(" ")
        target = target[1:] if target.startswith("^") else f"/{self.names['BUCKET']}{target}"
        client = Raw(self.users[request.user])
        body = self.filled(request.body).encode() if isinstance(request.body, str) else request.body
        headers = {"host": client.access.host} | ({"content-md5": md5(body)} if isinstance(request.body, str) else {})
        headers = {name: self.filled(value) for name, value in (headers | request.headers).items() if value is not None}
        message = Message(client, method, target, headers, body)
        getattr(message, f"sign_{request.signed}")()
        sent = {name: value.encode() for name, value in (message.headers | request.unsigned).items() if value is not None}
        if "transfer-encoding" in sent:
            message.body = b"%x\r\n%s\r\n0\r\n\r\n" % (len(message.body), message.body)
        answer = client.exchange(method, message.target, sent, message.body)
        self.statuses.add(answer.status)
        if method == "POST" and (upload := re.search(rb"<UploadId>(.*?)<", answer.body)):
            self.names["UPLOAD"] = upload[1].decode()
        if "x-amz-version-id" in answer.headers:
            self.names["VERSION"] = answer.headers["x-amz-version-id"]
        return answer

    def filled(self, text: str) -> str:
        return re.sub("BUCKET|UPLOAD|VERSION", lambda name: self.names.get(name[0], "none"), text)


class Message:
    """A request on its way out, with the ways to sign it."""

    def __init__(self, client: Raw, method: str, target: str, headers: dict, body: bytes):
        self.client, self.method, self.target, self.headers, self.body = client, method, target, headers, body
        path, _, query = target.partition("?")
        self.path = urllib.parse.unquote(path)
        self.query = urllib.parse.parse_qsl(query, keep_blank_values=True)
        self.now = raw.utc_now()

    def sign_nothing(self):
        pass

    def sign_header(self):
        self.headers.setdefault("x-amz-content-sha256", hashlib.sha256(self.body).hexdigest())
        self.sign_without_hash()

    def sign_without_hash(self):
        self.headers["x-amz-date"] = raw.stamp(self.now)
        self.authorize(self.headers.get("x-amz-content-sha256", hashlib.sha256(self.body).hexdigest()))

    def sign_host_only(self):
        digest = hashlib.sha256(self.body).hexdigest()
        self.authorize(digest)
        self.headers |= {"x-amz-date": raw.stamp(self.now), "x-amz-content-sha256": digest}

    def sign_an_hour_ago(self):
        self.now -= datetime.timedelta(hours=1)
        self.sign_header()

    def authorize(self, digest: str):
        signature = self.client.signature(self.method, self.path, self.query, self.headers, digest, self.now, None)
        fields = f"Credential={self.credential()},SignedHeaders={';'.join(sorted(self.headers))},Signature={signature}"
        self.headers["authorization"] = f"AWS4-HMAC-SHA256 {fields}"

    def credential(self) -> str:
        return f"{self.client.access.access_key}/{raw.scope(self.now)}"

    def sign_small_chunks(self):
        self.headers["x-amz-content-sha256"] = "STREAMING-AWS4-HMAC-SHA256-PAYLOAD"
        self.headers["x-amz-decoded-content-length"] = str(len(self.body))
        self.sign_header()
        signature = self.headers["authorization"][-64:]
        chunks, self.body = [self.body[:3], self.body[3:6], self.body[6:], b""], b""
        for chunk in chunks:
            digests = [hashlib.sha256(part).hexdigest() for part in (b"", chunk)]
            lines = ["AWS4-HMAC-SHA256-PAYLOAD", raw.stamp(self.now), raw.scope(self.now), signature, *digests]
            signature = self.version_4("\n".join(lines))
            self.body += b"%x;chunk-signature=%s\r\n%s\r\n" % (len(chunk), signature.encode(), chunk)

    def sign_link(self, expires=300):
        self.target = self.client.presigned(self.method, self.path, expires, self.query, headers=self.headers)

    def sign_link_for_a_year(self):
        self.sign_link(365 * 86400)

    def sign_version_2(self):
        self.headers["date"] = email.utils.format_datetime(self.now, usegmt=True)
        self.headers["authorization"] = f"AWS {self.client.access.access_key}:{self.version_2(self.headers['date'])}"

    def sign_version_2_as_s3cmd(self):
        self.headers["x-amz-date"] = email.utils.format_datetime(self.now)
        self.headers["authorization"] = f"AWS {self.client.access.access_key}:{self.version_2('')}"

    def sign_version_2_an_hour_ago(self):
        self.now -= datetime.timedelta(hours=1)
        self.sign_version_2()

    def sign_version_2_link(self):
        expires = str(int(self.now.timestamp()) + 300)
        fields = {"AWSAccessKeyId": self.client.access.access_key, "Expires": expires, "Signature": self.version_2(expires)}
        self.target += ("&" if self.query else "?") + urllib.parse.urlencode(fields)

    def sign_form(self):
        """The headers become the fields. A field whose name begins with `~` has no condition in the policy."""
        host = self.headers.pop("host")
        fields = self.headers | {"x-amz-algorithm": "AWS4-HMAC-SHA256", "x-amz-credential": self.credential()}
        fields |= {"x-amz-date": raw.stamp(self.now)} | ({} if "~bucket" in fields else {"bucket": self.path.strip("/")})
        conditions = [["eq", f"${name}", value] for name, value in fields.items() if name[0] != "~" and name != "key"]
        policy = {"expiration": "2099-01-01T00:00:00.000Z", "conditions": [*conditions, ["starts-with", "$key", ""]]}
        fields["policy"] = base64.b64encode(json.dumps(policy).encode()).decode()
        fields["x-amz-signature"] = self.version_4(fields["policy"])
        opening = '--edge\r\nContent-Disposition: form-data; name="{}"{}\r\n\r\n'
        text = "".join(opening.format(name.lstrip("~"), "") + f"{value}\r\n" for name, value in fields.items())
        self.body = (text + opening.format("file", '; filename="f"')).encode() + self.body + b"\r\n--edge--\r\n"
        self.headers = {"host": host, "content-type": "multipart/form-data; boundary=edge"}

    def version_4(self, text: str) -> str:
        return raw.keyed(raw.signing_key(self.client.access.secret_key, self.now), text).hex()

    def version_2(self, date: str) -> str:
        signed = [
            f"{name}={value}" if value else name for name, value in sorted(self.query) if re.fullmatch(SIGNED_BY_VERSION_2, name)
        ]
        resource = self.target.partition("?")[0] + ("?" + "&".join(signed) if signed else "")
        own = [f"{name}:{value}" for name, value in sorted(self.headers.items()) if name.startswith("x-amz-")]
        lines = [self.method, self.headers.get("content-md5", ""), self.headers.get("content-type", ""), date, *own, resource]
        return base64.b64encode(hmac.digest(self.client.access.secret_key.encode(), "\n".join(lines).encode(), "sha1")).decode()


def noticed(request: Request, answer: Answer):
    """The status alone for a failure; for a success, a list that begins with it."""
    if answer.status >= 304:
        return answer.status if answer.status in TELLING else "refused"
    found = [200 if answer.status == 204 else answer.status]
    if request.shows:
        found += re.findall(request.shows, f"{answer.head}\n{answer.body.decode(errors='replace')}")
    if "last-modified" in answer.headers and "accept-ranges" in answer.headers and "attributes" not in request.line:
        shown = sorted(f"{name}: {value}" for name, value in answer.headers.items() if value and re.match(SHOWN_HEADERS, name))
        return [*found, *shown, answer.body]
    if answer.body.startswith(b"<"):
        root = xml.etree.ElementTree.fromstring(answer.body)
        decode = urllib.parse.unquote_plus if "encoding-type=" in request.line else str
        for path in SHOWN_ELEMENTS:
            found += sorted(decode(element.text or "") for element in root.iterfind(f".//{{*}}{path}"))
    return found
