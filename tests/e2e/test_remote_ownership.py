"""A user's rules do not reach the replicas or the bytes of another, and lifecycle rules destroy nothing that is not yet sent."""


import pytest

import harness
from buckets import Bucket, refused
from identities import new_account, policy, statement
from remote_uses import BODY, COLD, MARKER, MIB, ROLE, histories, holds, replicate, rule, set_versioning, settle, status
from remotes import REMOTE, Store, running_source

pytestmark = pytest.mark.long

EXPIRE_ALL = {"Expiration": {"Days": 1}, "NoncurrentVersionExpiration": {"NoncurrentDays": 1}}
GO_COLD = {"Transitions": [{"Days": 0, "StorageClass": COLD}]}
LARGE = harness.noise("large", 5 * MIB)


@pytest.fixture
def far(tmp_path):
    with running_source(tmp_path / "far") as server:
        yield server


@pytest.fixture
def store(far, tmp_path):
    return set_versioning(Store(far.server.access, tmp_path))


@pytest.fixture
def home(store, tmp_path):
    with running_source(tmp_path / "home", "--lifecycle-day-seconds", "1") as source:
        source.add(store)
        yield source


def whole(bucket: Bucket) -> dict:
    return statement("s3:*", [f"arn:aws:s3:::{bucket.name}", f"arn:aws:s3:::{bucket.name}/*"])


def wait_for_lifecycle(bucket: Bucket) -> None:
    """Until the rules have removed a newer object that no replication rule selects, and its delete marker."""
    bucket.put("unselected")
    harness.wait_for("the rules have run", lambda: not bucket.versions(Prefix="unselected"), pause=0.3)


def test_a_lifecycle_rule_spares_versions_until_the_remote_has_them(home, store, far):
    replicate(bucket := Bucket(home.s3, "Enabled"), rule("sent/"))
    settle(home)
    far.server.kill()
    old = bucket.put("sent/key", b"old")
    bucket.put("sent/key", BODY)
    bucket.put("sent/deleted")
    bucket.delete_object(Key="sent/deleted")
    written = bucket.versions()
    bucket.set_rules(EXPIRE_ALL)
    wait_for_lifecycle(bucket)
    assert (bucket.versions(), status(bucket, "sent/key", VersionId=old)) == (written, "PENDING")

    far.server.start()
    harness.wait_for("all has expired", lambda: not bucket.versions(), pause=0.3)
    assert histories(store) == {"sent/key": [b"old", BODY], "sent/deleted": [b"x", MARKER]}
    home.assert_sound()


def test_a_lifecycle_rule_spares_a_delete_marker_that_is_not_yet_sent(home, store, far):
    replicate(bucket := Bucket(home.s3, "Enabled"), rule("sent/"))
    bucket.put("sent/key")
    settle(home)
    far.server.kill()
    marker = bucket.delete_object(Key="sent/key")["VersionId"]
    bucket.set_rules(EXPIRE_ALL)
    wait_for_lifecycle(bucket)
    assert bucket.versions() == [("sent/key", marker)]
    far.server.start()
    harness.wait_for("the marker has arrived", lambda: histories(store) == {"sent/key": [b"x", MARKER]}, pause=0.3)
    settle(home)
    # If the outage has outlasted an attempt, that marker stays for 20 minutes, in case a request still arrives. This one has no such doubt.
    bucket.put("sent/later")
    bucket.delete_object(Key="sent/later")
    harness.wait_for("it has expired", lambda: not bucket.versions(Prefix="sent/later"), pause=0.3)
    assert histories(store) == {"sent/key": [b"x", MARKER], "sent/later": [b"x", MARKER]}
    bucket.delete_bucket_replication()
    harness.wait_for("all has expired", lambda: not bucket.versions(), pause=0.3)


def test_a_lifecycle_rule_spares_a_failed_version_until_it_is_sent(home, store, far):
    far.bixi("quota", "set", "--bucket", store.bucket, "--bytes", "100K")
    replicate(bucket := Bucket(home.s3, "Enabled"), rule("sent/"))
    bucket.put("sent/key", BODY)
    settle(home)
    bucket.set_rules(EXPIRE_ALL)
    wait_for_lifecycle(bucket)
    assert (status(bucket, "sent/key"), bucket.read("sent/key")) == ("FAILED", BODY)
    assert home.bixi("remote", "status")["buckets"][0]["failed_count"] == 1

    far.bixi("quota", "set", "--bucket", store.bucket, "--bytes", "100M")
    replicate(bucket, rule("sent"))
    harness.wait_for("it has expired", lambda: not bucket.versions(), pause=0.3)
    assert histories(store) == {"sent/key": [BODY]}


