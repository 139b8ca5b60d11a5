"""Groups and roles: what the page changes is what the keys may then do."""

import json

import botocore.exceptions
import pytest
from playwright.sync_api import expect

import harness
from browser_tab import bixi, iam_client, paste

pytestmark = pytest.mark.long


def test_a_group_gives_its_policy_to_its_members_until_it_is_deleted(server, tab):
    server.client().create_bucket(Bucket="reports")
    server.client().put_object(Bucket="reports", Key="key")
    key = bixi(server, "user", "create", "ann")
    ann = harness.boto3_client(harness.Access(server.endpoint, key["access_key"], key["secret_key"]))
    tab.follow("Access")
    tab.press("New group")
    tab.fill("Name", "staff")
    tab.confirm("Create")
    for section, choice in {"Members": "ann", "Attached policies": "readonly"}.items():
        tab.press("Add", tab.section(section))
        tab.choose("Name", choice)
        tab.confirm("Add")
        expect(tab.section(section)).to_contain_text(choice)
    ann.get_object(Bucket="reports", Key="key")

    tab.press("Remove", tab.section("Members"))
    paste(server, tab.copy("remove-user-from-group"))
    tab.confirm("Cancel")
    with pytest.raises(botocore.exceptions.ClientError, match="AccessDenied"):
        ann.get_object(Bucket="reports", Key="key")
    tab.press("Delete")
    tab.fill("Type staff to confirm", "staff")
    tab.confirm("Delete")
    expect(tab.section("Groups")).to_contain_text("A group gives its policies")
    assert iam_client(server).list_groups()["Groups"] == []


def test_a_role_is_made_given_a_policy_and_assumed_with_the_line_on_its_page(server, tab):
    iam = iam_client(server)
    tab.follow("Access")
    tab.press("New role")
    tab.fill("Name", "deploy")
    tab.confirm("Save")
    own = tab.section("Its own policies")
    tab.press("Add", own)
    tab.fill("Name", "read")
    tab.confirm("Save")
    tab.press("Change", own)
    text = tab.dialog.get_by_label("Policy", exact=True).input_value()
    tab.fill("Policy", text.replace("Allow", "Perhaps"))
    tab.press("Save")
    expect(tab.dialog.locator(".marked")).to_contain_text("Perhaps")
    tab.fill("Policy", text.replace("BUCKET", "100% +"))
    tab.confirm("Save")
    assert iam.get_role_policy(RoleName="deploy", PolicyName="read")["PolicyDocument"] == json.loads(
        text.replace("BUCKET", "100% +")
    )
    tab.press("Add", own)
    tab.fill("Name", "read")
    tab.press("Save")
    tab.shows("This name is in use.")
    tab.confirm("Cancel")

    key = bixi(server, "user", "create", "robot", "--policy", "AdministratorAccess")
    as_robot = f"AWS_ACCESS_KEY_ID={key['access_key']} AWS_SECRET_ACCESS_KEY={key['secret_key']} {tab.copy('assume-role')}"
    assert "SessionToken" in paste(server, as_robot)
    tab.press("Change", tab.section("Who may take this role"))
    tab.fill("Policy", tab.dialog.get_by_label("Policy", exact=True).input_value().replace("Allow", "Deny"))
    tab.confirm("Save")
    paste(server, f"! {as_robot}")
    tab.press("Delete")
    paste(server, tab.copy("delete-role"))
    assert iam.list_roles()["Roles"] == []
