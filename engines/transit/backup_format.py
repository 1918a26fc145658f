"""Encoding and decoding of Vault's `transit/backup` format, which moves keys with all versions and settings between
Holdfast and Vault. No I/O.

A backup is base64-encoded JSON, with RSA and curve parameters as JSON integers. Key types that Vault's community
edition lacks are identified by name instead of by number.
"""

import base64
import binascii
from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec
from cryptography.hazmat.primitives import serialization
from cryptography.hazmat.primitives.asymmetric import ec, rsa

from holdfast.common import json_codec
from holdfast.common.padded_base64 import decode_padded
from holdfast.core.plugin import MALFORMED
from holdfast.core.plugin.helpers.crypto import private_keys
from holdfast.core.plugin.helpers.crypto.key_attributes import Attributes
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.error_kinds import UNDECODABLE
from holdfast.engines.transit.certificates import chain_pem
from holdfast.engines.transit.key_types import (
    CURVES,
    HMAC_BYTES_MIN,
    TYPES,
    Family,
    KeyType,
    private_key,
    public_key,
    public_key_bytes,
    public_pem,
    read_private,
    to_storage_format,
)
from holdfast.engines.transit.keyring import CONVERGENT, BackupEvent, Key, Material, Version
from holdfast.proto.errors import InvalidArgument

_TYPE_NUMBERS = {
    "aes256-gcm96": 0,
    "ecdsa-p256": 1,
    "ed25519": 2,
    "rsa-2048": 3,
    "rsa-4096": 4,
    "chacha20-poly1305": 5,
    "ecdsa-p384": 6,
    "ecdsa-p521": 7,
    "aes128-gcm96": 8,
    "rsa-3072": 9,
    "hmac": 11,
}
_TYPE_NAMES = {number: name for name, number in _TYPE_NUMBERS.items()}
_COUNTER_MODE = 0
_HKDF = 1
_ATTRIBUTES, _TTL, _SEPARATE_CBC = "holdfast_attributes", "holdfast_version_ttl", "holdfast_separate_cbc"
"""The fields that Holdfast adds to a transit key backup, which Vault ignores."""

_EMPTY_ENTRY = {"key": None, "hmac_key": None, "time": "0001-01-01T00:00:00Z", "creation_time": 0}


def is_vault_type(name: str) -> bool:
    """Return whether Vault's community edition can restore keys of a type."""
    return name in _TYPE_NUMBERS


def encode_backup(name: str, key: Key, secrets: Mapping[int, Material]) -> str:
    """Encode a key and all its versions as a backup."""
    entries = {number: _encode_version(key.kind, version, secrets[number]) for number, version in key.versions.items()}
    policy = {
        "name": name,
        "key_size": key.key_size,
        "keys": {str(number): entry for number, entry in entries.items() if number >= key.min_decryption},
        "derived": key.derived,
        "kdf": _HKDF if key.derived and not key.counter_kdf else _COUNTER_MODE,
        "convergent_encryption": key.convergent,
        "exportable": key.exportable,
        "min_decryption_version": key.min_decryption,
        "min_encryption_version": key.min_encryption,
        "latest_version": key.latest,
        "archive_version": key.latest,
        "archive_min_version": key.min_available,
        "min_available_version": key.min_available,
        "deletion_allowed": key.deletion_allowed,
        "convergent_version": -1 if key.convergent else 0,
        "type": _TYPE_NUMBERS.get(key.type, key.type),
        "backup_info": key.backed_up and {"time": rfc3339(key.backed_up.time), "version": key.backed_up.version},
        "restore_info": None,
        "allow_plaintext_backup": key.allow_plaintext_backup,
        "version_template": "",
        "storage_prefix": "",
        "auto_rotate_period": key.auto_rotate_s * 1_000_000_000,
        "Imported": key.imported,
        "AllowImportedKeyRotation": key.allow_rotation,
    }
    if key.version_ttl_s:
        policy[_TTL] = key.version_ttl_s
    archive = [entries.get(number, _EMPTY_ENTRY) for number in range(key.min_available, key.latest + 1)]
    text = json_codec.encode({"policy": policy, "archived_keys": {"keys": archive}}, field="backup", bytes_max=2**26)
    return base64.b64encode(text).decode()


