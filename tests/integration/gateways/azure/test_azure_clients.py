"""Azure Key Vault's clients, unmodified and logged in as an application is, against real nodes."""

import hashlib
import json
import os
import subprocess
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
from azure.core.exceptions import (
    ClientAuthenticationError,
    HttpResponseError,
    ResourceExistsError,
    ResourceNotFoundError,
)
from azure.keyvault.keys import JsonWebKey, KeyClient, KeyRotationLifetimeAction, KeyRotationPolicy
from azure.keyvault.keys.crypto import (
    CryptographyClient,
    EncryptionAlgorithm,
    KeyWrapAlgorithm,
    SignatureAlgorithm,
)
from azure.keyvault.secrets import SecretClient
from cryptography.hazmat.primitives.asymmetric import rsa
from support.clients.azure_clients import AzureClients
from support.processes.running import Running, eventually
from support.pytest_plugins.prerequisites import require

pytestmark = pytest.mark.recommended_mode

POLICY = """
path "secret/*" { capabilities = ["create", "read", "update", "delete", "list"] }
path "transit/*" { capabilities = ["create", "read", "update", "delete", "list"] }
path "pki/*" { capabilities = ["create", "read", "update", "delete", "list"] }
"""

ROOT = Path(__file__).parents[4]
LATER = datetime(datetime.now(UTC).year + 9, 1, 2, 3, 4, 5, tzinfo=UTC)


@pytest.fixture(scope="module")
def azure(running: Running) -> AzureClients:
    with running.client() as client:
        for mount in ("transit", "pki"):
            client.logical.write(f"sys/mounts/{mount}", {"type": mount})
    return AzureClients(running, POLICY)


@pytest.fixture(scope="module")
def secrets(azure: AzureClients) -> SecretClient:
    return azure.make(SecretClient)


@pytest.fixture(scope="module")
def keys(azure: AzureClients) -> KeyClient:
    return azure.make(KeyClient)


def test_secret_versions_and_attributes_are_readable_through_vault_api(secrets, running):
    first = secrets.set_secret("db-password", "one", tags={"team": "shop"}, content_type="text/plain")
    second = secrets.set_secret("db-password", '{"user": "amy",  "n": 1.0}', expires_on=LATER, enabled=True)
    assert first.properties.version != second.properties.version
    read = secrets.get_secret("db-password")
    assert (read.value, read.properties.expires_on) == ('{"user": "amy",  "n": 1.0}', LATER)
    assert secrets.get_secret("db-password", first.properties.version).value == "one"
    assert {one.version for one in secrets.list_properties_of_secret_versions("db-password")} == {
        first.properties.version,
        second.properties.version,
    }
    with running.client() as client:
        assert client.kv.get("db-password").data["user"] == "amy"
        client.kv.put("shop/db", {"value": "from Vault"})
    names = {one.name for one in secrets.list_properties_of_secrets()}
    assert {"db-password", "shop%2Fdb"} <= names
    assert [secrets.get_secret(name).value for name in ("shop/db", "shop%2Fdb")] == ["from Vault"] * 2


def test_disabled_version_is_rejected_until_it_is_enabled(secrets):
    made = secrets.set_secret("switched", "value")
    secrets.update_secret_properties("switched", made.properties.version, enabled=False, tags={"why": "leaked"})
    with pytest.raises(HttpResponseError) as refused:
        secrets.get_secret("switched")
    assert (refused.value.status_code, refused.value.error.innererror["code"]) == (403, "SecretDisabled")
    assert secrets.update_secret_properties("switched", enabled=True).tags == {"why": "leaked"}
    assert secrets.get_secret("switched").value == "value"


def test_a_deleted_secret_is_recovered_purged_and_restored(secrets):
    secrets.set_secret("gone", "1")
    made = secrets.set_secret("gone", "2")
    backup = secrets.backup_secret("gone")
    deleted = secrets.begin_delete_secret("gone").result()
    assert deleted.scheduled_purge_date - deleted.deleted_date == timedelta(days=90)
    with pytest.raises(ResourceNotFoundError):
        secrets.get_secret("gone")
    with pytest.raises(ResourceExistsError):
        secrets.set_secret("gone", "3")
    assert [one.name for one in secrets.list_deleted_secrets()] == ["gone"]
    secrets.begin_recover_deleted_secret("gone").wait()
    assert secrets.get_secret("gone").value == "2"
    with pytest.raises(ResourceExistsError):
        secrets.restore_secret_backup(backup)
    secrets.begin_delete_secret("gone").wait()
    secrets.purge_deleted_secret("gone")
    with pytest.raises(ResourceNotFoundError):
        secrets.get_deleted_secret("gone")
    assert secrets.restore_secret_backup(backup).version == made.properties.version
    assert secrets.get_secret("gone").value == "2"


