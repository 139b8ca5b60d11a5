"""Targets for events, websites, and the groups of identity providers."""

import json

import botocore.exceptions
import pytest
from playwright.sync_api import expect

from browser_tab import api, iam_client
from buckets import Bucket

pytestmark = pytest.mark.long


def test_an_event_target_is_added_offered_to_rules_and_deleted(server, tab):
    def stored() -> dict:
        return {one["name"]: one["url"] for one in api(server, "/v1/event-targets")["targets"] if one["is_stored"]}

    tab.follow("Activity")
    tab.follow("Event targets")
    expect(tab.row("log")).to_contain_text("Set in the configuration")
    tab.press("Add a target")
    tab.fill("Name", "hook")
    tab.fill("Address", "nonsense://")
    tab.press("Save")
    tab.shows("“Add a target” failed.")
    tab.dialog.get_by_text("More settings").click()
    tab.check_appearance()
    tab.fill("Address", url := f"{server.endpoint}/events")
    tab.confirm("Save")
    expect(tab.row("hook")).to_contain_text(url)
    tab.check_appearance()
    assert stored() == {"hook": url}

    tab.go(f"objects/{Bucket(server.client()).name}//settings")
    tab.press("Add", tab.section("Notifications"))
    expect(tab.dialog.locator("datalist option[value=hook]")).to_have_count(1)
    tab.confirm("Cancel")
    tab.go("activity/targets")
    tab.press("Delete", tab.row("hook"))
    tab.confirm("Delete")
    assert stored() == {}


def test_a_website_keeps_its_routing_rules_becomes_a_redirect_and_ends(server, tab):
    bucket = Bucket(server.client())

    def change(kind: str, fields: dict):
        tab.page.reload()
        tab.press("Change", tab.section("Website"))
        tab.choose("Kind of website", kind)
        for label, text in fields.items():
            tab.fill(label, text)
        tab.check_appearance()
        tab.confirm("Save")

    def stored() -> dict:
        return {name: part for name, part in bucket.get_bucket_website().items() if name != "ResponseMetadata"}

    tab.go(f"objects/{bucket.name}//settings")
    change("pages", {})
    assert stored() == {"IndexDocument": {"Suffix": "index.html"}}
    tab.shows("Only what anonymous callers may read is served.")
    rules = [{"Condition": {"KeyPrefixEquals": old}, "Redirect": {"ReplaceKeyPrefixWith": "new/"}} for old in ("a/", "b/")]
    routed = stored() | {"RoutingRules": rules}
    bucket.put_bucket_website(WebsiteConfiguration=routed)
    change("pages", {"Error document": "404.html"})
    assert stored() == routed | {"ErrorDocument": {"Key": "404.html"}}
    tab.shows("404.html")
    tab.check_appearance()
    change("redirect", {"Host to redirect to": "example.org"})
    assert stored() == {"RedirectAllRequestsTo": {"HostName": "example.org"}}
    change("", {})
    with pytest.raises(botocore.exceptions.ClientError, match="NoSuchWebsiteConfiguration"):
        stored()


def test_a_group_is_mapped_to_a_role_made_an_operator_and_removed(server, tab):
    trust = {"Statement": {"Effect": "Allow", "Principal": {"AWS": "*"}, "Action": "sts:AssumeRole"}}
    iam_client(server).create_role(RoleName="staff", AssumeRolePolicyDocument=json.dumps(trust))
    group = "cn=storage,dc=example,dc=org"
    mapping = {"provider": "ldap", "group": group, "account": "root", "role": "staff", "is_operator": False}
    tab.follow("Access")
    tab.press("Map a group")
    tab.choose("Provider", "ldap")
    tab.fill("Group", group)
    tab.fill("Role", "staff")
    tab.check_appearance()
    tab.confirm("Save")
    assert api(server, "/v1/sign-in/groups")["groups"] == [mapping]
    tab.press("Change", tab.row(group))
    tab.dialog.get_by_label("Operator").check()
    tab.confirm("Save")
    expect(tab.row(group)).to_contain_text("Operator")
    tab.check_appearance()
    assert api(server, "/v1/sign-in/groups")["groups"] == [mapping | {"is_operator": True}]
    tab.press("Remove", tab.row(group))
    tab.confirm("Remove")
    assert api(server, "/v1/sign-in/groups")["groups"] == []
