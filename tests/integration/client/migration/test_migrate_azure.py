"""`holdfast migrate azure` with Azure's own client, from a fake Key Vault on loopback."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from azure.core.credentials import AccessToken
from support.command import Holdfast
from support.key_vault import TOKEN, KeyVault, key_vault


class Amy:
    """A stub credential that makes no token request."""

    def get_token(self, *scopes: str, **_: Any) -> AccessToken:
        assert scopes
        return AccessToken(TOKEN, 2**33)


@pytest.fixture
def vault(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> Iterator[KeyVault]:
    monkeypatch.setattr("azure.identity.DefaultAzureCredential", lambda **_options: Amy())
    with key_vault(tmp_path) as running:
        monkeypatch.setenv("REQUESTS_CA_BUNDLE", str(running.ca_file))
        yield running


def test_secrets_are_copied_with_versions_tags_and_timestamps(holdfast: Holdfast, vault: KeyVault) -> None:
    vault.put("db", '{"username": "admin"}', 1_600_000_000)
    vault.put("db", "disabled", 1_600_000_100, enabled=False)
    dates = {"nbf": 1_600_000_000, "exp": 1_900_000_000}
    vault.put("db", "plain", 1_600_000_200, contentType="text/plain", tags={"team": "web"}, **dates)
    for number in range(7):
        vault.put(f"many-{number}", f"{number}", 1_600_000_000)
        vault.put(f"many-{number}", f"{number}, the same second", 1_600_000_000)
    vault.put("site", "-----BEGIN PRIVATE KEY-----", 1_600_000_000, managed=True)
    vault.busy = 2

    report = holdfast(f"migrate azure -source={vault.address} -to=secret/azure")
    assert "site: this secret is managed by a Key Vault certificate" in report
    assert "db: copied: versions without data, because they are deleted or disabled in the source: 1" in report
    assert "Everything that was copied is verified" in report
    found = holdfast.json("kv get secret/azure/db")["data"]
    assert (found["data"], found["metadata"]["version"]) == ({"value": "plain"}, 3)
    assert found["metadata"]["created_time"].startswith("2020-09-13T12:30:00")
    assert found["metadata"]["custom_metadata"] == {
        "team": "web",
        "azure:content-type": "text/plain",
        "azure:not-before": "2020-09-13T12:26:40+00:00",
        "azure:expires": "2030-03-17T17:46:40+00:00",
    }
    assert holdfast("kv get -version=1 -field=username secret/azure/db") == "admin"
    assert holdfast("kv get -field=value secret/azure/many-6") == "6, the same second"
    assert "site" not in holdfast("kv list secret/azure")


def test_rejected_identity_and_a_wrong_address_are_reported(
    holdfast: Holdfast, vault: KeyVault, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert "https://NAME.vault.azure.net" in holdfast("migrate azure -source=shop", code=1)
    monkeypatch.setattr("support.key_vault.TOKEN", "another")
    assert "az login" in holdfast(f"migrate azure -source={vault.address}", code=2)
