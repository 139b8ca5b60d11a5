"""A bucket's settings: each is changed on the page and read back by S3, and nothing is lost that a form does not know."""

import json
import re

import botocore.exceptions
import pytest
from playwright.sync_api import expect

import harness
from browser_tab import api, bixi, paste

# Rules with every part that the form lacks.
TAGGED = {
    "ID": "tagged <&>",
    "Status": "Enabled",
    "Filter": {"Tag": {"Key": "kind", "Value": ""}},
    "Transitions": [{"Days": 30, "StorageClass": "STANDARD_IA"}, {"Days": 90, "StorageClass": "GLACIER_IR"}],
    "Expiration": {"Days": 365},
    "NoncurrentVersionExpiration": {"NoncurrentDays": 7, "NewerNoncurrentVersions": 3},
}
MARKERS = {"ID": "markers", "Status": "Disabled", "Filter": {}, "Expiration": {"ExpiredObjectDeleteMarker": True}}


@pytest.fixture
def bucket(server, tab, request) -> str:
    """A new bucket whose settings are on the screen."""
    name = re.sub(r"[\W_]+", "-", request.node.name[-50:]).strip("-").lower()
    server.client().create_bucket(Bucket=name)
    tab.go(f"objects/{name}")
    tab.follow("Settings")
    return name


@pytest.fixture(params=["button", pytest.param("command", marks=pytest.mark.long)])
def confirm(server, tab, request):
    """Ends a dialog by its button, or by running the command that it shows."""

    def by_command(_button: str):
        paste(server, tab.copy("--bucket"))
        tab.confirm("Cancel")
        tab.page.reload()

    return tab.confirm if request.param == "button" else by_command


def rule(tab, text: str):
    return tab.main.get_by_role("listitem").filter(has_text=text)


@pytest.mark.long
def test_a_lifecycle_rule_keeps_what_the_form_does_not_know(server, tab, bucket, confirm):
    s3, small = server.client(), {"TransitionDefaultMinimumObjectSize": "varies_by_storage_class"}
    s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": [TAGGED, MARKERS]}, **small)
    tab.page.reload()
    expect(rule(tab, "tagged <&>")).to_contain_text("NoncurrentVersionExpiration/NewerNoncurrentVersions3")
    tab.press("Change", rule(tab, "tagged"))
    tab.shows("The parts that this form does not show stay as they are.")
    tab.fill("Names that begin with", "logs/")
    tab.fill("Move after days", 40)
    tab.fill("Delete old versions after days", 8)
    confirm("Save")
    stored = s3.get_bucket_lifecycle_configuration(Bucket=bucket)
    changes = {
        "Filter": {"And": {"Prefix": "logs/", "Tags": [TAGGED["Filter"]["Tag"]]}},
        "Transitions": [{"Days": 40, "StorageClass": "STANDARD_IA"}, TAGGED["Transitions"][1]],
        "NoncurrentVersionExpiration": {"NoncurrentDays": 8, "NewerNoncurrentVersions": 3},
    }
    assert stored["Rules"] == [TAGGED | changes, MARKERS] and small.items() <= stored.items()


@pytest.mark.long
def test_rules_are_added_and_deleted_and_a_change_from_elsewhere_is_not_overwritten(server, tab, bucket):
    s3 = server.client()

    def store(*rules):
        s3.put_bucket_lifecycle_configuration(Bucket=bucket, LifecycleConfiguration={"Rules": rules})

    tab.press("Add", tab.section("Lifecycle"))
    tab.fill("Name", "old")
    tab.press("Save")
    tab.shows("At least one action")
    tab.fill("Delete after days", 30)
    store(MARKERS)
    tab.confirm("Save")
    added = {"ID": "old", "Status": "Enabled", "Filter": {}, "Expiration": {"Days": 30}}
    assert s3.get_bucket_lifecycle_configuration(Bucket=bucket)["Rules"] == [MARKERS, added]

    tab.press("Change", rule(tab, "after days30"))
    store(added | {"Status": "Disabled"})
    tab.press("Save")
    tab.shows("It was changed elsewhere in the meantime.")
    tab.confirm("Cancel")
    expect(rule(tab, "markers")).to_have_count(0)
    tab.press("Delete", rule(tab, "old"))
    tab.confirm("Delete")
    tab.shows("No rule. Objects stay until they are deleted.")


