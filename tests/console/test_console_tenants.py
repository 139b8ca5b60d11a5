"""The console for a tenant, and its pages of accounts and exports."""

import re

import pytest
from playwright.sync_api import expect

from browser_tab import bixi
from identities import new_account
from nbd import Nbd
from tenants import Caller

pytestmark = pytest.mark.long


def test_the_operator_sets_a_quota_and_the_tenant_sees_only_its_own_volumes(server, tab):
    anna = Caller(server, new_account(server))
    anna.bixi("volume", "create", "mine", "--size", "1G")
    bixi(server, "volume", "create", "foreign", "--size", "1G")
    tab.follow("Access")
    tab.follow("Accounts and quotas")
    tab.press("Change", tab.row(anna.name))
    tab.fill("Size in GiB", 3)
    tab.confirm("Save")
    assert anna.usage()["quota_bytes"] == 3 << 30
    tab.follow("Volumes")
    tab.follow(f"{anna.name}/mine")
    expect(tab.page.locator("h1")).to_contain_text(f"{anna.name}/mine")

    tab.press("Sign out")
    tab.sign_in({"access_key": anna.principal.access.access_key, "secret_key": anna.principal.access.secret_key})
    tab.follow("Volumes")
    expect(tab.row("mine")).to_be_visible()
    expect(tab.main).not_to_contain_text("foreign")


def test_an_export_is_made_used_and_deleted(server, tab):
    bixi(server, "volume", "create", "exported", "--size", "1M")
    tab.follow("Volumes")
    tab.follow("Exports")
    tab.press("New export")
    tab.fill("Volume", "exported")
    tab.fill("Addresses", "127.0.0.1, 10.0.0.0/8")
    tab.press("Create", tab.dialog)
    name = re.search(r"export=([^,]+)", tab.copy("qemu-system"))[1]
    tab.confirm("Close")
    guest = Nbd(f"unix:{server.folder}/nbd").go(name)
    expect(tab.row("exported")).to_contain_text("127.0.0.1 → ")
    tab.press("Delete", tab.row("exported"))
    tab.confirm("Delete")
    assert guest.socket.recv(1) == b""


def test_a_tenant_is_suspended_and_resumed_and_sees_its_own_usage_over_time(server, tab, tmp_path):
    anna, bob = new_account(server), new_account(server)
    for tenant in (anna, bob):
        tenant.s3.create_bucket(Bucket=tenant.name)
        tenant.s3.put_object(Bucket=tenant.name, Key="key", Body=bytes(3 << 20))
    tab.go("access/accounts")
    for verb, status in (("Suspend", 403), ("Resume", 200)):
        tab.press(verb, tab.row(anna.name))
        tab.confirm(verb)
        assert anna.raw.send("GET", "/").status == status
    tab.follow("Usage")
    expect(tab.row(bob.name)).to_contain_text("MiB")
    tab.press("Sign out")
    tab.sign_in({"access_key": anna.access.access_key, "secret_key": anna.access.secret_key})
    tab.follow("Usage")
    expect(tab.main.get_by_role("img", name=re.compile(r"Written.*highest 3(\.0)?\sMiB"))).to_be_visible()
    expect(tab.main).not_to_contain_text(bob.name)
    tab.page.screenshot(path=tmp_path / "usage.png")
