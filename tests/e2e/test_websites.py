"""Buckets as websites, as docs/use/websites.md describes them. tests/console/test_website_in_browser.py has the browser."""

import http.client
import ssl
import subprocess
import time

import boto3
import botocore.config
import botocore.exceptions
import pytest

from buckets import Bucket, refused
from copying import running_clusters
from harness import REGION, Access, Server, free_port, noise, wait_for
from identities import new_account, policy, statement, unique
from mounts import Tree, in_both_modes, race, tree_of_old_store
from old_stores import follow, migrate
from raw import Answer, Raw
from remotes import Store, running_source
from tenants import Caller

long = pytest.mark.long
in_both_kinds = pytest.mark.parametrize("kind", ["flat", "tree"])
DOMAIN = "sites.test"
INDEX = {"IndexDocument": {"Suffix": "index.html"}}
DOCUMENTS = INDEX | {"ErrorDocument": {"Key": "404.html"}}
PAGES = {"index.html": b"home", "guide/index.html": b"guide", "404.html": b"sorry"}


class Website(Bucket):
    """A bucket that exists already. Every visit goes to its server's port, whatever host it names."""

    def __init__(self, owner: Caller, name: str):
        self.owner, self.s3, self.name, self.host = owner, owner.principal.s3, name, f"{name}.{DOMAIN}"

    def publish(self) -> "Website":
        for key, body in PAGES.items():
            self.put(key, body, ContentType="text/html")
        self.allow("s3:GetObject", "s3:ListBucket")
        self.configure(**DOCUMENTS)
        return self

    def allow(self, *actions: str, more: tuple = ()) -> None:
        resources = [f"arn:aws:s3:::{self.name}", f"arn:aws:s3:::{self.name}/*"]
        self.put_bucket_policy(Policy=policy(statement(actions, resources, Principal="*"), *more))

    def configure(self, **configuration) -> None:
        self.put_bucket_website(WebsiteConfiguration=configuration)

    def configuration(self) -> dict:
        return {name: value for name, value in self.get_bucket_website().items() if name != "ResponseMetadata"}

    def visit(self, target: str, method: str = "GET", **headers: str) -> Answer:
        flags = self.owner.server.extra
        port = Raw(Access(flags[flags.index("--website-addr") + 1], "", ""))
        headers = {"host": self.host} | {name.replace("_", "-"): value for name, value in headers.items()}
        return port.exchange(method, target, headers, b"")

    def shows(self, target: str, **more: str) -> tuple:
        """The status, and the place of a redirect or else the body."""
        answer = self.visit(target, **more)
        return answer.status, answer.headers.get("location", answer.body)


def new_website(owner: Caller, kind: str = "flat", name: str = "") -> Website:
    owner.bixi("bucket", "create", name := name or unique("site"), "--kind", kind)
    return Website(owner, name).publish()


def rule(prefix: str = "", error: str = "", **redirect: str) -> dict:
    condition = {name: text for name, text in {"KeyPrefixEquals": prefix, "HttpErrorCodeReturnedEquals": error}.items() if text}
    return {"Redirect": redirect} | ({"Condition": condition} if condition else {})


def website_flags() -> tuple:
    return "--website-addr", f"127.0.0.1:{free_port()}", "--website-domain", DOMAIN


@pytest.fixture(scope="module")
def root(tmp_path_factory):
    folder = tmp_path_factory.mktemp("server")
    (folder / "bixi.toml").write_text("[s3]\naccess_log_period_s = 1\n")
    with running_source(folder, "--config", str(folder / "bixi.toml"), "--threads", "2", *website_flags()) as root:
        yield root
        root.assert_sound()


@pytest.fixture(scope="module")
def clusters(tmp_path_factory):
    with running_clusters(tmp_path_factory.mktemp("server-copies")) as clusters:
        yield clusters


@pytest.fixture
def kind() -> str:
    return "flat"


@pytest.fixture
def site(root, kind) -> Website:
    return new_website(root, kind)


@pytest.fixture
def tree(root, request):
    with Tree(root.server, request.param) as tree:
        yield tree


