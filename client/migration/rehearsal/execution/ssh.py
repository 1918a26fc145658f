"""Has each SSH role issue a certificate or a one-time password."""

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
from holdfast.client.migration.rehearsal.uses import Use
from holdfast.client.migration.snapshot.translators.engines.objects import parse_duration

_KEY_TYPES = {
    **dict.fromkeys(("rsa", "ssh-rsa"), ("rsa", 0)),
    **dict.fromkeys(("ed25519", "ssh-ed25519"), ("ed25519", 0)),
    **dict.fromkeys(("ec", "ecdsa"), ("ec", 0)),
    **{f"ecdsa-sha2-nistp{bits}": ("ec", bits) for bits in (256, 384, 521)},
}
_OPTION_VALUES = {"force-command": NAME, "source-address": "192.0.2.1/32"}
_TEMPLATES = ("allowed_users_template", "allowed_domains_template", "default_user_template")


def use_role(trial: Trial) -> Iterator[Mismatch]:
    """Request a credential without a TTL, and compare its lifetime and its CA."""
    return _use_otp(trial) if trial.stored["key_type"] == "otp" else _use_ca(trial)


def sample(trial: Trial, use: Use) -> dict[str, Any]:
    """Return values for the parameters of a logged request."""
    if use.action == "issue" and trial.stored.get("allowed_user_key_types_lengths"):
        raise Skipped("the log hides the type of the key")
    cert_type = use.cert_type or _default_type(trial.stored)
    options: dict[str, dict[str, str]] = {}
    for parameter, key in use.options:
        options.setdefault(parameter, {})[key] = _OPTION_VALUES.get(key, "")
    return {
        **options,
        "public_key": _make_public_key(trial.stored),
        "cert_type": cert_type,
        "valid_principals": _choose_principal(trial, cert_type),
        "key_type": "ed25519",
        "key_id": NAME,
        "ttl": 1,
    }


def _use_ca(trial: Trial) -> Iterator[Mismatch]:
    role = trial.stored
    ca_key = _read_ca_key(trial)
    cert_type = _default_type(role)
    principal = _choose_principal(trial, cert_type)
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


def _default_type(role: Mapping[str, Any]) -> str:
    return "user" if role.get("allow_user_certificates") else "host"


def _choose_principal(trial: Trial, cert_type: str) -> str:
    """Return a principal that the role allows. If those depend on the caller, open the role to any."""
    role = trial.stored
    principal = _find_principal(role, cert_type)
    if principal and not any(map(role.get, (*_TEMPLATES, "default_extensions_template"))):
        return principal
    default_user = NAME if role.get("default_user") else ""
    opened = {"allowed_users": "*", "allowed_domains": "*", "default_user": default_user, "default_extensions": {}}
    trial.write(f"roles/{trial.name}", **trial.read(f"roles/{trial.name}") | opened)
    return NAME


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
