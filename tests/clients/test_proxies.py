"""Behind a proxy: whose word counts for the scheme and the address of a request."""

import json

import pytest

from buckets import Bucket
from identities import Principal, policy, serve, statement
from raw import Raw

HTTPS = {"x-forwarded-proto": "https"}
CUSTOMER_KEY = {
    "x-amz-server-side-encryption-customer-algorithm": "AES256",
    "x-amz-server-side-encryption-customer-key": "AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA=",
    "x-amz-server-side-encryption-customer-key-md5": "cLyPS3KoaSFGi/joRB3OUQ==",
}


@pytest.fixture(scope="module")
def trusting(tmp_path_factory):
    folder = tmp_path_factory.mktemp("trusting")
    settings = 'trusted_proxies = ["127.0.0.1", "198.51.100.0/24"]\nsse_c_needs_tls = true'
    yield from serve(folder, settings, "--audit-dir", str(folder / "audit"))


@pytest.fixture(scope="module")
def wary(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("wary"), 'trusted_proxies = ["198.51.100.0/24"]')


def guarded(server, condition: dict):
    """Returns a function that reads, with these headers, an object under a Deny with the condition."""
    bucket = Bucket(server.client())
    bucket.put("key")
    bucket.put_bucket_policy(Policy=policy(statement("s3:GetObject", effect="Deny", Principal="*", Condition=condition)))
    return lambda headers: Raw(server.access).send("GET", f"/{bucket.name}/key", headers=headers).status


def test_a_trusted_proxy_states_the_scheme(trusting, wary):
    plain = {"Bool": {"aws:SecureTransport": "false"}}
    read = guarded(trusting, plain)
    assert [read(HTTPS), read({}), read({"x-forwarded-proto": "https, http"})] == [200, 403, 403]
    assert guarded(wary, plain)(HTTPS) == 403


def test_a_trusted_proxy_states_the_address(trusting, wary):
    outside = {"NotIpAddress": {"aws:SourceIp": "192.0.2.0/24"}}
    read = guarded(trusting, outside)
    hops = {"192.0.2.7": 200, "192.0.2.7, 198.51.100.1": 200, "192.0.2.7, 203.0.113.9": 403, "192.0.2.7, unknown": 403}
    assert {chain: read({"x-forwarded-for": chain}) for chain in hops} == hops
    assert guarded(wary, outside)({"x-forwarded-for": "192.0.2.7"}) == 403


def test_the_audit_log_names_the_client_behind_the_proxy(trusting):
    assert Raw(trusting.access).send("PUT", "/audited", headers={"x-forwarded-for": "192.0.2.8"}).status == 200
    records = [json.loads(line) for path in (trusting.folder / "audit").glob("*.jsonl") for line in path.read_text().splitlines()]
    assert [record["source"] for record in records if record.get("resource") == "audited"] == ["192.0.2.8"]


def test_a_customer_key_needs_tls_up_to_the_proxy(trusting):
    root = Principal(trusting.access)
    path = f"/{Bucket(root.s3).name}/key"
    assert root.raw.send("PUT", path, headers=CUSTOMER_KEY).status == 400
    assert root.raw.send("PUT", path, headers=CUSTOMER_KEY | HTTPS).status == 200