@pytest.mark.parametrize("kind", ["flat", pytest.param("tree", marks=long)])
def test_a_website_has_index_documents_an_error_document_and_redirects(site):
    site.put("moved", b"", WebsiteRedirectLocation="/guide/")
    assert site.shows("/") == (200, b"home") and site.visit("/").headers["content-type"] == "text/html"
    assert site.shows("/guide/") == site.shows("/guide/index.html") == (200, b"guide")
    assert site.shows("/guide") == (302, "/guide/")
    assert site.shows("/moved") == (301, "/guide/")
    assert site.shows("/missing") == site.shows("/missing/") == site.shows("/index.html/") == (404, b"sorry")
    site.delete_bucket_policy()
    assert site.visit("/").status == 403


@long
def test_the_host_name_chooses_the_bucket(root, site):
    for host in (f"{site.name}.localhost", f"{site.host}:9080", site.host.upper(), f"{site.host}.", site.name):
        assert site.shows("/", host=host) == (200, b"home"), host
    new_website(root, name="www.example.test").put("index.html", b"own domain")
    for host in ("www.example.test", "WWW.example.test:80", f"www.example.test.{DOMAIN}"):
        assert site.shows("/", host=host) == (200, b"own domain"), host
    for host in (DOMAIN, "localhost", "127.0.0.1", "[::1]:80", f"{site.name}.other.test", f"{site.name}{DOMAIN}", f"a.{site.host}"):
        for path in ("/", f"/{site.name}/index.html"):
            answer = site.visit(path, host=host)
            assert (answer.status, answer.headers["x-amz-error-code"]) == (404, "NoSuchBucket"), host
    for host in ("", f"user@{site.host}", f"{site.host}/path", "<b>"):
        assert site.visit("/", host=host).status == 400, host


@long
def test_the_s3_port_serves_no_website_and_a_website_no_console(root, site):
    site.put("moved", b"body", WebsiteRedirectLocation="/")
    assert site.read("moved") == b"body"
    refused("NoSuchKey", site.read, "guide/")
    for path in ("/console/session", "/v1/status", "/metrics", "/health/ready", "/minio/health/live"):
        assert site.shows(path) == (404, b"sorry"), path
    assert Raw(Access(root.server.admin, "", "")).exchange("GET", "/guide/", {"host": site.host}, b"").body != b"guide"


@long
@in_both_kinds
def test_only_what_anonymous_callers_may_read_is_served(site):
    site.put("hr/index.html", b"secret")
    site.put("hr/moved", b"", WebsiteRedirectLocation="/secret")
    site.put("tagged", b"secret", Tagging="class=secret")
    is_secret = {"StringEquals": {"s3:ExistingObjectTag/class": "secret"}}
    denials = (
        statement("s3:GetObject", f"arn:aws:s3:::{site.name}/hr/*", "Deny", Principal="*"),
        statement("s3:GetObject", f"arn:aws:s3:::{site.name}/*", "Deny", Principal="*", Condition=is_secret),
    )
    site.allow("s3:GetObject", more=denials)
    site.owner.bixi("bucket", "snapshot", f"{site.name}@now")
    for path in ("/missing", "/hr", "/hr/", "/hr/moved", "/%68r%2Findex.html", "/tagged", "/.snap/now/hr/"):
        assert site.shows(path) == (403, b"sorry"), path
    for path in ("/guide/../hr/", "//hr/", "/./hr/", "/guide/%2e%2e/hr/", "/%00", "/%ff", "/" + "k" * 1020 + "/", "/" + "k" * 2000):
        assert site.visit(path).status in (400, 403), path
    assert site.shows("/guide") == (302, "/guide/")
    site.configure(**INDEX, ErrorDocument={"Key": "hr/index.html"})
    assert site.visit("/missing").status == 403 and b"secret" not in site.visit("/missing").body
    site.put_public_access_block(PublicAccessBlockConfiguration={"RestrictPublicBuckets": True})
    assert site.visit("/").status == 403


