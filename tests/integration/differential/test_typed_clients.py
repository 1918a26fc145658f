"""Clients with static types, which fail on a missing field, another type or an unexpected null.

The programs in tests/clients make the same calls to Holdfast and to Vault, and print each outcome.
"""

import os
import subprocess

import pytest
from support.checkout import ROOT
from support.differential import Servers
from support.pytest_plugins.prerequisites import require

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]


def compare(servers: Servers, command: list[str], calls_min: int) -> None:
    """Assert that every call succeeds with Vault, and has the same result with Holdfast."""
    compared = servers.all[:2]
    arguments = [text for server in compared for text in (server.url, server.root_token)]
    environment = {"PATH": os.environ["PATH"], "VAULT_CACERT": str(compared[0].http.verify)}
    with servers.compare("typed-clients"):
        result = subprocess.run(
            [*command, *arguments], env=environment, capture_output=True, text=True, timeout=600, check=False
        )
    assert result.returncode == 0, result.stderr
    ours, vaults = (part.splitlines() for part in result.stdout.split("\n\n")[:2])
    assert not (failed := [line for line in vaults if line.split("\t")[1] != "ok"]), "\n".join(failed)
    assert len(vaults) >= calls_min
    assert ours == vaults, "\n".join(f"{line:.400}" for line in ours if line not in vaults)


def test_vault_java_driver_and_spring_vault(servers: Servers) -> None:
    quick_start = ["-XX:TieredStopAtLevel=1", "-XX:+UseSerialGC"]
    program = ["-cp", f"{require('java-libraries')}/*", str(ROOT / "tests/clients/java/Clients.java")]
    compare(servers, [require("java"), *quick_start, *program], 70)


def test_vaultrs(servers: Servers) -> None:
    compare(servers, [require("vault-client-rust")], 70)
