"""OpenTofu's AWS provider manages users, roles, policies and the access settings of a bucket.

BIXI_TEST_TOFU names a conda environment with the packages opentofu and terraform-provider-aws.
"""

import os
import pathlib
import shutil
import subprocess

import pytest

from identities import Principal


@pytest.mark.long
@pytest.mark.skipif("BIXI_TEST_TOFU" not in os.environ, reason="BIXI_TEST_TOFU is not set")
def test_opentofu_creates_identities_finds_no_difference_and_destroys_them(access, tmp_path):
    prefix, iam = pathlib.Path(os.environ["BIXI_TEST_TOFU"]), Principal(access).iam
    environment = {**access.environment(tmp_path / "home"), "AWS_ENDPOINT_URL": access.endpoint}

    def tofu(*argv):
        subprocess.run([prefix / "bin/tofu", *argv, "-no-color", "-input=false"], cwd=tmp_path, env=environment, check=True)

    shutil.copy(pathlib.Path(__file__).with_name("iam.tf"), tmp_path)
    tofu("init", f"-plugin-dir={prefix / 'plugins'}")
    tofu("apply", "-auto-approve")
    assert [user["UserName"] for user in iam.get_group(GroupName="staff")["Users"]] == ["ann"]
    tofu("plan", "-detailed-exitcode")
    tofu("destroy", "-auto-approve")
    assert iam.list_users(PathPrefix="/staff/")["Users"] == []