@long
def test_acls_and_the_conditions_of_a_policy_count_as_on_the_s3_port(site):
    conditions = {"StringLike": {"aws:Referer": "http://friend.test/*"}, "IpAddress": {"aws:SourceIp": "127.0.0.0/8"}}
    site.put_bucket_policy(Policy=policy(statement("s3:GetObject", f"arn:aws:s3:::{site.name}/*", Principal="*", Condition=conditions)))
    assert (site.visit("/").status, site.visit("/", referer="http://friend.test/a").status) == (403, 200)
    site.put_bucket_ownership_controls(OwnershipControls={"Rules": [{"ObjectOwnership": "ObjectWriter"}]})
    site.put_object_acl(Key="index.html", ACL="public-read")
    assert (site.visit("/").status, site.visit("/guide/").status) == (200, 403)


@long
def test_signatures_and_parameters_are_ignored_and_nothing_is_listed_or_written(root, site):
    site.allow("s3:*")
    site.set_versioning("Enabled")
    site.put("index.html", b"current", ContentType="text/plain")
    site.delete_object(Key="guide/index.html")
    for query in ("versionId=null", "list-type=2", "acl", "policy", "partNumber=9", "response-content-type=a/b", "X-Amz-Signature=0", "%ff"):
        answer = site.visit(f"/?{query}", authorization="Basic YTpi")
        assert (answer.status, answer.body, answer.headers["content-type"]) == (200, b"current", "text/plain"), query
    assert site.shows("/guide/") == site.shows("/guide/index.html?versionId=null") == (404, b"sorry")
    versions = site.versions()
    assert {site.visit(path, method).status for method in ("PUT", "POST", "DELETE") for path in ("/", "/index.html")} == {405}
    assert site.versions() == versions
    site.delete_bucket_policy()
    raw, host = root.principal.raw, {"host": site.host}
    assert site.visit(raw.presigned("GET", "/index.html", headers=host)).status == 403
    assert site.visit("/index.html", **raw.signed("GET", "/index.html", (), host, b"")).status == 403


@long
def test_without_an_error_document_an_error_is_a_page_that_repeats_nothing(site):
    site.delete_object(Key="404.html")
    for configuration in (DOCUMENTS, INDEX):
        site.configure(**configuration)
        answer = site.visit("/%3Cscript%3E")
        assert (answer.status, answer.headers["content-type"]) == (404, "text/html; charset=utf-8")
        assert b"NoSuchKey" in answer.body and b"script" not in answer.body


@long
def test_the_redirect_to_a_folder_is_encoded_and_stays_on_its_host(site):
    for folder in ("a b?/猫", "/other.test", "\\other.test", "line\r\nbreak"):
        site.put(f"{folder}/index.html", b"found")
    for path in ("/a%20b%3F/%E7%8C%AB", "//other.test", "/%5Cother.test", "/line%0D%0Abreak"):
        status, place = site.shows(path)
        assert status == 302 and place[0] == "/" and place[1] not in "/\\" and site.shows(place) == (200, b"found")
    site.put("guide", b"object")
    site.put("guide/", b"")
    site.put("c++", b"plus")
    assert [site.visit(path).body for path in ("/guide", "/guide/", "/c++")] == [b"object", b"guide", b"plus"]


@long
@in_both_kinds
def test_an_object_redirects_to_a_path_or_a_url_and_its_copy_does_not(site):
    for place in ("/guide/#top", "http://other.test/", "https://other.test/a%20b?c=d"):
        site.put("old/index.html", b"body", WebsiteRedirectLocation=place)
        assert site.shows("/old/") == site.shows("/old/index.html", method="HEAD") == (301, place)
        assert site.head_object(Key="old/index.html")["WebsiteRedirectLocation"] == place
    for place in ("guide", "javascript:alert(1)", "ftp://other.test/", "/" + "k" * 2048):
        refused("InvalidRedirectLocation", site.put, "bad", WebsiteRedirectLocation=place)
    site.copy_object(Key="copy", CopySource=f"{site.name}/old/index.html")
    assert site.shows("/copy") == (200, b"body")
    site.copy_object(Key="copy", CopySource=f"{site.name}/copy", WebsiteRedirectLocation="/new")
    site.upload("parts", b"part", WebsiteRedirectLocation="/new")
    assert site.shows("/copy") == site.shows("/parts") == (301, "/new")


