"""Unmodified Terraform with HashiCorp's Vault provider applies, updates and destroys resources without drift."""

import json
import os
import shutil
import subprocess
from collections.abc import Callable
from pathlib import Path

import pytest
from cryptography import x509
from support.processes.running import Running
from support.pytest_plugins.prerequisites import require

pytestmark = [
    pytest.mark.slow,
    pytest.mark.recommended_mode,
    pytest.mark.requires("terraform", "terraform-provider-vault"),
]

ROOT = Path(__file__).parents[4]


@pytest.fixture
def terraform(running: Running, tmp_path: Path) -> Callable[..., str]:
    """Runs Terraform in the test's directory, and returns its output."""
    plugins = require("terraform-provider-vault")
    mirror = f'provider_installation {{\n  filesystem_mirror {{\n    path = "{plugins}"\n  }}\n}}\n'
    (tmp_path / "terraformrc").write_text(mirror)
    environment = {
        "PATH": os.environ["PATH"],
        "HOME": str(tmp_path),
        "TF_CLI_CONFIG_FILE": str(tmp_path / "terraformrc"),
        "CHECKPOINT_DISABLE": "1",
        "VAULT_ADDR": f"https://{running.cluster.nodes[0].api_address}",
        "VAULT_CACERT": str(running.cluster.ca_file.resolve()),
        "VAULT_TOKEN": running.token,
    }

    def run(*words: str) -> str:
        ended = subprocess.run(
            [require("terraform"), *words],
            env=environment,
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=300,
            check=False,
        )
        assert ended.returncode == 0, (words, ended.stdout[-8000:], ended.stderr[-8000:])
        return ended.stdout

    return run


@pytest.mark.exhaustive
def test_managed_resources_are_applied_changed_and_destroyed(running: Running, terraform, tmp_path: Path) -> None:
    shutil.copy(ROOT / "tests/clients/terraform/main.tf", tmp_path)
    terraform("init", "-no-color", "-input=false")
    for step in ("1", "2"):
        terraform("apply", "-no-color", "-auto-approve", f"-var=step={step}")
        terraform("plan", "-no-color", "-detailed-exitcode", f"-var=step={step}")  # fails on any drift
        assert json.loads(terraform("output", "-json", "password")) == f"s3cr3t-{step}"
    terraform("destroy", "-no-color", "-auto-approve", "-var=step=2")
    with running.client() as client:
        assert not {"managed/", "clouds/", "authority/"} & set(client.logical.read("sys/mounts").data or {})


def test_second_apply_keeps_mounts_and_ca_has_name_constraints(running: Running, terraform, tmp_path: Path) -> None:
    shutil.copy(ROOT / "tests/clients/terraform/mounts.tf", tmp_path)
    terraform("init", "-no-color", "-input=false")
    terraform("apply", "-no-color", "-auto-approve")
    with running.client() as client:
        for mount in ("wrapped", "generic"):
            client.logical.write(f"{mount}/db", {"password": "only copy"})
        terraform("plan", "-no-color", "-detailed-exitcode")
        terraform("apply", "-no-color", "-auto-approve")
        for mount in ("wrapped", "generic"):
            assert client.logical.read(f"{mount}/db").data == {"password": "only copy"}
        ca = x509.load_pem_x509_certificate(client.logical.read("constrained/cert/ca").data["certificate"].encode())
    constraints = ca.extensions.get_extension_for_class(x509.NameConstraints).value
    assert [name.value for name in constraints.excluded_subtrees] == ["payments.test"]
    assert [str(name.value) for name in constraints.permitted_subtrees] == ["10.0.0.0/8"]
