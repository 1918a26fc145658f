"""The transit engine."""

import base64
import secrets
from contextlib import ExitStack
from typing import Any

import pytest
from cryptography.hazmat.primitives.asymmetric import ec, ed25519
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat
from support.vault.imported_engines import differences, raw_prefix, read_raw, write_raw
from support.vault.vault_snapshots import Api, RaftVault

MOUNT = "crypto"
VERSIONS = 5000
TEXT, CONTEXT = (base64.b64encode(text).decode() for text in (b"4111 1111", b"tenant"))
CIPHERS: dict[str, dict[str, Any]] = {
    "aes128": {"type": "aes128-gcm96", "auto_rotate_period": "720h"},
    "aes256": {"exportable": True, "allow_plaintext_backup": True},
    "chacha": {"type": "chacha20-poly1305"},
    "derived": {"derived": True},
    "convergent": {"derived": True, "convergent_encryption": True},
    "rsa": {"type": "rsa-2048"},
}
SIGNERS: dict[str, dict[str, Any]] = {
    "ed25519": {"type": "ed25519"},
    "derived-ed25519": {"type": "ed25519", "derived": True},
    **{name: {"type": name} for name in ("ecdsa-p256", "ecdsa-p384", "ecdsa-p521", "rsa-2048")},
}
KEYS = {**CIPHERS, **SIGNERS, "hmac": {"type": "hmac", "key_size": 64}}


def use(api: Api, operation: str, name: str, **body: Any) -> Any:
    context = {"context": CONTEXT} if KEYS.get(name, {}).get("derived") and operation != "hmac" else {}
    return api.write(f"{MOUNT}/{operation}/{name}", **body, **context)["data"]


def fill(vault: RaftVault, stack: ExitStack) -> dict[str, Any]:
    vault.write(f"sys/mounts/{MOUNT}", type="transit")
    held: dict[str, Any] = {}
    for name, settings in KEYS.items():
        vault.write(f"{MOUNT}/keys/{name}", **settings)
        if name in CIPHERS:
            held[name] = use(vault, "encrypt", name, plaintext=TEXT)["ciphertext"]
        if name in SIGNERS:
            held[name] = use(vault, "sign", name, input=TEXT)["signature"]
        vault.write(f"{MOUNT}/keys/{name}/rotate")
    vault.write(f"{MOUNT}/keys/archived")
    held["archived"] = []
    for _ in range(4):
        held["archived"].append(use(vault, "encrypt", "archived", plaintext=TEXT)["ciphertext"])
        vault.write(f"{MOUNT}/keys/archived/rotate")
    vault.write(f"{MOUNT}/keys/archived/config", min_decryption_version=4, min_encryption_version=5)
    vault.write(f"{MOUNT}/keys/archived/trim", min_available_version=2)
    vault.write(f"{MOUNT}/restore/restored", backup=vault.read(f"{MOUNT}/backup/aes256")["backup"])
    public = ec.generate_private_key(ec.SECP256R1()).public_key()
    pem = public.public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    vault.write(f"{MOUNT}/keys/public/import", type="ecdsa-p256", public_key=pem)
    signer = ed25519.Ed25519PrivateKey.generate()
    pem = signer.public_key().public_bytes(Encoding.PEM, PublicFormat.SubjectPublicKeyInfo).decode()
    vault.write(f"{MOUNT}/keys/public-ed25519/import", type="ed25519", public_key=pem)
    held["public-ed25519"] = "vault:v1:" + base64.b64encode(signer.sign(base64.b64decode(TEXT))).decode()
    vault.read(f"{MOUNT}/wrapping_key")
    vault.write(f"{MOUNT}/config/keys", disable_upsert=True)
    vault.write(f"{MOUNT}/cache-config", size=500)
    storage = raw_prefix(vault, MOUNT)
    for name, model, number in (("managed", "aes256", 10), ("bao-xchacha", "aes256", 11), ("bao-hmac", "hmac", 10)):
        write_raw(vault, f"{storage}/policy/{name}", {**read_raw(vault, f"{storage}/policy/{model}"), "type": number})
    write_raw(
        vault,
        f"{storage}/policy/counter",
        {**read_raw(vault, f"{storage}/policy/derived"), "name": "counter", "kdf": 0},
    )
    held["counter"] = use(vault, "encrypt", "counter", plaintext=TEXT, context=CONTEXT)["ciphertext"]
    _write_long_history(vault, storage)
    return held


def _write_long_history(vault: RaftVault, storage: str) -> None:
    """Store a key whose versions exceed one request, as hourly rotation leaves it after seven months."""
    policy = read_raw(vault, f"{storage}/policy/aes256")
    keys = (base64.b64encode(secrets.token_bytes(32)).decode() for _ in range(VERSIONS))
    versions = [{**policy["keys"]["1"], "key": key} for key in keys]
    write_raw(vault, f"{storage}/archive/hourly", {"keys": [{}, *versions]})
    numbers = dict.fromkeys(("latest_version", "archive_version", "min_decryption_version"), VERSIONS)
    write_raw(
        vault, f"{storage}/policy/hourly", {**policy, **numbers, "name": "hourly", "keys": {VERSIONS: versions[-1]}}
    )


