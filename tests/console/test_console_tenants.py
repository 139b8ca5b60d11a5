"""The console for a tenant, and the operator's page of accounts."""

import pytest
from playwright.sync_api import expect

from browser_tab import bixi
from identities import new_account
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
