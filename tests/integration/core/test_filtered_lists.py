"""Vault's own clients see filtered lists on every node, and through workers."""

import json
import os
import subprocess
from pathlib import Path

import pytest
from support.clients.hvac_clients import hvac_client
from support.processes.command import Holdfast
from support.processes.running import configured, running_cluster
from support.servers.vault_server import vault_command

POLICY = """
path "secret/metadata/*" {
  capabilities                        = ["list"]
  list_scan_response_keys_filter_path = "{{ .path | replace \\"/metadata/\\" \\"/data/\\" }}{{ .key }}"
}
path "secret/data/shop/*"     { capabilities = ["read", "list"] }
path "secret/data/shop/admin" { capabilities = ["deny"] }
"""


@pytest.mark.requires("vault")
def test_vault_and_hvac_list_only_what_the_token_can_read(tmp_path: Path) -> None:
    with running_cluster(3, configured(workers=1)) as running:
        root = Holdfast(running)
        (tmp_path / "shop.hcl").write_text(POLICY)
        root("policy", "write", "shop", str(tmp_path / "shop.hcl"))
        for name in ("shop/admin", "shop/db", "shop/eu/api", "payroll/db", "top"):
            root("kv", "put", f"secret/{name}", "a=b")
        token = root("token", "create", "-field=token", "-policy=shop")
        for node in running.cluster.nodes:
            client = hvac_client(running, node)
            client.token = token
            assert client.secrets.kv.v2.list_secrets("")["data"]["keys"] == ["shop/"]
            environment = {"PATH": os.environ["PATH"], "HOME": str(tmp_path), "VAULT_TOKEN": token}
            environment |= {"VAULT_ADDR": client.url, "VAULT_CACERT": str(running.cluster.ca_file)}
            command = [vault_command(), "kv", "list", "-format=json", "secret/shop"]
            listed = subprocess.run(command, env=environment, capture_output=True, check=True, timeout=60)
            assert json.loads(listed.stdout) == ["db", "eu/"]
        found = Holdfast(running, HOLDFAST_TOKEN=token)("kv", "search", "secret", "db")
        assert "shop/db" in found
        assert "payroll" not in found
