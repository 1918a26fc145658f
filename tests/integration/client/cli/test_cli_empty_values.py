"""Each flag, argument and variable of each command, with empty, blank, repeated and mistyped values, and slashes."""

import os
import subprocess
import sys

import pytest
from support.checkout import ROOT
from support.pytest_plugins.prerequisites import require

pytestmark = pytest.mark.requires("namespaces", "unshare", "ip")

_ALWAYS = (
    r"holdfast (token create|kv destroy) .*-(role|ttl|wrap-ttl|namespace|ca-cert)=( |$)|^HOLDFAST_\w+= holdfast kv put"
    r"|holdfast kv destroy .*-(namespace|mount)=\w*/ |^HOLDFAST_NAMESPACE=\w*/ holdfast kv destroy"
    r"|holdfast (token create|kv metadata put|operator rotate-config) .*-(ttl|wrap-ttl|.*-after|interval)=(500ms|1ns)"
)


def run_cases(*options: str) -> None:
    """Run the cases in a network that has only loopback, because an empty address means a default one."""
    isolated = [require("unshare"), "--map-root-user", "--net"]
    paths = os.pathsep.join([str(ROOT / "tests"), *filter(None, [os.environ.get("PYTHONPATH")])])
    result = subprocess.run(
        [*isolated, sys.executable, "-m", "support.command_values", *options],
        env={**os.environ, "PYTHONPATH": paths},
        capture_output=True,
        text=True,
        check=False,
    )
    assert result.returncode == 0, result.stdout + result.stderr


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_sample_of_values_neither_crashes_nor_widens_a_command() -> None:
    run_cases("holdfast", "--one-in=60", f"--only={_ALWAYS}")


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.timeout(3600)
def test_no_value_crashes_or_widens_a_command() -> None:
    run_cases("holdfast")


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.requires("vault")
@pytest.mark.timeout(3600)
def test_every_difference_from_vaults_command_is_declared() -> None:
    run_cases("vault")
