"""Every parameter of the IAM and STS operations for users, groups, roles, policies and keys, from botocore's model.

Each parameter is sent with a good value, and with values that break the model's bounds. What the operations do is in
test_iam.py and test_sts.py. The parameters of AssumeRoleWithWebIdentity are in test_sts.py, and those of the policy
simulator in test_iam_simulator.py.
"""

import re

import botocore.session
import pytest

from buckets import refused
from cases import long_except
from identities import new_account, policy, serve, statement
from shapes import checked

COVERED = re.compile("AccessKey|Group|OpenIDConnect|Polic|Role|User")
ABSENT = re.compile("ContextKeys|Granting|InstanceProfile|Password|ServiceLinked|Simulate|Template|Acquire")
IAM = botocore.session.get_session().get_service_model("iam").operation_names
STS = ["AssumeRole", "GetSessionToken"]
OPERATIONS = [name for name in IAM if COVERED.search(name) and not ABSENT.search(name)] + STS
SMOKE = ["AssumeRole", "CreateRole", "ListEntitiesForPolicy"]
READ = policy(statement("s3:GetObject"))
TAGS = [{"Key": "colour", "Value": "red"}]
VALUES = {
    **dict.fromkeys(("GroupName", "PolicyName", "RoleName", "RoleSessionName", "UserName"), "known"),
    **dict.fromkeys(("ClientID", "Description", "ExternalId", "NewGroupName", "NewUserName", "SourceIdentity"), "text"),
    **dict.fromkeys(("NewPath", "Path", "PathPrefix"), "/team/"),
    **dict.fromkeys(("Policy", "PolicyDocument"), READ),
    **dict.fromkeys(("OnlyAttached", "SetAsDefault"), True),
    "ClientIDList": ["text"], "ThumbprintList": ["a" * 40], "Url": "https://issuer.invalid",
    "EntityFilter": "User", "PolicyUsageFilter": "PermissionsPolicy", "Scope": "Local", "MaxItems": 5,
    "DurationSeconds": 900, "MaxSessionDuration": 7200, "Status": "Inactive", "VersionId": "v2",
    "TagKeys": ["colour"], "Tags": TAGS, "MinimumSessionTokenSize": 3000,
}
# STS refuses what it cannot enforce: MFA, and what is handed on to chained sessions.
UNSUPPORTED = {
    "ProvidedContexts": [{"ProviderArn": "arn:aws:iam::aws:contextProvider/any", "ContextAssertion": "text"}],
    "SerialNumber": "123456789",
    "SourceIdentity": "text",
    "TokenCode": "123456",
    "TransitiveTagKeys": ["colour"],
}


@pytest.fixture(scope="module")
def server(tmp_path_factory):
    yield from serve(tmp_path_factory.mktemp("iam-model"))


class Scene:
    """An account that has what an operation needs."""

    def __init__(self, server, operation: str):
        self.account = account = new_account(server)
        self.client = checked(account.client("iam", parameter_validation=False))
        trust = policy(statement(["sts:AssumeRole", "sts:TagSession"], None, Principal={"AWS": account.arn}))
        boundary = self.client.create_policy(PolicyName="boundary", PolicyDocument=READ)["Policy"]["Arn"]
        self.values = {**VALUES, "AssumeRolePolicyDocument": trust, "PolicyArns": [{"arn": boundary}], "PermissionsBoundary": boundary}
        for step in (step for step in preparation(operation) if step != operation):
            answer = self.send(step)
            self.values |= {f"{kind}Arn": answer[kind]["Arn"] for kind in ("Policy", "Role") if kind in answer}
            self.values = answer.get("AccessKey", answer) | self.values
        if operation == "UpdateAssumeRolePolicy":
            self.values["PolicyDocument"] = trust
        if operation in STS:
            self.client = checked(account.new_user(statement("sts:*")).client("sts", parameter_validation=False))
            self.values = {name: value for name, value in self.values.items() if name not in UNSUPPORTED}

    def send(self, operation: str, **more) -> dict:
        members = self.client.meta.service_model.operation_model(operation).input_shape.members
        request = {name: value for name, value in self.values.items() if name in members and name != "SetAsDefault"}
        return getattr(self.client, botocore.xform_name(operation))(**request | more)


def preparation(operation: str) -> list:
    """Entities, and unless one is to be made or deleted, everything that can hang on them."""
    kinds = ("User", "Group", "Role")
    steps = [f"Create{kind}" for kind in (*kinds, "Policy", "OpenIDConnectProvider")]
    if operation.replace("Delete", "Create") in steps:
        return steps
    steps += [f"{verb}{kind}Policy" for verb in ("Put", "Attach") for kind in kinds]
    return [*steps, "AddUserToGroup", "CreateAccessKey", "CreatePolicyVersion"]


def out_of_bounds(name: str, shape) -> list:
    bounds = shape.metadata
    if shape.type_name == "integer":
        return [bounds["min"] - 1, bounds["max"] * 100]
    if shape.type_name == "list":
        return [VALUES[name] * (bounds["max"] + 1)] if "max" in bounds and name in VALUES else []
    too_long = ["a" * (bounds["max"] + 1)] if bounds.get("max", 1 << 20) <= 2048 and name != "Policy" else []
    return too_long + (["not allowed"] if "enum" in bounds or name.endswith(("Name", "Path", "VersionId")) else [])


@pytest.mark.parametrize("operation", long_except(SMOKE, OPERATIONS))
def test_each_parameter_is_taken_within_its_bounds_and_refused_outside(server, operation, subtests):
    scene = Scene(server, operation)
    model = scene.client.meta.service_model.operation_model(operation)
    errors = {shape.error_code for shape in model.error_shapes}
    for name, shape in model.input_shape.members.items():
        with subtests.test(name):
            if operation in STS and name in UNSUPPORTED:
                refused("ValidationError", scene.send, operation, **{name: UNSUPPORTED[name]})
                continue
            assert name in scene.values or name == "Marker"
            for value in out_of_bounds(name, shape):
                refused("ValidationError", scene.send, operation, **{name: value})
            if name.endswith("Document") or name == "Policy":
                refused("MalformedPolicyDocument", scene.send, operation, **{name: "{}"})
            is_reference = re.fullmatch("(User|Group|Role)Name|.*Arn|AccessKeyId|PermissionsBoundary", name)
            if is_reference and "NoSuchEntity" in errors and operation != f"Create{name[:-4]}":
                refused("NoSuchEntity", scene.send, operation, **{name: scene.values[name] + "X"})
    answer = scene.send(operation)
    if operation in STS:
        assert len(answer["Credentials"]["SessionToken"]) >= 3000 and scene.account.holder(answer["Credentials"]).arn
    for entity in (answer[kind] for kind in ("User", "Group", "Role", "Policy") if kind in answer):
        assert all(entity[name] == VALUES[name] for name in entity.keys() & VALUES.keys()), entity
    if operation.startswith("Create") and "EntityAlreadyExists" in errors:
        refused("EntityAlreadyExists", scene.send, operation)
