"""`az`, set up by the manual's commands. Run by `make test-azure-clients`."""

import contextlib
import re
from collections.abc import Iterator
from pathlib import Path

import pytest
from cryptography import x509
from support.clients.azure_applications import Deployment
from support.pytest_plugins.prerequisites import ROOT, require

VAULT = "--vault-name production-kv"


def run(vault: Deployment, script: str) -> str:
    process = vault.start([require("bash"), "-ec", script])
    output = process.communicate()[0]
    assert process.returncode == 0, script
    return output.strip()


def manual_commands() -> str:
    blocks = re.findall(r"```sh\n(.*?)```", (ROOT / "docs/reference/azure-key-vault.md").read_text(), re.DOTALL)
    (block,) = (block for block in blocks if "az cloud register" in block)
    return block.replace("ROLE_ID", "$AZURE_CLIENT_ID").replace("SECRET_ID", "$AZURE_CLIENT_SECRET")


@pytest.fixture(scope="module")
def vault(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Deployment]:
    with contextlib.ExitStack() as stack:
        vault = Deployment(stack, tmp_path_factory.mktemp("az"), nodes=1, spares=1)
        vault.environment["PATH"] = f"{Path(require('azure-cli')).parent}:{vault.environment['PATH']}"
        vault.environment["AZURE_CORE_COLLECT_TELEMETRY"] = "false"
        run(vault, "az keyvault certificate get-default-policy > policy.json")
        run(vault, manual_commands())
        yield vault


def test_manual_commands_store_a_secret_and_download_a_certificate(vault: Deployment) -> None:
    assert vault.call("GET", "secrets/db-password")["value"] == "secure-password"
    certificate = x509.load_pem_x509_certificate((vault.folder / "web-cert.pem").read_bytes())
    assert certificate.subject.rfc4514_string() == "CN=CLIGetDefaultPolicy"


def test_key_decrypts_after_backup_purge_and_restore(vault: Deployment) -> None:
    key = f"{VAULT} --name orders"
    use = f"{key} --algorithm RSA-OAEP-256 --query result -o tsv"
    script = f"""
        az keyvault key create {key} -o none
        ciphertext=$(az keyvault key encrypt {use} --value b3JkZXJz)
        az keyvault key backup {key} --file orders.backup
        az keyvault key delete {key} -o none
        az keyvault key purge {key}
        az keyvault key restore {VAULT} --file orders.backup -o none
        az keyvault key decrypt {use} --value "$ciphertext"
    """
    assert run(vault, script) == "b3JkZXJz"


def test_new_login_replaces_a_token_that_a_failover_lost(vault: Deployment) -> None:
    vault.fail_over("performance", "outage")
    (login,) = re.findall(r"^az login .*", manual_commands().replace("\\\n", ""), re.MULTILINE)
    run(vault, f"az logout; {login}")
    assert run(vault, f"az keyvault secret show {VAULT} --name db-password --query value -o tsv") == "secure-password"
