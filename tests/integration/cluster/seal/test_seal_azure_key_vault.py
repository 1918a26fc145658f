"""Auto-unseal with Azure Key Vault, which another cluster's Azure gateway provides."""

import base64
from pathlib import Path

import msgspec
import pytest
from azure.keyvault.keys import KeyClient
from support.clients.azure_clients import AzureClients
from support.node.providers import KEY, ByProcess, binding_of, failure_of
from support.processes.running import Running, configured, eventually, running_cluster

from holdfast.cluster.seal.providers.azurekeyvault import AZUREKEYVAULT
from holdfast.cluster.seal.providers.contract import Health
from holdfast.cluster.seal.providers.credentials import AzureKeyVaultCredentials

POLICY = 'path "transit/*" { capabilities = ["create", "read", "update"] }'
BINDING = binding_of("azurekeyvault")


@pytest.fixture(scope="module")
def vault(running: Running, tmp_path_factory: pytest.TempPathFactory) -> tuple[AzureClients, AzureKeyVaultCredentials]:
    with running.client() as client:
        client.logical.write("sys/mounts/transit", {"type": "transit"})
    azure = AzureClients(running, POLICY, role="sealing")
    azure.make(KeyClient).create_rsa_key("seal", size=2048)
    secret = tmp_path_factory.mktemp("azure") / "secret"
    secret.write_text(azure.identity[1])
    secret.chmod(0o600)
    return azure, AzureKeyVaultCredentials(
        tenant_id="adfs",
        client_id=azure.identity[0],
        secret_file=str(secret),
        authority=azure.url,
        ca_file=azure.ca_file,
    )


@pytest.mark.slow
def test_unwrap_survives_key_rotation_and_rejects_tampering(vault) -> None:
    azure, credentials = vault
    one = ByProcess("azurekeyvault", {"vault": azure.url, "key": "seal"}, credentials)
    blob = one.wrap(KEY, BINDING)
    assert not one.is_outdated(blob, BINDING)
    azure.make(KeyClient).rotate_key("seal")
    assert one.is_outdated(blob, BINDING)
    assert one.unwrap(blob, BINDING) == KEY
    assert failure_of(one, BINDING, blob[:-1] + bytes([blob[-1] ^ 1])).health is Health.WRONG_KEY


@pytest.mark.slow
def test_a_data_key_of_vaults_seal_is_unwrapped_in_both_of_its_encodings(vault) -> None:
    azure, credentials = vault
    provider = AZUREKEYVAULT.open({"vault": azure.url, "key": "seal"}, credentials, "")
    key_id, wrapped = msgspec.msgpack.decode(provider.wrap(KEY, BINDING))
    for stored in (wrapped, base64.urlsafe_b64encode(wrapped).rstrip(b"=")):
        assert provider.unwrap_vault_key(stored, key_id.rpartition("/")[2]) == KEY


@pytest.mark.slow
@pytest.mark.exhaustive
def test_restarted_node_auto_unseals_with_azure_key_vault(vault) -> None:
    azure, credentials = vault
    entry = {"type": "azurekeyvault", **{name: getattr(credentials, name) for name in credentials.__struct_fields__}}

    with running_cluster(1, configured(seal={"on_quorum_return": "auto", "providers": {"azure": entry}})) as sealed:
        [node] = sealed.cluster.nodes
        with sealed.client() as client:
            client.kv.put("kept", {"a": "b"})
            client.seal_providers.add(
                "azure", type="azurekeyvault", priority=1, parameters={"vault": azure.url, "key": "seal"}
            )
        node.kill()
        node.start()
        with sealed.client() as client:
            assert eventually(lambda: client.kv.get("kept").data, "the node serves again") == {"a": "b"}
        assert '"unsealed_by_provider"' in Path(node.log_file).read_text()
