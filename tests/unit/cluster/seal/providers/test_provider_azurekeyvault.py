"""Azure Key Vault provider errors and parameters. test_seal_azure_key_vault.py tests against a server."""

import json
import threading
from http.server import BaseHTTPRequestHandler, HTTPServer
from pathlib import Path

import pytest
from support.node.providers import binding_of, failure_of

from holdfast.cluster.seal.providers import azurekeyvault, credentials
from holdfast.cluster.seal.providers.azurekeyvault import AZUREKEYVAULT
from holdfast.cluster.seal.providers.contract import Health
from holdfast.cluster.seal.providers.credentials import AzureKeyVaultCredentials
from holdfast.proto.errors import InvalidArgument

BINDING = binding_of("azurekeyvault")
PLACE = {"vault": "https://127.0.0.1:1", "key": "seal"}


@pytest.mark.parametrize(
    ("status", "unwraps", "health"),
    [
        (400, True, Health.WRONG_KEY),
        (404, True, Health.WRONG_KEY),
        (404, False, Health.MISCONFIGURED),
        (403, True, Health.REJECTED),
        (429, False, Health.UNREACHABLE),
        (503, True, Health.UNREACHABLE),
    ],
)
def test_key_vault_errors_are_classified(status: int, health: Health, *, unwraps: bool) -> None:
    assert azurekeyvault._error_of(status, unwraps=unwraps).health is health


def test_foreign_wrap_and_readable_secret_file_fail_without_request(tmp_path: Path) -> None:
    file = tmp_path / "secret"
    file.write_text("s3cr3t")
    file.chmod(0o644)
    entry = AzureKeyVaultCredentials(
        tenant_id="adfs", client_id="node", secret_file=str(file), authority="https://127.0.0.1:1"
    )
    one = AZUREKEYVAULT.open(AZUREKEYVAULT.checked(PLACE), entry, "")
    assert failure_of(one, BINDING, b"\xc1").health is Health.WRONG_KEY
    assert failure_of(one, BINDING, secret="s3cr3t").health is Health.MISCONFIGURED


@pytest.mark.parametrize(
    "given", [{}, {**PLACE, "vault": "http://kv.example.org"}, {**PLACE, "vault": "a"}, {**PLACE, "key": "a/b"}]
)
def test_invalid_parameters_are_rejected(given: dict[str, str]) -> None:
    with pytest.raises(InvalidArgument):
        AZUREKEYVAULT.checked(given)


def test_unreachable_login_service_is_not_reported_as_a_rejected_identity(monkeypatch: pytest.MonkeyPatch) -> None:
    def log_in(_key_id, identity, **_options):
        identity.get_token("https://vault.invalid/.default")

    monkeypatch.setattr("azure.keyvault.keys.crypto.CryptographyClient", log_in)
    entry = AzureKeyVaultCredentials(
        tenant_id="adfs", client_id="node", client_secret="s3cr3t", authority="https://127.0.0.1:1"
    )
    assert failure_of(AZUREKEYVAULT.open(PLACE, entry, ""), BINDING, secret="s3cr3t").health is Health.UNREACHABLE


def test_partial_identity_is_rejected() -> None:
    assert not credentials.problems(AzureKeyVaultCredentials())
    assert [field for field, _ in credentials.problems(AzureKeyVaultCredentials(tenant_id="x"))] == ["client_id"]


def test_client_id_alone_names_a_managed_identity(monkeypatch: pytest.MonkeyPatch) -> None:
    """IDENTITY_ENDPOINT, as in App Service, makes the SDK use this server instead of the metadata service."""

    class TokenService(BaseHTTPRequestHandler):
        def do_GET(self) -> None:
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.end_headers()
            self.wfile.write(json.dumps({"access_token": self.path, "expires_on": 2**32, "resource": "x"}).encode())

    entry = AzureKeyVaultCredentials(client_id="node-identity")
    assert not credentials.problems(entry)
    with HTTPServer(("127.0.0.1", 0), TokenService) as server:
        monkeypatch.setenv("IDENTITY_ENDPOINT", f"http://127.0.0.1:{server.server_port}/token")
        monkeypatch.setenv("IDENTITY_HEADER", "x")
        threading.Thread(target=server.handle_request, daemon=True).start()
        with azurekeyvault.AzureKeyVaultProvider(**PLACE, credentials=entry)._identity({}) as identity:
            assert "client_id=node-identity" in identity.get_token("https://vault.invalid/.default").token
