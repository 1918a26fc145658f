"""The policies for Azure's roles in docs/reference/azure-key-vault.md allow and deny the intended operations."""

import re
from pathlib import Path

import pytest
from azure.core.exceptions import HttpResponseError
from azure.keyvault.certificates import CertificateClient, CertificatePolicy
from azure.keyvault.keys import KeyClient
from azure.keyvault.keys.crypto import CryptographyClient, EncryptionAlgorithm
from azure.keyvault.secrets import SecretClient
from support.azure_clients import AzureClients
from support.running import Running

PAGE = (Path(__file__).parents[4] / "docs/reference/azure-key-vault.md").read_text()


def policy_of(role: str) -> str:
    [row] = re.findall(rf"^\| Key Vault {role} \|(.*)\|$", PAGE, re.MULTILINE)
    return "\n".join(re.findall(r"`(path .*?})`", row))


@pytest.fixture(scope="module")
def stored(running: Running) -> None:
    with running.client() as client:
        write = client.logical.write
        write("sys/mounts/transit", {"type": "transit"})
        write("sys/mounts/pki", {"type": "pki", "config": {"max_lease_ttl": "87600h"}})
        write("transit/versions/k", {"type": "rsa-2048"})
        write("pki/root/generate/internal", {"common_name": "Root", "key_type": "ec", "ttl": "87600h"})
        write("pki/roles/web", {"allow_any_name": True, "key_type": "any"})
        client.kv.put("db", {"value": "x"})


def refused(call) -> bool:
    with pytest.raises(HttpResponseError) as found:
        call()
    return found.value.status_code == 403


@pytest.mark.usefixtures("stored")
def test_role_permissions_match_azure_builtin_roles(running: Running) -> None:
    def as_(role: str) -> AzureClients:
        return AzureClients(running, policy_of(role), role=role.replace(" ", "-").lower())

    user = as_("Secrets User").make(SecretClient)
    assert user.get_secret("db").value == "x"
    assert [one.name for one in user.list_properties_of_secrets()] == ["db"]
    assert refused(lambda: user.set_secret("db", "y"))

    officer = as_("Secrets Officer").make(SecretClient)
    officer.set_secret("more", "y", tags={"a": "b"})
    officer.begin_delete_secret("more").wait()
    officer.purge_deleted_secret("more")

    crypto = as_("Crypto User")
    key = crypto.make(KeyClient).get_key("k")
    sealed = crypto.make(CryptographyClient, key).encrypt(EncryptionAlgorithm.rsa_oaep, b"x").ciphertext
    assert crypto.make(CryptographyClient, key.id).decrypt(EncryptionAlgorithm.rsa_oaep, sealed).plaintext == b"x"
    assert refused(lambda: crypto.make(KeyClient).create_rsa_key("new"))
    as_("Crypto Officer").make(KeyClient).begin_delete_key("k").wait()

    certificates = as_("Certificates Officer").make(CertificateClient)
    made = certificates.begin_create_certificate("c", CertificatePolicy("web", subject="CN=a", key_type="EC")).result()
    assert made.name == "c"
