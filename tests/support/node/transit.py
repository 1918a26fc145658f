"""Shared helpers for tests of the transit engine."""

import base64
import json
import secrets
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives import hashes, keywrap, serialization
from cryptography.hazmat.primitives.asymmetric import ed25519, padding
from support.vault.vault_transit import GOLDEN

from holdfast.engines.transit.backup_format import decode_backup
from holdfast.engines.transit.key_types import private_key, public_pem


def exported_as(key_type: str) -> str:
    """Return the export type for a key type."""
    if key_type == "hmac":
        return "hmac-key"
    return "signing-key" if key_type.startswith(("ecdsa", "ed25519", "ml-dsa")) else "encryption-key"


def imported(exported: str, wrapping_key: str) -> str:
    """Wrap an exported key for import, as `vault transit import` does on the client."""
    if exported.startswith("-----"):
        key = _pkcs8(serialization.load_pem_private_key(exported.encode(), None))
    else:
        key = base64.b64decode(exported)
        if len(key) == 64:  # an Ed25519 key with its public half
            key = _pkcs8(ed25519.Ed25519PrivateKey.from_private_bytes(key[:32]))
    return wrapped(key, wrapping_key)


def wrapped(key: bytes, wrapping_key: str) -> str:
    """Some bytes, wrapped for the key at `wrapping_key`."""
    public = serialization.load_pem_public_key(wrapping_key.encode())
    aes_key = secrets.token_bytes(32)
    sealed = public.encrypt(aes_key, padding.OAEP(padding.MGF1(hashes.SHA256()), hashes.SHA256(), label=None))
    return base64.b64encode(sealed + keywrap.aes_key_wrap_with_padding(aes_key, key)).decode()


def _pkcs8(key) -> bytes:
    return key.private_bytes(
        serialization.Encoding.DER, serialization.PrivateFormat.PKCS8, serialization.NoEncryption()
    )


def wrapping_key() -> tuple[bytes, str]:
    """Return a fixed 4096-bit key in its stored form, and its public key in PEM. Generating one takes seconds."""
    backup = json.loads(GOLDEN.read_text())["keys"]["rsa-4096"]["backup"]
    _, key, secrets_of = decode_backup(backup, "")
    return secrets_of[1].key, public_pem(key.kind, key.versions[1].public)


def certified(name: str) -> str:
    """Return a self-signed certificate for the first version of a key that Vault generated."""
    _, key, secrets_of = decode_backup(json.loads(GOLDEN.read_text())["keys"][name]["backup"], "")
    signer, names = private_key(key.kind, secrets_of[1].key), x509.Name([])
    made = (
        x509.CertificateBuilder(names, names, signer.public_key())
        .serial_number(1)
        .not_valid_before(datetime(2026, 1, 1, tzinfo=UTC))
        .not_valid_after(datetime(2036, 1, 1, tzinfo=UTC))
        .sign(signer, hashes.SHA256())
    )
    return made.public_bytes(serialization.Encoding.PEM).decode()