def test_a_version_is_spared_until_each_of_its_remotes_has_it_or_is_no_longer_named(home, store, far, tmp_path):
    unversioned = Store(far.server.access, tmp_path)
    home.bixi("remote", "add", "second", unversioned.url, *unversioned.with_secret)
    replicate(bucket := Bucket(home.s3, "Enabled"), rule("sent/"), rule("sent/", "second"))
    bucket.put("sent/key")
    harness.wait_for("one has it", lambda: histories(store), pause=0.2)
    bucket.set_rules(EXPIRE_ALL)
    wait_for_lifecycle(bucket)
    assert bucket.read("sent/key") == b"x"
    replicate(bucket, rule("sent/"))
    harness.wait_for("it has expired", lambda: not bucket.versions(), pause=0.3)


def test_all_rights_on_one_bucket_do_not_reach_the_remote_of_another(home, store):
    replicate(payroll := Bucket(home.s3, "Enabled"))
    payroll.put("key", b"true")
    own = Bucket(home.s3, "Enabled")
    user = home.principal.new_user(whole(own))
    for role in (ROLE, "", "*"):
        refused("AccessDenied", replicate, own, role=role, s3=user.s3)
    replicate(own, rule(Status="Disabled"), s3=user.s3)
    refused("AccessDenied", replicate, own, s3=user.s3)
    user.s3.put_object(Bucket=own.name, Key="key", Body=b"forged")
    settle(home)
    assert histories(store) == {"key": [b"true"]}


def test_a_bucket_policy_gives_nobody_the_right_to_pass_a_role(home):
    bucket = Bucket(home.s3, "Enabled")
    user, stranger = home.principal.new_user(), new_account(home.server)
    bucket.put_bucket_policy(Policy=policy(whole(bucket) | {"Principal": {"AWS": [user.arn, stranger.arn]}}))
    for caller in (user, stranger, stranger.new_user(statement("*"))):
        refused("AccessDenied", replicate, bucket, s3=caller.s3)


def test_the_right_to_pass_a_role_is_granted_by_role_and_by_service(home, store):
    bucket = Bucket(home.s3, "Enabled")

    def user_with(*statements: dict):
        return home.principal.new_user(whole(bucket), *statements).s3

    def passing_to(service: str) -> dict:
        return statement("iam:PassRole", ROLE, Condition={"StringEquals": {"iam:PassedToService": service}})

    refused("AccessDenied", replicate, bucket, s3=user_with(statement("iam:PassRole", f"{ROLE}-other")))
    refused("AccessDenied", replicate, bucket, role="", s3=user_with(statement("iam:PassRole", ROLE)))
    refused("AccessDenied", replicate, bucket, s3=user_with(passing_to("ec2.amazonaws.com")))
    refused("AccessDenied", replicate, bucket, s3=user_with(statement("iam:*"), statement("iam:PassRole", effect="Deny")))
    replicate(bucket, s3=user_with(passing_to("s3.amazonaws.com")))
    bucket.put("key")
    settle(home)
    assert histories(store) == {"key": [b"x"]}


def test_rules_that_exist_are_stored_again_without_that_right_and_gain_no_destination(home, store, far, tmp_path):
    other = set_versioning(Store(far.server.access, tmp_path))
    home.bixi("remote", "add", "other", other.url, *other.with_secret)
    replicate(bucket := Bucket(home.s3, "Enabled"))
    user = home.principal.new_user(whole(bucket))
    stored = user.s3.get_bucket_replication(Bucket=bucket.name)["ReplicationConfiguration"]
    user.s3.put_bucket_replication(Bucket=bucket.name, ReplicationConfiguration=stored)
    refused("AccessDenied", replicate, bucket, rule(), rule(remote="other"), s3=user.s3)
    bucket.put("key")
    settle(home)
    assert (histories(store), histories(other)) == ({"key": [b"x"]}, {})
    user.s3.delete_bucket_replication(Bucket=bucket.name)
    refused("AccessDenied", replicate, bucket, s3=user.s3)


def test_a_user_does_not_widen_a_rule_to_the_keys_of_another_bucket_in_the_same_remote(home):
    replicate(Bucket(home.s3, "Enabled"), rule("payroll/"))
    replicate(own := Bucket(home.s3, "Enabled"), rule("own/"))
    user = home.principal.new_user(whole(own))
    for prefix in ("payroll/", ""):
        refused("AccessDenied", replicate, own, rule(prefix), s3=user.s3)
    replicate(own, rule("own/narrower/"), s3=user.s3)