@pytest.mark.long
def test_versioning_and_then_the_lock_are_switched_on(server, tab, bucket, confirm):
    s3 = server.client()
    tab.press("Change", tab.section("Versioning"))
    confirm("Save")
    expect(tab.section("Versioning")).to_contain_text("Keep old versionsyes")
    tab.press("Change", tab.section("Object lock"))
    tab.choose("Lock on new versions", "GOVERNANCE")
    tab.fill("For days", 30)
    expect(tab.dialog.locator("form:invalid")).to_be_visible()
    tab.fill(f"Type {bucket} to confirm", bucket)
    confirm("Save")
    lock = s3.get_object_lock_configuration(Bucket=bucket)["ObjectLockConfiguration"]
    assert lock["Rule"] == {"DefaultRetention": {"Mode": "GOVERNANCE", "Days": 30}}

    expect(tab.section("Object lock")).to_contain_text("For days30")
    tab.press("Change", tab.section("Object lock"))
    tab.choose("Lock on new versions", "")
    tab.fill(f"Type {bucket} to confirm", bucket)
    confirm("Save")
    assert s3.get_object_lock_configuration(Bucket=bucket)["ObjectLockConfiguration"] == {"ObjectLockEnabled": "Enabled"}


@pytest.mark.long
def test_encryption_and_a_quota_bind_the_next_write(server, tab, bucket, confirm):
    s3 = server.client()
    bixi(server, "kms", "create", bucket)
    tab.press("Change", tab.section("Encryption"))
    tab.choose("Encryption of new objects", "aws:kms")
    tab.fill("Name of the key", bucket)
    confirm("Save")
    assert bucket in s3.put_object(Bucket=bucket, Key="one", Body=b"1")["SSEKMSKeyId"]
    expect(tab.section("Encryption")).to_contain_text(bucket)
    tab.press("Change", tab.section("Encryption"))
    tab.choose("Encryption of new objects", "")
    confirm("Save")
    expect(tab.section("Encryption")).to_contain_text("Off.")

    tab.press("Change", tab.section("Quota"))
    tab.fill("Size in GiB", 1.5)
    tab.fill("Objects, with old versions", 1)
    confirm("Save")
    tab.shows("1 B of at most 1.5 GiB used. 1 of at most 1 objects")
    with pytest.raises(botocore.exceptions.ClientError, match="QuotaExceeded"):
        s3.put_object(Bucket=bucket, Key="two", Body=b"2")


