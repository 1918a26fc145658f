"""`lease revoke -local` and its variable reach the node."""

from pathlib import Path

import pytest
from support.processes.command import run_cli
from support.processes.running import Running, running_cluster

pytestmark = pytest.mark.slow

ONLY_LOCAL = """path "sys/leases/revoke-prefix/*" {
  capabilities = ["update", "sudo"]
  required_parameters = ["local"]
}"""
NO_LEASES = "nothing was revoked"


def revoke(running: Running, home: Path, token: str, variable: str, *flags: str) -> str:
    environment = {
        "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
        "HOLDFAST_CACERT": str(running.cluster.ca_file),
        "HOLDFAST_TOKEN": token,
        "HOLDFAST_REVOKE_LOCAL": variable,
    }
    return run_cli(environment, home, "lease revoke -prefix -sync", *flags, "auth/token/create/unused").err


def test_flag_and_variable_send_the_parameter(tmp_path: Path) -> None:
    with running_cluster(1) as running, running.client() as client:
        client.logical.write("sys/policies/acl/local", {"policy": ONLY_LOCAL})
        token = client.logical.write("auth/token/create", {"policies": ["local"]}).auth["client_token"]
        assert NO_LEASES in revoke(running, tmp_path, token, "", "-local")
        assert NO_LEASES in revoke(running, tmp_path, token, "TRUE")
        assert "permission denied" in revoke(running, tmp_path, token, "0")
        assert "must be true or false" in revoke(running, tmp_path, token, "here")