def two_accounts(home) -> tuple:
    """A bucket with a public object, and an empty one of another account.

    Copies share their bytes only within a partition of the metadata, so buckets are made until one is in that of the original.
    """
    original, copies = (Bucket(new_account(home.server).s3) for _ in range(2))
    original.put("key", LARGE)
    original.put_bucket_policy(Policy=policy(statement("s3:GetObject", f"arn:aws:s3:::{original.name}/*", Principal="*")))
    for number in range(64):
        copies.name = f"copies-{number}-{original.name}"
        copies.create_bucket()
        before = home.server.status()["live_bytes"]
        copy_whole(copies, f"{original.name}/key")
        if home.server.status()["live_bytes"] - before < MIB:
            break
        copies.delete_object(Key="key")
    harness.wait_for("only the original has bytes", lambda: home.server.status()["live_bytes"] // MIB == 5)
    copies.delete_object(Key="key")
    return original, copies


def copy_in_parts(bucket: Bucket, source: str, **more) -> None:
    upload = {"Key": "key", "UploadId": bucket.create_multipart_upload(Key="key", **more)["UploadId"]}
    etag = bucket.upload_part_copy(**upload, PartNumber=1, CopySource=source)["CopyPartResult"]["ETag"]
    bucket.complete_multipart_upload(**upload, MultipartUpload={"Parts": [{"PartNumber": 1, "ETag": etag}]})


def copy_whole(bucket: Bucket, source: str, **more) -> None:
    bucket.copy_object(Key="key", CopySource=source, **more)


def assert_goes_cold_alone(home, far, cold: Bucket, warm: Bucket) -> None:
    harness.wait_for("it is cold", lambda: cold.head_object(Key="key").get("StorageClass") == COLD, pause=0.2)
    holds(home, 5)
    assert cold.read("key") == LARGE
    far.server.kill()
    assert warm.read("key") == LARGE
    far.server.start()
    cold.delete_object(Key="key")
    holds(home, 0)
    assert warm.read("key") == LARGE
    home.assert_sound()


@pytest.mark.parametrize("copy", [copy_whole, copy_in_parts])
@pytest.mark.parametrize("way", ["by a rule", "at once", "by a copy onto itself", "when the class gets its remote"])
def test_a_copy_that_goes_cold_leaves_the_object_of_another_account_here(home, far, copy, way):
    original, copies = two_accounts(home)
    if way != "when the class gets its remote":
        home.bixi("class", "set", COLD, "--remote", REMOTE)
    copy(copies, f"{original.name}/key", **({"StorageClass": COLD} if way == "at once" else {}))
    if way == "by a copy onto itself":
        copy(copies, f"{copies.name}/key", StorageClass=COLD)
    elif way != "at once":
        copies.set_rules(GO_COLD)
    if way == "when the class gets its remote":
        harness.wait_for("it has the class", lambda: copies.head_object(Key="key").get("StorageClass") == COLD, pause=0.2)
        home.bixi("class", "set", COLD, "--remote", REMOTE)
    assert_goes_cold_alone(home, far, copies, original)


@pytest.mark.parametrize("copy", [copy_whole, copy_in_parts])
def test_a_copy_that_was_made_in_a_local_class_takes_nothing_along_when_that_class_gets_a_remote(home, far, copy):
    original, copies = two_accounts(home)
    copy(copies, f"{original.name}/key", StorageClass=COLD)
    home.bixi("class", "set", COLD, "--remote", REMOTE)
    assert_goes_cold_alone(home, far, copies, original)


@pytest.mark.parametrize("is_copied_first", [True, False])
def test_an_original_that_goes_cold_leaves_the_copy_of_another_account_here(home, far, is_copied_first):
    original, copies = two_accounts(home)
    home.bixi("class", "set", COLD, "--remote", REMOTE)
    if is_copied_first:
        copy_whole(copies, f"{original.name}/key")
    original.set_rules(GO_COLD)
    if not is_copied_first:
        holds(home, 5)
        copy_whole(copies, f"{original.name}/key")
    assert_goes_cold_alone(home, far, original, copies)


@pytest.mark.parametrize("goes_cold", ["original", "clone"])
def test_a_bucket_and_its_clone_go_cold_one_without_the_other(home, far, goes_cold):
    home.bixi("class", "set", COLD, "--remote", REMOTE)
    original, clone = Bucket(home.s3), Bucket(home.s3)
    original.put("key", LARGE)
    clone.name += "-clone"
    home.bixi("bucket", "clone", original.name, clone.name)
    cold, warm = (original, clone) if goes_cold == "original" else (clone, original)
    cold.set_rules(GO_COLD)
    assert_goes_cold_alone(home, far, cold, warm)


def test_a_copy_in_an_archive_class_does_not_keep_its_original_from_coming_back(home, far):
    original, copies = two_accounts(home)
    for name in (COLD, "GLACIER"):
        home.bixi("class", "set", name, "--remote", REMOTE)
    original.put("key", LARGE, StorageClass=COLD)
    holds(home, 5)
    copy_whole(copies, f"{original.name}/key", StorageClass=COLD)
    copies.set_rules({"Transitions": [{"Days": 0, "StorageClass": "GLACIER"}]})
    harness.wait_for("it is archived", lambda: copies.head_object(Key="key")["StorageClass"] == "GLACIER", pause=0.2)
    assert original.read("key") == LARGE
    home.bixi("class", "set", COLD, "--local")
    holds(home, 5)
    far.server.kill()
    assert original.read("key") == LARGE