@long
def test_an_object_redirects_also_a_browser_that_has_it_cached_or_asks_for_a_range(site):
    etag = site.visit("/").headers["etag"]
    site.copy_object(Key="index.html", CopySource=f"{site.name}/index.html", WebsiteRedirectLocation="/new")
    site.put("film", b"", WebsiteRedirectLocation="/new")
    assert [site.visit("/", if_none_match=etag).status, site.visit("/film", range="bytes=100-").status] == [301, 301]


@long
def test_the_first_routing_rule_that_matches_redirects(site):
    rules = [
        rule("guide/old", ReplaceKeyWith="gone.html", HttpRedirectCode="307"),
        rule("guide/", ReplaceKeyPrefixWith="manual/"),
        rule("guide/never", ReplaceKeyWith="never"),
        rule("v1/", ReplaceKeyPrefixWith=""),
        rule("猫", HostName="other.test:8443", Protocol="https"),
        rule("images/", "404", HostName="resizer.test", HttpRedirectCode="302"),
        rule(error="403", ReplaceKeyPrefixWith="#!/"),
    ]
    site.configure(**DOCUMENTS, RoutingRules=rules)
    assert site.configuration() == DOCUMENTS | {"RoutingRules": rules}
    site.put("images/there")
    expected = {
        "/guide/older": (307, f"http://{site.host}/gone.html"),
        "/guide/index.html": (301, f"http://{site.host}/manual/index.html"),
        "/guide/never": (301, f"http://{site.host}/manual/never"),
        "/v1/a%20b%3F%0D%0A": (301, f"http://{site.host}/a%20b%3F%0D%0A"),
        "/%E7%8C%AB/1": (301, "https://other.test:8443/%E7%8C%AB/1"),
        "/images/there": (200, b"x"),
        "/images/missing": (302, "http://resizer.test/images/missing"),
        "/missing": (404, b"sorry"),
    }
    assert {path: site.shows(path) for path in expected} == expected
    assert site.shows("/v1/", host=f"{site.host}:9080") == (301, f"http://{site.host}:9080/")
    site.delete_bucket_policy()
    assert site.shows("/guide/older") == expected["/guide/older"]
    assert site.shows("/images/missing") == (301, f"http://{site.host}/#!/images/missing")


@long
def test_all_requests_can_be_redirected_to_the_same_path_at_another_host(site):
    site.delete_bucket_policy()
    for more, scheme in (({}, "http"), ({"Protocol": "https"}, "https")):
        site.configure(RedirectAllRequestsTo={"HostName": "other.test", **more})
        for path in ("/", "/index.html", "/guide", "/a%20b/?c=d%26e&f"):
            assert site.shows(path) == (301, f"{scheme}://other.test{path}")


@long
@pytest.mark.parametrize(("path", "place"), [("/guide", "/guide/"), ("/ruled", "/new"), ("/moved", "/new")])
def test_a_redirect_keeps_the_query(site, path, place):
    site.configure(**INDEX, RoutingRules=[rule("ruled", ReplaceKeyWith="new")])
    site.put("moved", WebsiteRedirectLocation="/new")
    assert site.visit(f"{path}?a=b%20c&d").headers["location"].removeprefix(f"http://{site.host}") == f"{place}?a=b%20c&d"
    assert site.visit(f"{path}?").headers["location"].removeprefix(f"http://{site.host}") == place


@long
@pytest.mark.parametrize(("host", "written"), [("other.test/docs", "other.test/docs"), ("other.test:81/a b/猫", "other.test:81/a%20b/%E7%8C%AB")])
def test_the_host_name_of_a_redirect_may_have_a_path(site, host, written):
    for configuration in {"RedirectAllRequestsTo": {"HostName": host}}, INDEX | {"RoutingRules": [rule(HostName=host)]}:
        site.configure(**configuration)
        assert site.configuration() == configuration
        assert site.shows("/guide?a") == (301, f"http://{written}/guide?a")


