"""Chromium and servers for the console's tests. Every test also fails on a script error or a request to another host."""

import shutil

import pytest
from playwright.sync_api import expect, sync_playwright

import harness
from browser_tab import Tab

PATIENCE_MS = harness.PATIENCE * 1000


def pytest_itemcollected(item):
    """Chromium aborts its requests whenever an interface of the machine changes, and tests/faults creates some."""
    if "browser" in item.fixturenames:
        item.add_marker(pytest.mark.alone)


@pytest.fixture(scope="module")
def browser():
    path = shutil.which("chromium") or shutil.which("chromium-browser")
    assert path, "chromium is not on PATH: `make test` installs it"
    expect.set_options(timeout=PATIENCE_MS)
    flags = [
        "--disable-gpu",
        "--disable-quic",
        "--no-proxy-server",
        "--host-resolver-rules=MAP console.test 127.0.0.1, MAP * ~NOTFOUND, EXCLUDE 127.0.0.1",
    ]
    with sync_playwright() as playwright:
        browser = playwright.chromium.launch(executable_path=path, args=flags)
        yield browser
        browser.close()


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("server")
    server = harness.Server(folder, extra=("--nbd-addr", f"unix:{folder}/nbd", "--audit-dir", str(folder / "audit")))
    server.start()
    yield server
    server.kill()


@pytest.fixture
def new_server(tmp_path):
    """Makes servers for one test alone; the test starts them."""
    servers = []

    def make(**options) -> harness.Server:
        servers.append(harness.Server(tmp_path / f"own{len(servers)}", **options))
        return servers[-1]

    yield make
    for server in servers:
        server.kill()


@pytest.fixture
def open_console(browser):
    """Opens a tab and signs in, by default as root."""
    context = browser.new_context(locale="en-GB", timezone_id="UTC", permissions=["clipboard-read"])
    context.set_default_timeout(PATIENCE_MS)
    faults = []

    def open_tab(server, key=None) -> Tab:
        tab = Tab(context.new_page(), server)
        tab.page.on("pageerror", lambda error: faults.append(error))
        tab.page.on("request", lambda request: request.url.startswith(f"{tab.origin}/") or faults.append(request.url))
        tab.go("")
        tab.sign_in(key or server.credentials())
        return tab

    yield open_tab
    context.close()
    assert faults == []


@pytest.fixture
def tab(open_console, server) -> Tab:
    return open_console(server)
