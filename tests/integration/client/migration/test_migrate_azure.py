"""`holdfast migrate azure` with Azure's own client, from a fake Key Vault on loopback."""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest
from azure.core.credentials import AccessToken
from azure.keyvault.secrets import SecretClient
from support.clients.azure_clients import AzureClients
from support.fakes.key_vault import TOKEN, KeyVault, key_vault
from support.processes.command import Holdfast
from support.processes.running import Running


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
    monkeypatch.setattr("support.fakes.key_vault.TOKEN", "another")
    assert "az login" in holdfast(f"migrate azure -source={vault.address}", code=2)


def read_versions(client: SecretClient, name: str) -> dict[str | None, Any]:
    """Return what an Azure client reads of the current version, and of each version by its ID."""
    fields = ("version", "content_type", "tags", "enabled", "not_before", "expires_on", "created_on", "updated_on")
    versions = [entry.version for entry in client.list_properties_of_secret_versions(name) if entry.enabled]
    secrets = {version: client.get_secret(name, version) for version in (None, *versions)}
    return {
        version: (secret.value, *(getattr(secret.properties, field) or None for field in fields))
        for version, secret in secrets.items()
    }


def test_exact_copy_reads_the_same_for_azure_clients(holdfast: Holdfast, vault: KeyVault, running: Running) -> None:
    values = ['{"value":"abc"}', '{\n  "a": 1.10\n}\n', '{"value_base64":"YQ"}', "", " é\0\r\n", "plain"]
    vault.put("exact", "hidden", 1_500_000_000, enabled=False)
    for number, value in enumerate(values * 2):  # more versions than a mount retains by default
        attributes = {"contentType": f"text/{number}", "tags": {f"tag{number}": ""}, "nbf": 1000, "exp": 2000 + number}
        vault.put("exact", value, 1_600_000_000 + number // 2, **(attributes if number % 3 else {}))
    vault.secrets["exact"][2]["attributes"]["updated"] += 500
    command = f"migrate azure -exact -source={vault.address}"
    source = SecretClient(vault.address, Amy())
    target = AzureClients(running, 'path "secret/*" { capabilities = ["read"] }').make(SecretClient)

    assert "exact: copied" in holdfast(f"{command} -dry-run")
    assert f"copied: changed for Azure clients: Azure does not release the values of the disabled versions {0:032}" in (
        holdfast(command)
    )
    vault.put("exact", "added before the cutover", 1_700_000_000)
    assert holdfast.json(command)["counts"]["secret updated"] == 1
    assert read_versions(target, "exact") == read_versions(source, "exact")


def test_exact_copy_changes_existing_secrets_only_with_overwrite(holdfast: Holdfast, vault: KeyVault) -> None:
    vault.put("db", "password", 1_600_000_000)
    converting = f"migrate azure -source={vault.address} -to=secret/again"
    command = f"{converting} -exact"
    assert "-exact preserves these" in holdfast(converting)
    assert "the target has another current version" in holdfast(command, code=2)
    holdfast(f"{command} -overwrite")

    vault.secrets["db"][0]["attributes"]["exp"] = 1_900_000_000
    assert "the target has other attributes" in holdfast(command, code=2)
    holdfast(f"{command} -overwrite")
    assert holdfast.json(command)["counts"]["secret same"] == 1

    vault.secrets["db"][0]["value"] = "password "
    assert "the target has another value" in holdfast(f"{command} -overwrite", code=2)
    holdfast("kv put secret/again/db value=newer")
    assert "the target has a newer version" in holdfast(f"{command} -overwrite", code=2)


def test_objects_that_stay_in_azure_are_named(holdfast: Holdfast, vault: KeyVault) -> None:
    keys = [f"key-{number}" for number in range(5)]
    vault.others = {
        "keys": [*keys, "excluded"],
        "certificates": ["web"],
        "deletedsecrets": ["old"],
        "deletedkeys": None,
    }
    report = holdfast.json(f"migrate azure -exact -source={vault.address} -exclude=excluded")
    assert [finding["name"] for finding in report["left_out"]] == [
        *keys,
        "web",
        "old",
        "deleted keys",
        "vault settings",
    ]