class TestTransit:
    @pytest.mark.parametrize("name", [*KEYS, "archived", "restored", "public"])
    def test_a_key_has_the_same_versions_and_settings(self, vault: Api, cluster: Api, name: str) -> None:
        assert not differences(vault, cluster, f"{MOUNT}/keys/{name}")

    @pytest.mark.parametrize("path", ["wrapping_key", "config/keys", "cache-config"])
    def test_the_mount_has_the_same_settings(self, vault: Api, cluster: Api, path: str) -> None:
        assert not differences(vault, cluster, f"{MOUNT}/{path}")

    @pytest.mark.parametrize("name", CIPHERS)
    def test_ciphertexts_decrypt_in_both_directions(self, vault: Api, cluster: Api, held: Any, name: str) -> None:
        assert use(cluster, "decrypt", name, ciphertext=held[name])["plaintext"] == TEXT
        ciphertext = use(cluster, "encrypt", name, plaintext=TEXT)["ciphertext"]
        assert use(vault, "decrypt", name, ciphertext=ciphertext)["plaintext"] == TEXT

    @pytest.mark.parametrize("name", SIGNERS)
    def test_signatures_verify_in_both_directions(self, vault: Api, cluster: Api, held: Any, name: str) -> None:
        assert use(cluster, "verify", name, input=TEXT, signature=held[name])["valid"]
        signature = use(cluster, "sign", name, input=TEXT)["signature"]
        assert use(vault, "verify", name, input=TEXT, signature=signature)["valid"]

    def test_key_in_counter_mode_decrypts(self, cluster: Api, held: Any) -> None:
        assert use(cluster, "decrypt", "counter", ciphertext=held["counter"], context=CONTEXT)["plaintext"] == TEXT

    def test_ed25519_public_key_verifies(self, cluster: Api, held: Any) -> None:
        assert use(cluster, "verify", "public-ed25519", input=TEXT, signature=held["public-ed25519"])["valid"]

    def test_hmacs_and_convergent_ciphertexts_are_the_same(self, vault: Api, cluster: Api) -> None:
        for name in KEYS:
            assert use(cluster, "hmac", name, input=TEXT) == use(vault, "hmac", name, input=TEXT)
        ciphertexts = {use(api, "encrypt", "convergent", plaintext=TEXT)["ciphertext"] for api in (vault, cluster)}
        assert len(ciphertexts) == 1

    def test_non_exportable_key_stays_non_exportable(self, vault: Api, cluster: Api) -> None:
        assert cluster.request("GET", f"{MOUNT}/export/encryption-key/aes256").ok
        assert cluster.request("GET", f"{MOUNT}/export/encryption-key/chacha").status_code == 400
        assert [api.request("GET", f"{MOUNT}/backup/chacha").status_code for api in (vault, cluster)] == [500, 500]

    def test_archived_versions_decrypt_only_once_they_are_enabled(self, cluster: Api, held: Any) -> None:
        def decrypts() -> list[bool]:
            path = f"{MOUNT}/decrypt/archived"
            return [cluster.request("POST", path, {"ciphertext": text}).ok for text in held["archived"]]

        assert decrypts() == [False, False, False, True]
        cluster.write(f"{MOUNT}/keys/archived/config", min_decryption_version=2)
        assert decrypts() == [False, True, True, True]
        cluster.write(f"{MOUNT}/keys/archived/config", min_decryption_version=4)

    def test_key_with_thousands_of_versions_is_fully_imported(self, vault: Api, cluster: Api) -> None:
        assert not differences(vault, cluster, f"{MOUNT}/keys/hourly")
        for api in (vault, cluster):
            api.write(f"{MOUNT}/keys/hourly/config", min_decryption_version=1)
        batch = [{"plaintext": TEXT, "key_version": version} for version in range(1, VERSIONS + 1, 499)]
        encrypted = use(vault, "encrypt", "hourly", batch_input=batch)["batch_results"]
        batch = [{"ciphertext": item["ciphertext"]} for item in encrypted]
        assert batch[0]["ciphertext"].startswith("vault:v1:")
        assert {
            item["plaintext"] for item in use(cluster, "decrypt", "hourly", batch_input=batch)["batch_results"]
        } == {TEXT}

    def test_openbaos_number_for_hmac_keys_is_recognized(self, vault: Api, cluster: Api) -> None:
        assert use(cluster, "hmac", "bao-hmac", input=TEXT) == use(vault, "hmac", "hmac", input=TEXT)

    def test_only_the_keys_of_unsupported_types_are_reported(self, imported: Any) -> None:
        findings = [finding for finding in imported.findings(f"{MOUNT}/") if finding["severity"] != "note"]
        assert [finding["name"] for finding in findings] == [f"{MOUNT}/bao-xchacha", f"{MOUNT}/managed"]
