"""Chromium and servers for the console's tests. Every test also fails on a script error or a request to another host."""

import os

import pytest

import harness
from browser_tab import Tab, chromium_path, launched, new_context
from own_network import own_network


def pytest_itemcollected(item):
    """Chromium aborts its requests whenever an interface of the machine changes, and tests/faults creates some."""
    if "browser" in item.fixturenames and os.geteuid() != 0:
        item.add_marker(pytest.mark.alone)


@pytest.fixture(scope="module", autouse=True)
def network():
    """Root can give Chromium and its servers a network whose interfaces never change."""
    if os.geteuid() != 0:
        yield
        return
    with own_network():
        yield


@pytest.fixture(scope="module")
def browser():
    with launched(chromium_path()) as browser:
        yield browser


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    folder = tmp_path_factory.mktemp("server")
    extra = ("--nbd-addr", f"unix:{folder}/nbd", "--audit-dir", str(folder / "audit"), "--notify", f"log={folder}/events")
    server = harness.Server(folder, extra=extra)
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
    context = new_context(browser)
    faults = []

    def open_tab(server, key=None) -> Tab:
        tab = Tab(context.new_page(), f"http://{server.admin}")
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