@long
def test_an_invalid_configuration_is_refused_and_leaves_the_old_one(root, site):
    invalid_rules = [
        rule(),
        rule(ReplaceKeyWith="a", ReplaceKeyPrefixWith="b"),
        rule(Protocol="ftp"),
        *[rule(HostName=host) for host in ("http://other.test", "/a", "me@other.test/a", "a b", "a\r\nb", "other.test/a\r\nb")],
        *[rule(HttpRedirectCode=code) for code in ("200", "300", "404", "many")],
        *[rule(error=code, HostName="other.test") for code in ("200", "600", "many")],
        rule(HostName="other.test") | {"Condition": {}},
    ]
    most = [rule(f"{number}/", ReplaceKeyWith=f"<{number}>&") for number in range(50)]
    for configuration in [
        {},
        {"ErrorDocument": {"Key": "404.html"}},
        *[{"IndexDocument": {"Suffix": suffix}} for suffix in ("", "a/index.html")],
        INDEX | {"RedirectAllRequestsTo": {"HostName": "other.test"}},
        {"RedirectAllRequestsTo": {"HostName": ""}},
        INDEX | {"RoutingRules": [*most, most[0]]},
        *[INDEX | {"RoutingRules": [invalid]} for invalid in invalid_rules],
    ]:
        with pytest.raises(botocore.exceptions.ClientError, match="InvalidArgument|InvalidRequest|MalformedXML"):
            site.configure(**configuration)
    for body in (b"", b"<a/>", b"<WebsiteConfiguration>", b"<WebsiteConfiguration><Other/></WebsiteConfiguration>"):
        assert root.principal.raw.send("PUT", f"/{site.name}", [("website", "")], body=body).status == 400
    assert site.configuration() == DOCUMENTS
    site.configure(**INDEX, RoutingRules=most)
    assert site.configuration()["RoutingRules"] == most and site.visit("/49/").status == 301


@long
def test_a_deleted_configuration_ends_the_website_within_two_seconds(site):
    assert {site.visit("/").status for _ in range(8)} == {200}
    for _ in range(2):
        site.delete_bucket_website()
    refused("NoSuchWebsiteConfiguration", site.get_bucket_website)
    time.sleep(2)
    assert {site.visit("/index.html").headers["x-amz-error-code"] for _ in range(8)} == {"NoSuchWebsiteConfiguration"}


@long
@in_both_kinds
def test_ranges_and_conditions_apply_to_a_page_but_not_to_the_error_document(site):
    site.put("film", body := noise("film", 300_000), CacheControl="max-age=5")
    head = site.visit("/film", "HEAD").headers
    assert (head["content-length"], head["cache-control"]) == ("300000", "max-age=5")
    assert site.shows("/film", range="bytes=70000-") == (206, body[70_000:])
    assert site.shows("/film", range="bytes=0-1", if_range='"other"') == (200, body)
    assert site.shows("/film", if_none_match=head["etag"]) == site.shows("/film", if_modified_since=head["last-modified"]) == (304, b"")
    assert (site.visit("/film", if_match='"other"').status, site.visit("/film", range="bytes=300000-").status) == (412, 416)
    assert site.shows("/", range="bytes=-2") == (206, b"me")
    assert site.shows("/missing", range="bytes=0-1", if_none_match="*") == (404, b"sorry")
    assert site.shows("/guide", range="bytes=99-", if_none_match="*") == (302, "/guide/")


@long
def test_another_origin_reads_a_website_only_by_its_cors_rules(site):
    friend, allowed = "http://friend.test", "access-control-allow-origin"
    assert allowed not in site.visit("/", origin=friend).headers
    site.put_bucket_cors(CORSConfiguration={"CORSRules": [{"AllowedOrigins": [friend], "AllowedMethods": ["GET"]}]})
    for origin, status, header in ((friend, 200, friend), ("http://stranger.test", 403, None)):
        assert site.visit("/", "OPTIONS", origin=origin, access_control_request_method="GET").status == status
        assert {site.visit(path, origin=origin).headers.get(allowed) for path in ("/", "/guide", "/missing")} == {header}


@long
def test_the_dialect_of_minio_opens_no_website_to_other_origins(tmp_path):
    with running_source(tmp_path, "--s3-compatibility", "minio", *website_flags()) as root:
        site = new_website(root)
        site.put("moved", WebsiteRedirectLocation="/")
        assert site.shows("/moved") == (301, "/")
        assert "access-control-allow-origin" not in site.visit("/", origin=f"http://other.{DOMAIN}").headers