def decode_backup(text: str, key_id: str) -> tuple[str, Key, dict[int, Material]]:
    """Decode a backup into the key's name, the key (with the id `key_id`) and its material.

    Call this through `compute`, because loading RSA keys is CPU-intensive. Raises InvalidArgument for an invalid
    backup.
    """
    try:
        document = json_codec.loads(decode_padded("".join(text.split())))
        name, key, secrets = _decode_policy(document["policy"], document["archived_keys"]["keys"], key_id)
        return name, msgspec.msgpack.decode(msgspec.msgpack.encode(key), type=Key), secrets  # validates field types
    except InvalidArgument as error:
        raise InvalidArgument(f"this backup cannot be restored: {error.message}", field="backup") from None
    except (
        *MALFORMED,
        ValueError,
        binascii.Error,
        KeyError,
        IndexError,
        TypeError,
        AttributeError,
        OverflowError,
        RecursionError,
    ):
        # Not chained: the cause may quote a key.
        raise InvalidArgument(
            "backup cannot be parsed: send the value that backup/<name> returned in Holdfast or Vault",
            field="backup",
            details=UNDECODABLE,
        ) from None


def _decode_policy(policy: Mapping[str, Any], archive: list[Any], key_id: str) -> tuple[str, Key, dict[int, Material]]:
    kind = TYPES.get(_TYPE_NAMES.get(policy["type"], policy["type"]))
    if kind is None:
        raise InvalidArgument("the key type is not supported")
    oldest = policy["min_available_version"]
    entries = dict(enumerate(archive, oldest)) | {int(number): entry for number, entry in policy["keys"].items()}
    versions, secrets = {}, {}
    for number in range(max(oldest, 1), policy["latest_version"] + 1):
        versions[number], secrets[number] = _decode_version(kind, policy, entries[number])
    backup_info = policy["backup_info"]
    key = Key(
        id=key_id,
        type=kind.name,
        latest=max(versions),
        versions=versions,
        key_size=int(policy.get("key_size", 0)),
        derived=bool(policy["derived"]),
        counter_kdf=_uses_counter_mode(kind, policy),
        convergent=bool(policy["convergent_encryption"]),
        exportable=bool(policy["exportable"]),
        allow_plaintext_backup=bool(policy["allow_plaintext_backup"]),
        deletion_allowed=bool(policy["deletion_allowed"]),
        min_decryption=_check_range(policy["min_decryption_version"], 1, max(versions)),
        min_encryption=_check_range(policy["min_encryption_version"], 0, max(versions)),
        min_available=_check_range(oldest, 0, max(versions)),
        auto_rotate_s=_check_range(policy["auto_rotate_period"], 0, 2**63) // 1_000_000_000,
        version_ttl_s=_check_range(policy.get(_TTL, 0), 0, 2**63),
        imported=bool(policy.get("Imported", False)),
        allow_rotation=bool(policy.get("AllowImportedKeyRotation", False)),
        backed_up=BackupEvent(datetime.fromisoformat(backup_info["time"]), int(backup_info["version"]))
        if backup_info
        else None,
    )
    return str(policy["name"]), key, secrets


def _uses_counter_mode(kind: KeyType, policy: Mapping[str, Any]) -> bool:
    if not policy["derived"] or policy["kdf"] == _HKDF:
        return False
    if policy["kdf"] != _COUNTER_MODE or policy["convergent_encryption"]:
        raise InvalidArgument(
            "its key derivation is neither HKDF nor, without convergent encryption, counter mode: encrypt its data"
            " with a new key in Vault"
        )
    return kind.family is Family.AEAD  # Vault cannot sign in counter mode, so no Ed25519 signature depends on it


def _encode_version(kind: KeyType, version: Version, secret: Material) -> dict[str, Any]:
    entry: dict[str, Any] = {
        "key": None,
        "hmac_key": _base64(secret.key if kind.family is Family.HMAC else secret.hmac_key),
        "time": rfc3339(version.created),
        "creation_time": int(version.created.timestamp()),
    }
    if version.convergent:
        entry["convergent_version"] = version.convergent
    if version.attributes is not None:
        entry[_ATTRIBUTES] = msgspec.to_builtins(version.attributes)
    if version.separate_cbc:
        entry[_SEPARATE_CBC] = True
    if version.chain:
        entry["certificate_chain"] = [_base64(certificate) for certificate in version.chain]
    if not version.has_private:
        entry["public_key_imported"] = True
    match kind.family:
        case Family.ECDSA:
            numbers = public_key(kind, version.public).public_numbers()
            entry |= {"ec_x": numbers.x, "ec_y": numbers.y, "public_key": public_pem(kind, version.public)}
            if version.has_private:
                entry["ec_d"] = private_key(kind, secret.key).private_numbers().private_value
        case Family.RSA:
            public_numbers = public_key(kind, version.public).public_numbers()
            entry["rsa_public_key"] = {"N": public_numbers.n, "E": public_numbers.e}
            if version.has_private:
                entry["rsa_key"] = {
                    "N": public_numbers.n,
                    "E": public_numbers.e,
                    **_encode_rsa_private(private_key(kind, secret.key)),
                }
        case Family.ED25519:
            entry["public_key"] = _base64(version.public)
            if version.has_private:
                entry["key"] = _base64(secret.key + version.public)
        case _:
            entry["key"] = _base64(secret.key)
    return entry


