"""Chromium visits a website, while it is signed in to the console of the same server."""

import pytest
from playwright.sync_api import expect

import harness
from browser_tab import Tab, new_context
from identities import policy, statement

pytestmark = pytest.mark.long
# The browser resolves only this name. The console has it too, which is the worst case: cookies do not tell ports apart.
HOST = "console.test"
SCRIPT = """
const attempt = async (work) => { try { return await work() } catch (error) { return error.name } };
async function reach(origin) {
  const send = (path, options) => fetch(origin + path, { credentials: "include", ...options }).then((reply) => reply.text());
  const frame = Object.assign(document.createElement("iframe"), { src: origin });
  await new Promise((loaded) => { frame.onload = loaded; document.body.append(frame) });
  const body = JSON.stringify({ user: "intruder" });
  await attempt(() => send("/v1/keys", { method: "POST", mode: "no-cors", body }));
  return {
    cookie: document.cookie,
    stored: Object.keys(localStorage),
    frame: await attempt(() => frame.contentWindow.localStorage.length),
    session: await attempt(() => send("/console/session")),
    read: await attempt(() => send("/v1/keys")),
    write: await attempt(() => send("/console/s3/intruder", { method: "PUT" })),
    own: await fetch("/console/session").then((reply) => reply.status),
  };
}
"""
FILES = {
    "index.html": '<link rel="stylesheet" href="site.css"><script src="site.javascript"></script><h1>Home</h1>'
    + "".join(f'<a href="{name}">{name}</a> ' for name in ("guide", "moved", "old/", "missing")),
    "guide/index.html": "<h1>Guide</h1>",
    "404.html": "<h1>Sorry</h1>",
    "site.css": "h1 { color: rgb(1, 2, 3) }",
    "site.javascript": SCRIPT,
}


@pytest.fixture
def website(new_server):
    """The server, and the origin of its website."""
    port = harness.free_port()
    server = new_server(dirs=1, extra=("--website-addr", f"127.0.0.1:{port}"))
    server.start()
    s3 = server.client()
    s3.create_bucket(Bucket=HOST)
    for key, text in FILES.items():
        s3.put_object(Bucket=HOST, Key=key, Body=text, ContentType=f"text/{key.split('.')[1]}")
    s3.put_object(Bucket=HOST, Key="moved", WebsiteRedirectLocation="/guide/")
    public = statement(["s3:GetObject", "s3:ListBucket"], [f"arn:aws:s3:::{HOST}", f"arn:aws:s3:::{HOST}/*"], Principal="*")
    s3.put_bucket_policy(Bucket=HOST, Policy=policy(public))
    rule = {"Condition": {"KeyPrefixEquals": "old/"}, "Redirect": {"ReplaceKeyPrefixWith": "guide/"}}
    configuration = {"IndexDocument": {"Suffix": "index.html"}, "ErrorDocument": {"Key": "404.html"}, "RoutingRules": [rule]}
    s3.put_bucket_website(Bucket=HOST, WebsiteConfiguration=configuration)
    return server, f"http://{HOST}:{port}"


@pytest.fixture
def context(browser):
    with new_context(browser) as context:
        yield context


def test_a_browser_shows_the_index_and_the_error_page_and_follows_redirects(website, context):
    (_, origin), page = website, context.new_page()
    for link in ("guide", "moved", "old/", "missing"):
        page.goto(origin)
        expect(page.get_by_role("heading", name="Home")).to_have_css("color", "rgb(1, 2, 3)")
        page.get_by_role("link", name=link).click()
        expect(page.get_by_role("heading")).to_have_text("Sorry" if link == "missing" else "Guide")
        assert page.url == origin + ("/missing" if link == "missing" else "/guide/")
    assert page.reload().status == 404


def test_the_script_of_a_website_cannot_reach_a_session_of_the_console(website, context):
    server, origin = website
    console = Tab(context.new_page(), f"http://{HOST}:{server.admin.split(':')[1]}")
    console.go("objects")
    console.sign_in(server.credentials())
    assert context.cookies(console.origin + "/console/session") and console.page.evaluate("localStorage.length")
    page = context.new_page()
    page.goto(origin)
    blocked = dict.fromkeys(("session", "read", "write"), "TypeError") | {"frame": "SecurityError"}
    assert page.evaluate("origin => reach(origin)", console.origin) == blocked | {"cookie": "", "stored": [], "own": 404}
    assert b"intruder" not in server.command("key", "list", check=True).stdout
    assert [row["Name"] for row in server.client().list_buckets()["Buckets"]] == [HOST]
    console.page.reload()
    expect(console.row(HOST)).to_be_visible()
