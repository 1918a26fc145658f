"""Terraform's AWS provider manages every Secrets Manager resource without drift."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.pytest_plugins.prerequisites import ROOT


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.timeout(1800)
@pytest.mark.requires("terraform", "terraform-provider-aws", "namespaces", "unshare", "ip")
def test_second_plan_is_empty_for_every_resource(tmp_path: Path) -> None:
    command = [sys.executable, "-P", "-m", "support.terraform.aws", tmp_path]
    subprocess.run(command, env=os.environ | {"PYTHONPATH": str(ROOT / "tests")}, check=True)
