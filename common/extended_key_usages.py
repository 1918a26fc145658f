"""The names of key usages. Vault ignores an extended one with a prefix or an underscore, such as `client_auth`."""

from collections.abc import Iterable, Mapping
from typing import Any

KEY_USAGES = {
    "digitalsignature": "digital_signature",
    "contentcommitment": "content_commitment",
    "keyencipherment": "key_encipherment",
    "dataencipherment": "data_encipherment",
    "keyagreement": "key_agreement",
    "certsign": "key_cert_sign",
    "crlsign": "crl_sign",
    "encipheronly": "encipher_only",
    "decipheronly": "decipher_only",
}
"""The argument of `x509.KeyUsage` for each normalized name, in the order of the extension's bits."""

_OIDS = {
    "any": "2.5.29.37.0",
    "serverauth": "1.3.6.1.5.5.7.3.1",
    "clientauth": "1.3.6.1.5.5.7.3.2",
    "codesigning": "1.3.6.1.5.5.7.3.3",
    "emailprotection": "1.3.6.1.5.5.7.3.4",
    "ipsecendsystem": "1.3.6.1.5.5.7.3.5",
    "ipsectunnel": "1.3.6.1.5.5.7.3.6",
    "ipsecuser": "1.3.6.1.5.5.7.3.7",
    "timestamping": "1.3.6.1.5.5.7.3.8",
    "ocspsigning": "1.3.6.1.5.5.7.3.9",
    "microsoftservergatedcrypto": "1.3.6.1.4.1.311.10.3.3",
    "netscapeservergatedcrypto": "2.16.840.1.113730.4.1",
}

FLAGS = {
    "server_flag": "ServerAuth",
    "client_flag": "ClientAuth",
    "code_signing_flag": "CodeSigning",
    "email_protection_flag": "EmailProtection",
}
"""The parameters of a PKI role that each add one usage."""


def normalize_usage(name: str) -> str:
    """Return the name of a key usage or an extended key usage in lower case, without a prefix or underscores."""
    return name.strip().lower().replace("_", "").removeprefix("keyusage").removeprefix("extkeyusage")


def to_oids(names: Iterable[str]) -> tuple[str, ...]:
    """Convert names to OIDs, in Vault's order. Unknown names are ignored."""
    chosen = set(map(normalize_usage, names))
    return tuple(oid for name, oid in _OIDS.items() if name in chosen)


def is_known_to_vault(name: str) -> bool:
    """Return whether Vault recognizes a name."""
    return name.strip().lower() in _OIDS


def is_restricted_only_in_holdfast(role: Mapping[str, Any]) -> bool:
    """Return whether a PKI role names usages, but Vault would issue its certificates without any."""
    names = role.get("ext_key_usage") or ()
    has_other_usages = any(role.get(parameter) for parameter in (*FLAGS, "ext_key_usage_oids"))
    return bool(to_oids(names)) and not (has_other_usages or any(map(is_known_to_vault, names)))
