"""Every parameter of SimulateCustomPolicy and SimulatePrincipalPolicy changes the answer as it should, or is refused."""

import functools

import pytest

from buckets import refused
from identities import new_account, policy, serve, statement
from shapes import checked

GET, PUT, OBJECT = "s3:GetObject", "s3:PutObject", "arn:aws:s3:::bucket/key"
READ, WRITE = policy(statement(GET)), policy(statement(PUT))


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("iam-simulator"))


@pytest.fixture(scope="module")
def root(server):
    return new_account(server)


@pytest.fixture(scope="module")
def iam(root):
    return checked(root.client("iam", parameter_validation=False))


@pytest.fixture(params=["custom", "principal"])
def simulate(request, root, iam):
    """Asks whether a caller who may read can read and write."""
    if request.param == "custom":
        return functools.partial(iam.simulate_custom_policy, ActionNames=[GET, PUT], PolicyInputList=[READ])
    reader = root.new_user(statement(GET))
    return functools.partial(iam.simulate_principal_policy, ActionNames=[GET, PUT], PolicySourceArn=reader.arn)


def decisions(answer: dict) -> list:
    return [row["EvalDecision"] for row in answer["EvaluationResults"]]


def test_given_policies_and_a_boundary_decide(simulate):
    assert decisions(simulate()) == ["allowed", "implicitDeny"]
    assert decisions(simulate(PolicyInputList=[WRITE, policy(statement(GET, effect="Deny"))])) == ["explicitDeny", "allowed"]
    bounded = simulate(PolicyInputList=[READ, WRITE], PermissionsBoundaryPolicyInputList=[WRITE])
    assert decisions(bounded) == ["implicitDeny", "allowed"]


def test_a_resource_policy_counts_for_its_caller_and_needs_both_accounts(simulate, root):
    caller = root.new_user().arn
    grant = policy(statement(PUT, OBJECT, Principal={"AWS": caller}))
    ask = functools.partial(simulate, ResourceArns=[OBJECT], ResourcePolicy=grant)
    assert decisions(ask(CallerArn=caller, ResourceOwner=root.arn)) == ["allowed", "allowed"]
    assert decisions(ask(CallerArn=root.new_user().arn)) == ["allowed", "implicitDeny"]
    assert decisions(ask(CallerArn=caller, ResourceOwner="arn:aws:iam::111122223333:root")) == ["implicitDeny", "implicitDeny"]


@pytest.mark.parametrize(("key", "kind", "operator", "wanted", "other"), [
    ("s3:x-amz-acl", "string", "StringEquals", "private", "public-read"),
    ("aws:SourceIp", "ip", "IpAddress", "192.0.2.1", "192.0.2.2"),
    ("aws:SecureTransport", "boolean", "Bool", "true", "false"),
    ("aws:CurrentTime", "date", "DateEquals", "2090-01-01T00:00:00Z", "2091-01-01T00:00:00Z"),
])
def test_context_entries_meet_conditions(simulate, key, kind, operator, wanted, other):
    given = [policy(statement(PUT, Condition={operator: {key: wanted}}))]
    for value, decision in ((wanted, "allowed"), (other, "implicitDeny")):
        entry = {"ContextKeyName": key, "ContextKeyType": kind, "ContextKeyValues": [value]}
        assert decisions(simulate(ActionNames=[PUT], PolicyInputList=given, ContextEntries=[entry])) == [decision]


def test_each_pair_of_action_and_resource_is_answered_in_pages(simulate):
    resources = [OBJECT, OBJECT + "2"]
    first = simulate(ResourceArns=resources, MaxItems=3)
    rest = simulate(ResourceArns=resources, MaxItems=3, Marker=first["Marker"])
    assert (first["IsTruncated"], rest["IsTruncated"], len(first["EvaluationResults"])) == (True, False, 3)
    rows = [(row["EvalActionName"], row["EvalResourceName"]) for page in (first, rest) for row in page["EvaluationResults"]]
    assert rows == [(action, resource) for action in (GET, PUT) for resource in resources]
    assert simulate()["EvaluationResults"][0]["EvalResourceName"] == "*"


def test_the_source_is_a_user_with_its_groups_a_group_or_a_role(root, iam):
    user, group = root.new_user(statement(GET)), iam.create_group(GroupName="writers")["Group"]
    iam.put_group_policy(GroupName="writers", PolicyName="own", PolicyDocument=WRITE)
    iam.add_user_to_group(GroupName="writers", UserName=user.name)
    trust = policy(statement("sts:AssumeRole", None, Principal={"AWS": root.arn}))
    role = iam.create_role(RoleName="reader", AssumeRolePolicyDocument=trust)["Role"]
    iam.put_role_policy(RoleName="reader", PolicyName="own", PolicyDocument=READ)
    ask = functools.partial(iam.simulate_principal_policy, ActionNames=[GET, PUT])
    found = [decisions(ask(PolicySourceArn=arn)) for arn in (user.arn, group["Arn"], role["Arn"])]
    assert found == [["allowed", "allowed"], ["implicitDeny", "allowed"], ["allowed", "implicitDeny"]]
    refused("NoSuchEntity", ask, PolicySourceArn=user.arn + "X")
    refused("InvalidInput", ask, PolicySourceArn=user.name)
    refused("ValidationError", ask)


def test_wrong_values_are_refused(simulate, subtests):
    for name, code, values in [
        ("ActionNames", "ValidationError", [[], ["a" * 129], [GET] * 101]),
        ("ResourceArns", "ValidationError", [["a" * 2049], [OBJECT] * 51]),
        ("ResourceOwner", "ValidationError", ["nobody"]),
        ("MaxItems", "ValidationError", [0, 1001]),
        ("Marker", "ValidationError", ["a" * 321]),
        ("PolicyInputList", "ValidationError", [[READ] * 11, [READ.ljust(131_073)]]),
        ("PolicyInputList", "InvalidInput", [["{}"]]),
        ("PermissionsBoundaryPolicyInputList", "InvalidInput", [["{}"]]),
        ("ResourcePolicy", "InvalidInput", ["{}", READ]),
    ]:
        for value in values:
            with subtests.test(name):
                refused(code, simulate, **{name: value})


def test_what_cannot_be_simulated_is_refused(root, iam):
    custom = functools.partial(iam.simulate_custom_policy, ActionNames=[GET])
    principal = functools.partial(iam.simulate_principal_policy, ActionNames=[GET], PolicySourceArn=root.new_user().arn)
    organization = [{"ServiceControlPolicyInputList": [WRITE]}]
    refused("ValidationError", custom)
    refused("ValidationError", custom, PolicyInputList=[READ], OrderedOrganizationPolicyInputList=organization)
    refused("ValidationError", principal, PolicyExclusionList=[{"PolicyType": "inline"}])
    refused("ValidationError", principal, ResourceHandlingOption="EC2-VPC-EBS")