def _encode_rsa_private(key: rsa.RSAPrivateKey) -> dict[str, Any]:
    numbers = key.private_numbers()
    precomputed = {"Dp": numbers.dmp1, "Dq": numbers.dmq1, "Qinv": numbers.iqmp, "CRTValues": []}
    return {"D": numbers.d, "Primes": [numbers.p, numbers.q], "Precomputed": precomputed}


def _decode_version(kind: KeyType, policy: Mapping[str, Any], entry: Mapping[str, Any]) -> tuple[Version, Material]:
    convergent = 0
    if policy["convergent_encryption"]:
        convergent = entry.get("convergent_version") or policy["convergent_version"]
        if convergent not in (2, CONVERGENT):
            raise InvalidArgument(
                "the key uses the convergent nonces of Vault 0.6.1: rotate the key in Vault and rewrap its ciphertexts"
            )
    secret, public = _decode_key_pair(kind, entry)
    hmac_key = decode_padded(entry["hmac_key"] or "")
    if kind.family is not Family.HMAC and len(hmac_key) < HMAC_BYTES_MIN:
        raise InvalidArgument("a key version has no HMAC key")
    chain = tuple(decode_padded(certificate) for certificate in entry.get("certificate_chain") or ())
    chain_pem(chain)  # raises for an invalid certificate
    version = Version(
        created=datetime.fromisoformat(entry["time"]),
        public=public,
        convergent=convergent,
        has_private=bool(secret),
        chain=chain,
        separate_cbc=entry.get(_SEPARATE_CBC, False),
        attributes=None if _ATTRIBUTES not in entry else msgspec.convert(entry[_ATTRIBUTES], Attributes),
    )
    return version, Material(key=secret, hmac_key=hmac_key)


def _decode_key_pair(kind: KeyType, entry: Mapping[str, Any]) -> tuple[bytes, bytes]:
    """Return the private key (b"" if there is none) and the public key of a backup entry."""
    loaded: Any
    match kind.family:
        case Family.ECDSA:
            point = ec.EllipticCurvePublicNumbers(entry["ec_x"], entry["ec_y"], CURVES[kind.name]())
            scalar = entry.get("ec_d")
            loaded = ec.EllipticCurvePrivateNumbers(scalar, point).private_key() if scalar else point.public_key()
        case Family.RSA if entry.get("rsa_key"):
            numbers = entry["rsa_key"]
            p, q = numbers["Primes"]
            d, public_numbers = numbers["D"], rsa.RSAPublicNumbers(numbers["E"], numbers["N"])
            exponents = rsa.rsa_crt_dmp1(d, p), rsa.rsa_crt_dmq1(d, q), rsa.rsa_crt_iqmp(p, q)
            loaded = rsa.RSAPrivateNumbers(p, q, d, *exponents, public_numbers).private_key(
                unsafe_skip_rsa_key_validation=True
            )
        case Family.RSA:
            loaded = rsa.RSAPublicNumbers(entry["rsa_public_key"]["E"], entry["rsa_public_key"]["N"]).public_key()
        case Family.ED25519 if not entry.get("key"):
            return b"", public_key(kind, decode_padded(entry["public_key"])).public_bytes_raw()
        case _:
            secret = decode_padded(entry["key"])
            secret = secret[:32] if kind.family is Family.ED25519 else secret
            if kind.family in (Family.AEAD, Family.HMAC):
                return read_private(kind, secret), b""
            return secret, public_key_bytes(kind, secret)
    if isinstance(loaded, ec.EllipticCurvePublicKey | rsa.RSAPublicKey):
        return b"", loaded.public_bytes(serialization.Encoding.DER, serialization.PublicFormat.SubjectPublicKeyInfo)
    if isinstance(loaded, rsa.RSAPrivateKey):  # older versions may have another key size
        kind = TYPES.get(f"rsa-{loaded.key_size}", kind)
    secret = to_storage_format(kind, private_keys.checked(loaded))
    return secret, public_key_bytes(kind, secret)


def _base64(key: bytes) -> str:
    return base64.b64encode(key).decode()


def _check_range(number: Any, least: int, most: int) -> int:
    if not isinstance(number, int) or not least <= number <= most:
        raise ValueError
    return number