def test_lists_are_paginated(secrets, keys):
    for number in range(27):
        secrets.set_secret(f"many-{number}", "x")
    assert len([one for one in secrets.list_properties_of_secrets() if one.name.startswith("many-")]) == 27
    pages = list(secrets.list_properties_of_secrets(max_page_size=10).by_page())
    assert len(pages) >= 3


@pytest.mark.parametrize(
    ("make", "encrypts", "wraps", "signs"),
    [
        (
            lambda keys, name: keys.create_rsa_key(name, size=2048),
            [EncryptionAlgorithm.rsa_oaep, EncryptionAlgorithm.rsa_oaep_256, EncryptionAlgorithm.rsa1_5],
            [KeyWrapAlgorithm.rsa_oaep, KeyWrapAlgorithm.rsa_oaep_256],
            [SignatureAlgorithm.rs256, SignatureAlgorithm.ps512],
        ),
        (lambda keys, name: keys.create_ec_key(name, curve="P-256"), [], [], [SignatureAlgorithm.es256]),
        (lambda keys, name: keys.create_ec_key(name, curve="P-521"), [], [], [SignatureAlgorithm.es512]),
        (lambda keys, name: keys.create_ec_key(name, curve="P-256K"), [], [], [SignatureAlgorithm.es256_k]),
        (
            lambda keys, name: keys.create_oct_key(name, size=256),
            [EncryptionAlgorithm.a256_gcm, EncryptionAlgorithm.a256_cbcpad],
            [KeyWrapAlgorithm.aes_256],
            [],
        ),
    ],
    ids=["rsa", "p-256", "p-521", "p-256k", "oct"],
)
def test_keys_of_every_type_encrypt_wrap_and_sign(azure, keys, make, encrypts, wraps, signs, request):
    key = make(keys, f"key-{request.node.callspec.id}")
    crypto = azure.make(CryptographyClient, key)
    for algorithm in encrypts:
        given = {"iv": bytes(range(16))} if "CBC" in algorithm else {}
        sealed = crypto.encrypt(algorithm, b"plaintext", **given)
        extra = {"iv": sealed.iv, "authentication_tag": sealed.tag} if sealed.tag else given
        assert crypto.decrypt(algorithm, sealed.ciphertext, **extra).plaintext == b"plaintext"
    for algorithm in wraps:
        wrapped = crypto.wrap_key(algorithm, bytes(range(32)))
        assert crypto.unwrap_key(algorithm, wrapped.encrypted_key).key == bytes(range(32))
    for algorithm in signs:
        digest = hashlib.new(f"sha{algorithm.value[2:5]}", b"a letter").digest()
        signature = crypto.sign(algorithm, digest).signature
        assert crypto.verify(algorithm, digest, signature).is_valid
        remote = azure.make(CryptographyClient, key.id)
        remote._keys_get_forbidden = remote._initialized = True  # so that the vault verifies, and not the client
        assert remote.verify(algorithm, digest, signature).is_valid
        assert not remote.verify(algorithm, digest[::-1], signature).is_valid


def test_key_versions_rotation_policy_and_allowed_operations(azure, keys):
    first = keys.create_rsa_key("orders", key_operations=["sign", "verify"], expires_on=LATER, tags={"a": "b"})
    policy = KeyRotationPolicy(
        expires_in="P90D", lifetime_actions=[KeyRotationLifetimeAction("Rotate", time_before_expiry="P30D")]
    )
    kept = keys.update_key_rotation_policy("orders", policy)
    assert (kept.expires_in, kept.lifetime_actions[0].time_before_expiry) == ("P90D", "P30D")
    second = keys.rotate_key("orders")
    assert second.properties.expires_on - second.properties.created_on == timedelta(days=90)
    assert (second.key_operations, second.properties.tags) == (["sign", "verify"], {"a": "b"})
    assert keys.get_key("orders", first.properties.version).key.n == first.key.n != second.key.n
    assert len(list(keys.list_properties_of_key_versions("orders"))) == 2
    crypto = azure.make(CryptographyClient, second.id)
    crypto._keys_get_forbidden = crypto._initialized = True
    with pytest.raises(HttpResponseError, match="may not be used to encrypt"):
        crypto.encrypt(EncryptionAlgorithm.rsa_oaep, b"x")
    keys.update_key_properties("orders", enabled=False)
    with pytest.raises(HttpResponseError, match="disabled"):
        crypto.sign(SignatureAlgorithm.rs256, bytes(32))


