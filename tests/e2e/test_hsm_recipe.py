"""Runs docs/recipes/keep-a-ca-key-in-an-hsm.md as printed, with an administrator's login."""

import os
import sys
from pathlib import Path

import pytest
import yaml
from support.manual.logins import log_in_reader
from support.manual.page_shell import PageShell
from support.manual.recipes import Recipe
from support.processes.running import configure, configured, running_cluster
from support.pytest_plugins.prerequisites import require

PAGE = "keep-a-ca-key-in-an-hsm"

pytestmark = [
    pytest.mark.slow,
    pytest.mark.vault_mode(True),
    pytest.mark.requires("softhsm2", "pkcs11-tool", "openssl"),
]


def test_empty_token_leads_to_a_verified_certificate(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    (tmp_path / "tokens").mkdir()
    (tmp_path / "softhsm2.conf").write_text(f"directories.tokendir = {tmp_path}/tokens\n")
    monkeypatch.setenv("SOFTHSM2_CONF", str(tmp_path / "softhsm2.conf"))
    with running_cluster(1, configured(strict_rules=True)) as running:
        [node] = running.cluster.nodes
        environment = {
            "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}",
            "HOME": str(tmp_path),
            "SOFTHSM2_CONF": os.environ["SOFTHSM2_CONF"],
            "HOLDFAST_ADDR": node.api_address,
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
            "HOLDFAST_TOKEN": log_in_reader(running, f"recipes/{PAGE}"),
        }
        recipe = Recipe(PAGE, PageShell(tmp_path, f"https://{node.api_address}", environment))
        recipe.replacements |= {"/etc/holdfast": str(tmp_path), "/usr/lib/softhsm/libsofthsm2.so": require("softhsm2")}

        recipe.run("--init-token")
        configure(node, **yaml.safe_load(recipe.block("pin_file")))
        node.stop()
        running.restart([node])
        running.cluster.wait_serving()
        recipe.run("generate/kms")
        assert recipe.run("openssl verify").endswith("www.crt: OK\n")
        assert recipe.run("--list-objects").count("never extractable") == 1
        assert not recipe.unused
