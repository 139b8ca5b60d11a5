"""Conditions bind what they name: a key that never has a value is refused, and event holds have their keys."""

import pytest

from buckets import Bucket, refused
from identities import new_account, policy, serve, statement, unique

DAYS = "x-amz-object-lock-event-hold-duration-days"
YEARS = "x-amz-object-lock-event-hold-duration-years"


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("server"))


@pytest.fixture(scope="module")
def root(server):
    return new_account(server)


def deny_if(key: str, action="s3:*", resource="*", **more) -> str:
    return policy(statement(action, resource, "Deny", Condition={"StringEquals": {key: "x"}}, **more))


@pytest.mark.parametrize(
    "key",
    ["aws:SourceVpc", "aws:PrincipalOrgID", "aws:SourceIdentity", "s3:DataAccessPointArn", "jwt:sub", "ldap:user", "sts:Other"],
)
def test_a_condition_on_a_key_without_values_is_refused_in_every_kind_of_policy(root, key):
    user, document = root.new_user(), deny_if(key)
    refused("MalformedPolicy", Bucket(root.s3).put_bucket_policy, Policy=deny_if(key, Principal="*"))
    refused("MalformedPolicyDocument", root.iam.create_policy, PolicyName="p", PolicyDocument=document)
    refused("MalformedPolicyDocument", root.iam.put_user_policy, UserName=user.name, PolicyName="p", PolicyDocument=document)
    refused(
        "MalformedPolicyDocument", root.sts.assume_role, RoleArn="arn:xxx:xxx:xxx:xxxx", RoleSessionName="ab", Policy=document
    )
    trust = deny_if(key, "sts:*", None, Principal="*")
    refused("MalformedPolicyDocument", root.iam.create_role, RoleName="r", AssumeRolePolicyDocument=trust)
    variable = policy(statement("s3:*", f"arn:aws:s3:::b/${{{key}}}/*", "Deny"))
    refused("MalformedPolicyDocument", root.iam.create_policy, PolicyName="p", PolicyDocument=variable)


def test_a_key_is_judged_by_the_actions_of_its_statement(root):
    def create(document):
        root.iam.create_policy(PolicyName=unique("p"), PolicyDocument=document)

    for key, action in (("aws:ResourceTag/team", "s3:*"), ("s3:prefix", "iam:*"), ("id.example:email", "s3:*")):
        refused("MalformedPolicyDocument", create, deny_if(key, action))
    for key, action in (("aws:ResourceTag/team", "*"), ("kms:ViaService", "kms:Decrypt"), ("id.example/realm:sub", "s3:*")):
        create(deny_if(key, action))
    Bucket(root.s3).put_bucket_policy(Policy=deny_if("aws:SourceArn", Principal={"Service": "logging.s3.amazonaws.com"}))


def holds(root, condition: dict):
    """Returns a function that asks for an event hold in each way, under a Deny with the condition."""
    bucket = Bucket(root.s3, ObjectLockEnabledForBucket=True)
    guard = statement(["s3:PutObject", "s3:PutObjectRetention"], effect="Deny", Principal="*", Condition=condition)
    bucket.put_bucket_policy(Policy=policy(guard))

    def ask(unit: str, count: int) -> set:
        path = f"/{bucket.name}/{unique('key')}"
        bucket.put(path.rsplit("/", 1)[1])
        headers = {"x-amz-object-lock-mode": "COMPLIANCE", "x-amz-object-lock-event-hold": "ON"}
        headers[DAYS if unit == "Days" else YEARS] = str(count)
        duration = f"<EventHoldDuration><{unit}>{count}</{unit}></EventHoldDuration>"
        document = f"<Retention><Mode>COMPLIANCE</Mode><EventHold>ON</EventHold>{duration}</Retention>"
        answers = [
            root.raw.send("PUT", path, [("retention", "")], body=document.encode()),
            root.raw.send("PUT", path, headers=headers),
            root.raw.send("PUT", path + "-copy", headers=headers | {"x-amz-copy-source": path}),
            root.raw.send("POST", path, [("uploads", "")], headers=headers),
        ]
        return {answer.status for answer in answers}

    return ask


def test_a_cap_on_retention_caps_event_holds(root):
    ask = holds(root, {"NumericGreaterThan": {"s3:object-lock-remaining-retention-days": 10}})
    assert [ask("Years", 100), ask("Days", 11), ask("Days", 10)] == [{403}, {403}, {200}]


def test_event_holds_have_their_own_keys(root):
    assert holds(root, {"StringEquals": {"s3:object-lock-event-hold": "ON"}})("Days", 1) == {403}
    ask = holds(root, {"NumericGreaterThan": {"s3:object-lock-event-hold-duration-days": 365}})
    assert [ask("Years", 1), ask("Years", 2), ask("Days", 366)] == [{200}, {403}, {403}]


def test_a_deny_with_a_key_that_none_of_its_actions_has_is_refused(root):
    bucket = Bucket(root.s3)
    for key, action, other in (
        ("s3:ExistingObjectTag/keep", "s3:DeleteObject", "s3:GetObject"),
        ("s3:object-lock-mode", "s3:DeleteObjectVersion", "s3:Put*"),
        ("s3:prefix", "s3:GetObject", "s3:ListBucket"),
    ):
        refused("MalformedPolicy", bucket.put_bucket_policy, Policy=deny_if(key, action, Principal="*"))
        bucket.put_bucket_policy(Policy=deny_if(key, [action, other], Principal="*"))