def test_a_deleted_key_is_recovered_purged_and_restored(azure, keys, running):
    made = keys.create_rsa_key("lost")
    sealed = azure.make(CryptographyClient, made).encrypt(EncryptionAlgorithm.rsa_oaep_256, b"kept")
    backup = keys.backup_key("lost")
    keys.begin_delete_key("lost").wait()
    with pytest.raises(ResourceNotFoundError):
        keys.get_key("lost")
    with pytest.raises(ResourceExistsError):
        keys.create_rsa_key("lost")
    keys.begin_recover_deleted_key("lost").wait()
    keys.begin_delete_key("lost").wait()
    assert [one.name for one in keys.list_deleted_keys()] == ["lost"]
    keys.purge_deleted_key("lost")
    assert keys.restore_key_backup(backup).id == made.id
    crypto = azure.make(CryptographyClient, made.id)
    assert crypto.decrypt(sealed.algorithm, sealed.ciphertext).plaintext == b"kept"
    with running.client() as client:
        assert client.logical.read("transit/keys/lost").data["type"] == "rsa-2048"


def test_external_keys_are_imported(azure, keys):
    numbers = rsa.generate_private_key(65537, 2048).private_numbers()
    given = {"n": numbers.public_numbers.n, "e": 65537, "d": numbers.d, "p": numbers.p, "q": numbers.q}
    given |= {"dp": numbers.dmp1, "dq": numbers.dmq1, "qi": numbers.iqmp}
    key = JsonWebKey(kty="RSA", **{name: n.to_bytes(-(-n.bit_length() // 8), "big") for name, n in given.items()})
    made = keys.import_key("brought", key)
    assert made.key.n == key.n
    signed = azure.make(CryptographyClient, made).sign(SignatureAlgorithm.rs256, bytes(32))
    assert azure.make(CryptographyClient, made).verify(SignatureAlgorithm.rs256, bytes(32), signed.signature).is_valid
    key.q = key.p
    with pytest.raises(HttpResponseError, match="parameters are inconsistent"):
        keys.import_key("broken", key)


def test_non_python_azure_sdk_works(azure):
    environment = {
        **os.environ,
        "VAULT_URL": azure.url,
        "AZURE_CLIENT_ID": azure.identity[0],
        "AZURE_CLIENT_SECRET": azure.identity[1],
        "NODE_EXTRA_CA_CERTS": azure.ca_file,
    }
    require("node-modules")
    script = [require("node"), str(ROOT / "tests/clients/node/vault.js")]
    done = subprocess.run(script, env=environment, capture_output=True, text=True, timeout=60, check=False)
    assert done.returncode == 0, done.stderr
    assert json.loads(done.stdout) == {"before": "first", "tags": {"of": "node"}, "listed": True}


def test_azure_client_retries_after_rate_limit(azure, running, secrets):
    secrets.set_secret("busy", "value")
    with running.client() as client:
        client.logical.write("sys/quotas/rate-limit/busy", {"path": "secret", "rate": 1, "interval": "1s"})
    seen = []
    client = azure.make(SecretClient, raw_response_hook=lambda answer: seen.append(answer.http_response.status_code))
    try:

        def refused_and_served() -> bool:
            """The second request within one second is rejected.

            On a busy machine, two requests may be further apart.
            """
            assert client.get_secret("busy").value == "value"
            return 429 in seen

        eventually(refused_and_served, "the limit is reached", every_s=0)
    finally:
        with running.client() as client:
            client.logical.delete("sys/quotas/rate-limit/busy")


def test_get_random_bytes(keys):
    assert len(keys.get_random_bytes(32)) == 32


def test_unauthorized_and_unauthenticated_callers_get_errors(running, azure):
    reader = AzureClients(running, 'path "secret/data/open" { capabilities = ["read"] }', role="reader")
    with pytest.raises(HttpResponseError) as refused:
        reader.make(SecretClient).set_secret("open", "x")
    assert (refused.value.status_code, refused.value.error.code) == (403, "Forbidden")
    reader.credential = reader.logged_in(reader.identity[0], "not-its-secret")
    with pytest.raises(ClientAuthenticationError, match="secret ID is invalid"):
        reader.make(SecretClient).get_secret("open")