@long
def test_websites_use_the_certificate_of_the_s3_port(tmp_path):
    line = "openssl req -x509 -newkey rsa:2048 -nodes -keyout key -out pem -subj /CN=sites -addext subjectAltName=IP:127.0.0.1"
    subprocess.run(line.split(), cwd=tmp_path, check=True, capture_output=True)
    flags, certificate = website_flags(), str(tmp_path / "pem")
    server = Server(tmp_path, dirs=1, extra=(*flags, "--tls-cert", certificate, "--tls-key", str(tmp_path / "key")))
    server.start()
    try:
        keys = {"aws_access_key_id": server.access.access_key, "aws_secret_access_key": server.access.secret_key}
        config = botocore.config.Config(proxies={})
        bucket = Bucket(boto3.client("s3", REGION, endpoint_url=f"https://{server.s3}", verify=certificate, config=config, **keys))
        bucket.put_bucket_website(WebsiteConfiguration={"RedirectAllRequestsTo": {"HostName": "other.test"}})
        connection = http.client.HTTPSConnection(flags[1], context=ssl.create_default_context(cafile=certificate))
        connection.request("GET", "/page", headers={"host": bucket.name})
        assert connection.getresponse().headers["location"] == "https://other.test/page"
        connection.close()
    finally:
        assert server.stop() == 0


@long
@in_both_modes
def test_a_mount_edits_the_pages_of_a_tree(root, tree):
    site, top = Website(root, tree.name).publish(), tree.mount().path
    (top / "index.html").write_bytes(b"edited")
    (top / "guide").rename(top / "manual")
    (top / "news").mkdir()
    assert site.shows("/news") == site.shows("/news/") == site.shows("/guide/") == (404, b"sorry")
    (top / "news/index.html").write_bytes(b"news")
    (top / "style.css").write_bytes(b"p {}")
    assert [site.visit(path).body for path in ("/", "/manual/", "/news/")] == [b"edited", b"guide", b"news"]
    types = [site.visit(path).headers["content-type"].split(";")[0] for path in ("/", "/news/", "/style.css")]
    assert types == ["text/html", "text/html", "text/css"], "a browser downloads a page of another type"


@long
def test_encrypted_objects_are_served_unless_the_customer_has_the_key(site):
    for method in ("AES256", "aws:kms"):
        site.put("page", b"text", ServerSideEncryption=method)
        assert site.shows("/page") == (200, b"text")
    digest = site.put_object(Key="page", Body=b"text", SSECustomerAlgorithm="AES256", SSECustomerKey=b"\0" * 32)["SSECustomerKeyMD5"]
    key = {"algorithm": "AES256", "key": "A" * 43 + "=", "key-md5": digest}
    headers = {f"x-amz-server-side-encryption-customer-{name}": value for name, value in key.items()}
    assert site.visit("/page").status == site.visit("/page", **headers).status == 400


@long
def test_cold_objects_are_served_unless_they_are_archived(clusters, tmp_path):
    with running_source(tmp_path, *website_flags()) as root:
        site, store, body = new_website(root), Store(clusters.far.server.access, tmp_path), noise("cold", 100_000)
        root.bixi("remote", "add", "cold", store.url, *store.with_secret)
        for name in ("STANDARD_IA", "DEEP_ARCHIVE"):
            root.bixi("class", "set", name, "--remote", "cold")
            site.put(name, body, StorageClass=name)
        wait_for("they have moved", lambda: root.bixi("class", "list")["tiers"][0]["stored_bytes"] == 2 * len(body), pause=0.3)
        assert (site.shows("/STANDARD_IA"), site.shows("/DEEP_ARCHIVE")) == ((200, body), (403, b"sorry"))


