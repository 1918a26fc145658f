"""Has each SSH role issue a certificate or a one-time password."""

from __future__ import annotations

import ipaddress
from collections.abc import Iterator, Mapping
from typing import Any

from cryptography.hazmat.primitives.serialization import (
    Encoding,
    PublicFormat,
    SSHCertificate,
    load_ssh_public_identity,
    load_ssh_public_key,
)

from holdfast.client.migration.rehearsal.execution.pki import generate_key
from holdfast.client.migration.rehearsal.execution.trial import NAME, Mismatch, Skipped, Trial
from holdfast.client.migration.snapshot.translators.engines.objects import parse_duration

_KEY_TYPES = {
    **dict.fromkeys(("rsa", "ssh-rsa"), ("rsa", 0)),
    **dict.fromkeys(("ed25519", "ssh-ed25519"), ("ed25519", 0)),
    **dict.fromkeys(("ec", "ecdsa"), ("ec", 0)),
    **{f"ecdsa-sha2-nistp{bits}": ("ec", bits) for bits in (256, 384, 521)},
}
_TEMPLATES = ("allowed_users_template", "allowed_domains_template", "default_user_template")


def use_role(trial: Trial) -> Iterator[Mismatch]:
    """Request a credential without a TTL, and compare its lifetime and its CA."""
    return _use_otp(trial) if trial.stored["key_type"] == "otp" else _use_ca(trial)


def _use_ca(trial: Trial) -> Iterator[Mismatch]:
    role = trial.stored
    ca_key = _read_ca_key(trial)
    cert_type = "user" if role.get("allow_user_certificates") else "host"
    principal = _find_principal(role, cert_type)
    if not principal or any(map(role.get, (*_TEMPLATES, "default_extensions_template"))):  # they depend on the caller
        opened = {"allowed_users": "*", "allowed_domains": "*", "default_user": "", "default_extensions": {}}
        trial.write(f"roles/{trial.name}", **trial.read(f"roles/{trial.name}") | opened)
        principal = NAME
    issued = trial.write(
        f"sign/{trial.name}", public_key=_make_public_key(role), cert_type=cert_type, valid_principals=principal
    )
    certificate = load_ssh_public_identity(issued["data"]["signed_key"].encode())
    assert isinstance(certificate, SSHCertificate)
    ttl_s = parse_duration(role.get("ttl", "")) or trial.default_ttl_s
    max_ttl_s = parse_duration(role.get("max_ttl", "")) or trial.max_ttl_s
    yield from trial.check_lifetime("a certificate", certificate.valid_before - trial.started_at, min(ttl_s, max_ttl_s))
    if certificate.signature_key() != load_ssh_public_key(ca_key.encode()):
        yield Mismatch("issuer", "its certificates have another CA than in Vault")


def _use_otp(trial: Trial) -> Iterator[Mismatch]:
    allowed = _parse_networks(trial.stored.get("cidr_list"))
    excluded = _parse_networks(trial.stored.get("exclude_cidr_list"))
    candidates = (address for network in allowed for address in (network[0], network[-1]))
    addresses = [str(address) for address in candidates if not any(address in network for network in excluded)]
    if trial.name in (trial.mount.records.peek_field("config/zeroaddress", "roles") or ()):
        addresses.append("192.0.2.1")
    if not addresses:
        raise Skipped("no address that it allows was found")
    issued = trial.write(f"creds/{trial.name}", ip=addresses[0])
    trial.write("verify", otp=issued["data"]["key"])
    yield from trial.check_lifetime("a password", issued["lease_duration"], min(trial.default_ttl_s, trial.max_ttl_s))


def _read_ca_key(trial: Trial) -> str:
    records = trial.mount.records
    default = records.peek_field("config/issuers", "default")  # OpenBao
    key = records.peek_field(f"config/issuer/{default}", "public_key")
    key = key or records.peek_field("config/ca_public_key", "key")
    if not key and "public_key" not in records:
        raise Skipped("its mount has no CA")
    return str(key or records.read("public_key").decode())


def _find_principal(role: Mapping[str, Any], cert_type: str) -> str:
    first = str(role.get("allowed_users" if cert_type == "user" else "allowed_domains", "")).split(",")[0].strip()
    if cert_type == "user" or first in ("", "*") or role.get("allow_bare_domains"):
        return first
    return f"{NAME}.{first}" if role.get("allow_subdomains") else ""


def _make_public_key(role: Mapping[str, Any]) -> str:
    old = {name: [bits] for name, bits in (role.get("allowed_user_key_lengths") or {}).items()}
    for name, lengths in (role.get("allowed_user_key_types_lengths") or old or {"ed25519": [0]}).items():
        if name in _KEY_TYPES:
            key_type, bits = _KEY_TYPES[name]
            key = generate_key(key_type, bits or min(lengths, default=0))
            return key.public_key().public_bytes(Encoding.OpenSSH, PublicFormat.OpenSSH).decode()
    raise Skipped("it allows only types of keys that the rehearsal cannot generate")


def _parse_networks(text: str | None) -> list[ipaddress.IPv4Network | ipaddress.IPv6Network]:
    return [ipaddress.ip_network(part.strip(), strict=False) for part in (text or "").split(",") if part.strip()]
