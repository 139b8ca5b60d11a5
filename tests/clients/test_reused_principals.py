"""A policy means the user or role that had a name when the policy was stored, and no later holder of that name."""

import json

import pytest

from buckets import Bucket, refused
from identities import new_account, policy, serve, statement


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("server"))


@pytest.fixture
def root(server):
    return new_account(server)


@pytest.fixture(params=["own account", "other account"])
def home(request, server, root):
    """The account of the user that a policy of `root` names."""
    return root if request.param == "own account" else new_account(server)


def create(home, name="ann", *statements):
    """A user whose own account lets it reach other accounts."""
    home.iam.create_user(UserName=name)
    user = home.holder(home.iam.create_access_key(UserName=name)["AccessKey"])
    abroad = {"StringNotEquals": {"aws:ResourceAccount": home.arn.split(":")[4]}}
    home.entitle(user, statement(["s3:*", "sts:*"], Condition=abroad), *statements)
    return user


def delete(home, user):
    home.iam.delete_access_key(UserName=user.name, AccessKeyId=user.access.access_key)
    home.iam.delete_user_policy(UserName=user.name, PolicyName="own")
    home.iam.delete_user(UserName=user.name)


def trusting(root, arn: str, name="job") -> dict:
    trust = policy(statement("sts:AssumeRole", None, Principal={"AWS": arn}))
    return {
        "RoleArn": root.iam.create_role(RoleName=name, AssumeRolePolicyDocument=trust)["Role"]["Arn"],
        "RoleSessionName": "one",
    }


def named_by(bucket) -> str:
    return json.loads(bucket.get_bucket_policy()["Policy"])["Statement"][0]["Principal"]["AWS"]


def test_a_user_that_is_created_again_inherits_no_bucket_policy_and_no_trust(root, home):
    bucket, first = Bucket(root.s3), create(home)
    text, role = policy(statement("s3:PutObject", Principal={"AWS": first.arn})), trusting(root, first.arn)
    bucket.put_bucket_policy(Policy=text)
    assert bucket.get_bucket_policy()["Policy"] == text
    first.s3.put_object(Bucket=bucket.name, Key="a")
    first.sts.assume_role(**role)
    unique_id = first.sts.get_caller_identity()["UserId"]
    delete(home, first)
    second = create(home)
    refused("AccessDenied", second.s3.put_object, Bucket=bucket.name, Key="a")
    refused("AccessDenied", second.sts.assume_role, **role)
    trust = root.iam.get_role(RoleName="job")["Role"]["AssumeRolePolicyDocument"]
    assert named_by(bucket) == trust["Statement"][0]["Principal"]["AWS"] == unique_id
    bucket.put_bucket_policy(Policy=text)
    second.s3.put_object(Bucket=bucket.name, Key="a")


def test_a_policy_follows_a_renamed_user_and_not_its_name(root, home):
    bucket, ann, bob = Bucket(root.s3), create(home), create(home, "bob")
    bucket.put_bucket_policy(Policy=policy(statement("s3:PutObject", Principal={"AWS": ann.arn})))
    home.iam.update_user(UserName="ann", NewUserName="anna")
    home.iam.update_user(UserName="bob", NewUserName="ann")
    ann.s3.put_object(Bucket=bucket.name, Key="a")
    refused("AccessDenied", bob.s3.put_object, Bucket=bucket.name, Key="a")
    assert named_by(bucket).endswith(":user/anna")


def test_a_successor_is_not_exempt_from_a_deny(root):
    bucket, first = Bucket(root.s3), create(root, "ann", statement("s3:*"))
    bucket.put_bucket_policy(Policy=policy(statement("s3:PutObject", effect="Deny", NotPrincipal={"AWS": first.arn})))
    first.s3.put_object(Bucket=bucket.name, Key="a")
    delete(root, first)
    refused("AccessDenied", create(root, "ann", statement("s3:*")).s3.put_object, Bucket=bucket.name, Key="a")


@pytest.mark.parametrize("named", ["role", "session"])
def test_a_role_that_is_created_again_inherits_no_bucket_policy(root, named):
    bucket, role = Bucket(root.s3), trusting(root, root.arn)
    first = root.holder(root.sts.assume_role(**role)["Credentials"])
    arn = role["RoleArn"] if named == "role" else first.arn
    bucket.put_bucket_policy(Policy=policy(statement("s3:PutObject", Principal={"AWS": arn})))
    first.s3.put_object(Bucket=bucket.name, Key="a")
    root.iam.delete_role(RoleName="job")
    second = root.holder(root.sts.assume_role(**trusting(root, root.arn))["Credentials"])
    refused("AccessDenied", second.s3.put_object, Bucket=bucket.name, Key="a")


def test_a_name_without_a_holder_stands_for_its_first_holder(root, home):
    role = trusting(root, home.arn.replace(":root", ":user/ann"))
    first = create(home)
    first.sts.assume_role(**role)
    delete(home, first)
    refused("AccessDenied", create(home).sts.assume_role, **role)