@long
def test_visits_are_billed_to_the_owner_and_appear_in_its_access_log(root):
    def logged() -> list:
        return [line for key in logs.names() for line in logs.read(key).decode().splitlines() if "visitor" in line]

    def billed_bytes() -> int:
        lines = tenant.bixi("usage", "report", "--from", "1d", "--by", "resource")["lines"]
        return sum(line["bytes_out"] for line in lines if line["resource"] == site.name)

    tenant = Caller(root.server, new_account(root.server))
    site, logs = new_website(tenant), Bucket(tenant.principal.s3)
    for key in ("film", "404.html"):
        site.put(key, bytes(100_000))
    site.put_bucket_logging(BucketLoggingStatus={"LoggingEnabled": {"TargetBucket": logs.name, "TargetPrefix": ""}})
    statuses = {path: site.visit(path, user_agent="visitor").status for path in ("/film", "/guide", "/missing")}
    wait_for("each visit has a line", lambda: len(logged()) == 3, pause=0.3)
    assert all(f'"GET {path} HTTP/1.1" {status} ' in "".join(logged()) for path, status in statuses.items()), logged()
    assert 200_000 <= billed_bytes() < 210_000


@long
def test_visits_count_for_the_limits_of_the_owner_and_end_with_its_suspension(root):
    def is_slowed() -> bool:
        return 503 in race(["/"] * 12, lambda _, path: site.visit(path).status)

    tenant = Caller(root.server, new_account(root.server))
    site, redirecting = new_website(tenant), new_website(tenant)
    redirecting.configure(RedirectAllRequestsTo={"HostName": "other.test"})
    root.bixi("account", "suspend", tenant.name)
    assert (site.visit("/").status, redirecting.visit("/").status) == (403, 403) and site.visit("/").body != b"sorry"
    root.bixi("account", "resume", tenant.name)
    wait_for("it is served again", lambda: site.shows("/") == (200, b"home"))
    root.bixi("quota", "set", "--account", tenant.name, "--requests", 2)
    wait_for("visitors are told to slow down", is_slowed)


@long
@in_both_kinds
def test_clones_backups_the_second_site_and_a_migration_keep_the_website(root, clusters, kind):
    east, site = clusters.east, new_website(clusters.east, kind)
    configuration = DOCUMENTS | {"RoutingRules": [rule("old/", "404", ReplaceKeyPrefixWith=""), rule("a&b", Protocol="https")]}
    site.configure(**configuration)
    site.put("moved", WebsiteRedirectLocation="/guide/")
    east.bixi("bucket", "clone", site.name, clone := unique("clone"))
    clusters.back_up(site.name)
    clusters.west.catch_up(site.name)
    migrate(root.server, east.server.access, site)
    migrated = Website(root, site.name)
    for copy in (Website(east, clone), Website(east, east.restored(site.name)), Website(clusters.west, site.name), migrated):
        assert copy.configuration() == configuration
        assert copy.head_object(Key="moved")["WebsiteRedirectLocation"] == "/guide/"
    assert (migrated.shows("/"), migrated.shows("/moved")) == ((200, b"home"), (301, "/guide/"))


@long
def test_a_website_serves_the_pages_that_its_migration_has_not_brought_yet(root, clusters):
    old = new_website(clusters.far)
    old.put("moved", WebsiteRedirectLocation="/guide/")
    site = Website(root, old.name)
    site.create_bucket()
    follow(root.server, clusters.far.server.access, old)
    site.allow("s3:GetObject", "s3:ListBucket")
    site.configure(**DOCUMENTS)
    expected = {"/": (200, b"home"), "/guide": (302, "/guide/"), "/moved": (301, "/guide/"), "/missing": (404, b"sorry")}
    assert {path: site.shows(path) for path in expected} == expected


@long
def test_a_website_is_refused_until_the_cluster_is_finalized(tmp_path):
    with tree_of_old_store(tmp_path, 23) as tree:
        bucket = Bucket(tree.server.client())
        with pytest.raises(botocore.exceptions.ClientError, match="NotImplemented.*bixi cluster finalize"):
            bucket.put_bucket_website(WebsiteConfiguration=INDEX)
        refused("NoSuchWebsiteConfiguration", bucket.get_bucket_website)
        bucket.delete_bucket_website()
        tree.run("cluster", "finalize")
        bucket.put_bucket_website(WebsiteConfiguration=INDEX)
