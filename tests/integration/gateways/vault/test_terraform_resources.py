"""Terraform resources that are generated from the provider's schema do as well on Holdfast as on Vault."""

import os
import subprocess
import sys

import pytest
from support.pytest_plugins.prerequisites import ROOT
from support.terraform.cases import BATCHES

pytestmark = [
    pytest.mark.slow,
    pytest.mark.timeout(1800),
    pytest.mark.requires(
        "terraform", "terraform-provider-vault", "vault", "namespaces", "unshare", "ip", "initdb", "slapd"
    ),
]


def compare(*options: str) -> None:
    environment = os.environ | {"PYTHONPATH": str(ROOT / "tests")}
    command = [sys.executable, "-P", "-m", "support.terraform", *options]
    ended = subprocess.run(command, env=environment, capture_output=True, text=True, check=False)
    if ended.returncode:
        pytest.fail(ended.stdout + ended.stderr, pytrace=False)


@pytest.mark.exhaustive
def test_sample_of_resource_types() -> None:
    compare("--sample=10", "--seed=1")


@pytest.mark.exhaustive
@pytest.mark.parametrize("batch", BATCHES)
def test_every_resource_type(batch: str) -> None:
    compare(f"--batch={batch}")
