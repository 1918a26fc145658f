"""Terraform with HashiCorp's provider for Vault, both unmodified, manages a cluster: what was written is found as it
was written, changes are changes and no more, and in the end nothing is left."""

import json
import os
import shutil
import subprocess
from pathlib import Path

import pytest
from support.prerequisites import require
from support.running import Running

pytestmark = [pytest.mark.slow, pytest.mark.requires("terraform", "terraform-provider-vault")]

ROOT = Path(__file__).parents[2]


def test_what_terraform_manages_is_as_it_says(running: Running, tmp_path: Path) -> None:
    shutil.copy(ROOT / "tests/clients/terraform/main.tf", tmp_path)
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

    def terraform(*words: str) -> str:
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

    terraform("init", "-no-color", "-input=false")
    for step in ("1", "2"):
        terraform("apply", "-no-color", "-auto-approve", f"-var=step={step}")
        terraform("plan", "-no-color", "-detailed-exitcode", f"-var=step={step}")  # which fails where a change is left
        assert json.loads(terraform("output", "-json", "password")) == f"s3cr3t-{step}"
    terraform("destroy", "-no-color", "-auto-approve", "-var=step=2")
    with running.client() as client:
        assert not {"managed/", "clouds/", "authority/"} & set(client.logical.read("sys/mounts").data or {})
