"""A browser tab on the console of a real server, and what tests do in it."""

import contextlib
import json
import os
import pathlib
import shutil
import subprocess

import boto3
import botocore.config
from playwright.sync_api import Locator, Page, expect, sync_playwright

import harness
from raw import Raw

ROOT = pathlib.Path(__file__).parents[1]
PAGES = ["overview", "objects", "volumes", "files", "machines", "access", "activity", "usage"]
PATIENCE_MS = harness.PATIENCE * 1000


def chromium_path() -> str:
    path = shutil.which("chromium") or shutil.which("chromium-browser")
    assert path, "chromium is not on PATH: `make test` installs it"
    return path


@contextlib.contextmanager
def launched(path):
    """A Chromium that reaches only the loopback."""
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


def new_context(browser):
    context = browser.new_context(locale="en-GB", timezone_id="UTC", permissions=["clipboard-read"])
    context.set_default_timeout(PATIENCE_MS)
    return context


def bixi(server, *argv):
    """Runs a command that must succeed, and returns its JSON."""
    done = server.command(*argv, "--output", "json")
    assert done.returncode == 0, done.stderr
    return json.loads(done.stdout)


def api(server, path: str) -> dict:
    answer = Raw(harness.Access(server.admin, server.access.access_key, server.access.secret_key)).send("GET", path)
    assert answer.status == 200, answer.body
    return json.loads(answer.body)


def iam_client(server):
    return boto3.client(
        "iam",
        endpoint_url=server.endpoint,
        region_name="us-east-1",
        aws_access_key_id=server.access.access_key,
        aws_secret_access_key=server.access.secret_key,
        config=botocore.config.Config(proxies={}),
    )


def paste(server, line: str) -> str:
    """Runs a line from the screen in a shell that can reach the server."""
    programs = [os.path.dirname(harness.program()), os.path.dirname(harness.client_path("aws")), os.environ["PATH"]]
    environment = server.access.environment(server.folder / "home") | {
        "PATH": os.pathsep.join(programs),
        "BIXI_ADMIN_ADDR": server.admin,
        "BIXI_CREDENTIALS": str(server.credentials_path),
    }
    argv = ["bash", "-ec", line]
    done = subprocess.run(argv, cwd=server.folder, env=environment, capture_output=True, text=True, check=False)
    assert done.returncode == 0, (line, done.stderr)
    return done.stdout


class Tab:
    """Finds things by the words on the screen, and counts clicks since the last `go`."""

    def __init__(self, page: Page, origin: str):
        self.page, self.origin, self.clicks = page, origin, 0
        self.main, self.dialog = page.locator("main"), page.locator("dialog").last

    def go(self, path: str = "overview"):
        self.page.goto(f"{self.origin}/#/{path}")
        self.clicks = 0

    def sign_in(self, key: dict):
        self.fill("Access key", key["access_key"])
        self.fill("Secret key", key["secret_key"])
        self.button("Sign in").click()
        expect(self.page.locator(".cover")).to_have_count(0)

    def button(self, name: str, within: Locator | None = None) -> Locator:
        return (within or self.page).get_by_role("button", name=name, exact=True)

    def press(self, name: str, within: Locator | None = None):
        self.button(name, within).click()
        self.clicks += 1

    def confirm(self, name: str):
        """Presses a button of the dialog and waits until the dialog has closed."""
        self.press(name, self.dialog)
        expect(self.dialog).to_have_count(0)

    def follow(self, name: str):
        self.page.get_by_role("link", name=name, exact=True).first.click()
        self.clicks += 1

    def fill(self, label: str, text):
        self.dialog.get_by_label(label, exact=True).fill(str(text))

    def choose(self, label: str, value: str):
        self.dialog.get_by_label(label, exact=True).select_option(value)

    def section(self, title: str) -> Locator:
        return self.main.locator("section").filter(has=self.page.get_by_role("heading", name=title, exact=True))

    def row(self, name: str) -> Locator:
        return self.page.get_by_role("row").filter(has=self.page.get_by_text(name, exact=True))

    def upload(self, *paths, button: str = "Upload"):
        with self.page.expect_file_chooser() as chooser:
            self.press(button)
        chooser.value.set_files(paths)

    def copy(self, containing: str) -> str:
        """Presses Copy beside a line and returns the clipboard."""
        scope = self.dialog if self.dialog.count() else self.main
        scope.locator(".command", has_text=containing).get_by_role("button").click()
        self.clicks += 1
        return self.page.evaluate("navigator.clipboard.readText()")

    def shows(self, text):
        expect(self.page.locator("body")).to_contain_text(text)

    def check_appearance(self):
        """No finding of axe, and no sideways scrolling at any width."""
        expect(self.page.locator(".placeholder")).to_have_count(0)
        if not self.page.evaluate("'axe' in window"):
            self.page.evaluate((ROOT / "admin/console/node_modules/axe-core/axe.min.js").read_text() + ";0")
        found = self.page.evaluate("axe.run({resultTypes: ['violations']}).then(result => result.violations)")
        assert [(rule["id"], node["html"]) for rule in found for node in rule["nodes"]] == [], self.page.url
        for width in (360, 768, 1280):
            self.page.set_viewport_size({"width": width, "height": 800})
            fits = "boxes => boxes.every(box => box.scrollWidth <= box.clientWidth)"
            assert self.page.locator("html, dialog").evaluate_all(fits), (self.page.url, width)