@pytest.mark.long
def test_a_change_of_encryption_keeps_the_bucket_key(server, tab, bucket):
    s3 = server.client()
    kms = {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": "a"}, "BucketKeyEnabled": True}
    s3.put_bucket_encryption(Bucket=bucket, ServerSideEncryptionConfiguration={"Rules": [kms]})
    tab.page.reload()
    tab.press("Change", tab.section("Encryption"))
    tab.choose("Encryption of new objects", "AES256")
    tab.confirm("Save")
    (stored,) = s3.get_bucket_encryption(Bucket=bucket)["ServerSideEncryptionConfiguration"]["Rules"]
    assert stored == kms | {"ApplyServerSideEncryptionByDefault": {"SSEAlgorithm": "AES256"}}


@pytest.mark.long
def test_cors_rules_are_written_and_keep_their_id(server, tab, bucket, confirm):
    s3, old = server.client(), {"ID": "old", "AllowedOrigins": ["*"], "AllowedMethods": ["HEAD"]}
    s3.put_bucket_cors(Bucket=bucket, CORSConfiguration={"CORSRules": [old]})
    tab.page.reload()
    tab.press("Change", rule(tab, "HEAD"))
    tab.fill("Seconds that a browser remembers this", 60)
    confirm("Save")
    expect(rule(tab, "HEAD")).to_contain_text("60")
    tab.press("Add", tab.section("Web pages (CORS)"))
    tab.fill("Sites", "https://a.example, https://b.example")
    tab.dialog.get_by_label("PUT").check()
    confirm("Save")
    new = {"AllowedOrigins": ["https://a.example", "https://b.example"], "AllowedMethods": ["GET", "PUT"]}
    assert s3.get_bucket_cors(Bucket=bucket)["CORSRules"] == [old | {"MaxAgeSeconds": 60}, new]


@pytest.mark.long
def test_a_notification_is_delivered_and_other_kinds_of_rules_stay(server, tab, bucket, confirm):
    s3 = server.client()
    topic = {"Id": "acl", "TopicArn": "arn:minio:sqs::log:webhook", "Events": ["s3:ObjectAcl:Put"]}
    s3.put_bucket_notification_configuration(Bucket=bucket, NotificationConfiguration={"TopicConfigurations": [topic]})
    tab.page.reload()
    tab.press("Change", rule(tab, "Targetlog"))
    tab.dialog.get_by_label("deleted").check()
    confirm("Save")
    expect(rule(tab, "acl")).to_contain_text("deleted")
    tab.press("Add", tab.section("Notifications"))
    for label, text in {"Name": "new", "Target": "log", "Names that begin with": "a+b/", "Names that end with": ".jpg"}.items():
        tab.fill(label, text)
    confirm("Save")
    expect(rule(tab, ".jpg")).to_contain_text("a+b/")
    (stored,) = s3.get_bucket_notification_configuration(Bucket=bucket)["TopicConfigurations"]
    assert stored == topic | {"Events": ["s3:ObjectRemoved:*", "s3:ObjectAcl:Put"]}
    s3.put_object(Bucket=bucket, Key="a+b/c.jpg")
    events = server.folder / "events"
    harness.wait_for("the event arrives", lambda: events.exists() and bucket in events.read_text())


def test_the_policy_editor_marks_the_line_that_is_wrong(server, tab, bucket):
    statement = {"Effect": "Allow", "Principal": "*", "Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{bucket}/*"}
    good = json.dumps({"Version": "2012-10-17", "Statement": [statement]}, indent=2)
    tab.press("Change", tab.section("Policy"))
    tab.press("Save")
    expect(tab.dialog.locator(".marked")).to_contain_text("user/NAME")
    for right, wrong in [('"*"', "'*'"), ("Allow", "Permit"), ("Action", "Deed"), (f":::{bucket}", ":::other")]:
        text = good.replace(right, wrong)
        tab.fill("Policy", text)
        expect(tab.dialog.locator(".marked")).to_have_count(0)
        tab.press("Save")
        expect(tab.dialog.locator(".marked")).to_contain_text(wrong)
        line = text[: text.index(wrong)].count("\n") + 1
        expect(tab.dialog.get_by_role("alert")).to_contain_text(f"Not saved. See line {line}.")
    tab.check_appearance()
    tab.fill("Policy", good)
    tab.confirm("Save")
    assert server.client().get_bucket_policy(Bucket=bucket)["Policy"] == good
    assert [row["public"] for row in api(server, "/v1/buckets")["buckets"] if row["bucket"] == bucket] == [True]
    tab.press("Delete", tab.section("Policy"))
    tab.confirm("Delete")
    tab.shows("No policy.")


@pytest.mark.long
def test_a_public_policy_that_the_bucket_blocks_is_explained(server, tab, bucket):
    server.client().put_public_access_block(Bucket=bucket, PublicAccessBlockConfiguration={"BlockPublicPolicy": True})
    tab.press("Change", tab.section("Policy"))
    tab.fill("Policy", re.sub('arn:aws:iam[^"]*', "*", tab.dialog.get_by_label("Policy", exact=True).input_value()))
    tab.press("Save")
    tab.shows("This bucket blocks public policies.")


@pytest.mark.long
def test_a_key_sees_which_settings_it_may_not_read_and_a_shared_folder_has_fewer(server, open_console):
    bixi(server, "bucket", "create", "folder", "--kind", "tree")
    tab = open_console(server)
    tab.go("objects/folder//settings")
    tab.shows("A shared folder has snapshots in place of versions.")
    expect(tab.main.locator("h2")).to_have_text(["Lifecycle", "Policy", "Web pages (CORS)", "Notifications", "Website"])
    tab.press("Sign out")
    tab.sign_in(bixi(server, "user", "create", "writer", "--policy", "writeonly"))
    tab.go("objects/folder//settings")
    expect(tab.section("Policy")).to_contain_text("Your key may not do this.")
    expect(tab.section("Policy").get_by_role("button")).to_have_count(0)
