"""The page that says what is encrypted and who holds the keys, and exports that require TLS."""

import re

import pytest
from playwright.sync_api import expect

from browser_tab import api, bixi
from harness import free_port
from machines import issue_certificate

pytestmark = pytest.mark.long


def test_the_page_has_the_answers_of_the_server_in_both_languages(new_server, open_console, tmp_path):
    server = new_server(dirs=2)
    server.extra += ["--declare-encrypted", str(server.dirs[0]), "--nvme-addr", f"127.0.0.1:{free_port()}"]
    server.start()
    tab = open_console(server)
    tab.follow("Encryption")
    expect(tab.row(str(server.dirs[0]))).to_contain_text("declared")
    expect(tab.row(str(server.dirs[1]))).to_contain_text(re.compile("plain|not known"))
    found = api(server, "/v1/encryption")
    for answer in found["answers"].values():
        for sentence in (answer["sentence"], *answer["details"]):
            expect(tab.main).to_contain_text(sentence["text"].replace("`", ""))
    expect(tab.main).to_contain_text(found["nodes"][0]["root_key"]["name"])
    for language, heading in ("en", "Root encryption key"), ("zh", "根密钥"):
        tab.page.locator(".account select").first.select_option(language)
        expect(tab.main.get_by_role("region", name=heading, exact=True)).to_be_visible()
        assert not re.search(r"undefined|[{}?]|encryption\.", tab.main.text_content())
        tab.check_appearance()
        tab.page.screenshot(path=tmp_path / f"{language}.png", full_page=True)


def test_an_export_of_files_can_require_tls(new_server, open_console, tmp_path):
    issue_certificate(tmp_path / "tls", "127.0.0.1")
    tls = ("--tls-cert", tmp_path / "tls.pem", "--tls-key", tmp_path / "tls.key")
    server = new_server(dirs=1, extra=(*tls, "--nfs-addr", f"127.0.0.1:{free_port()}", "--nfs-tls"))
    server.start()
    bixi(server, "bucket", "create", "home", "--kind", "tree")
    tab = open_console(server)
    tab.go("files/~exports")
    tab.press("New export")
    tab.dialog.get_by_role("textbox").first.fill("home")
    tab.dialog.get_by_role("textbox").last.fill("127.0.0.1")
    tab.choose("Encryption", "required")
    expect(tab.dialog).to_contain_text("--tls")
    tab.press("Create", tab.dialog)
    expect(tab.dialog).to_contain_text("vers=4,xprtsec=tls")
    expect(tab.dialog).not_to_contain_text("vers=3")
    assert [one["tls"] for one in api(server, "/v1/exports")["exports"]] == [True]
