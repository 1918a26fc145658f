"""Has each PKI role sign a certificate, and each issuer a CRL."""

import functools
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any

from cryptography import x509
from cryptography.exceptions import InvalidSignature
from cryptography.hazmat.primitives import hashes, serialization
from cryptography.hazmat.primitives.asymmetric import ec, ed25519, rsa

from holdfast.client.migration.rehearsal.execution.trial import NAME, Mismatch, Skipped, Trial
from holdfast.client.migration.rehearsal.uses import Use
from holdfast.client.migration.snapshot.fields import to_seconds
from holdfast.client.migration.snapshot.translators.engines.objects import parse_duration

_ISSUING, _CRL_SIGNING = 2, 4
_TRUNCATE, _PERMIT = 1, 2
_CURVES = {224: ec.SECP224R1(), 256: ec.SECP256R1(), 384: ec.SECP384R1(), 521: ec.SECP521R1()}


def use_role(trial: Trial) -> Iterator[Mismatch]:
    """Request a certificate without a TTL, and compare its lifetime, issuer and chain."""
    role = trial.stored
    issuer = _find_issuer(trial, role.get("issuer") or "default")
    chain = _load_cas(issuer.get("ca_chain") or [issuer["certificate"]])
    lifetime_s, parameters = _predict_lifetime(trial, issuer, chain[0])
    name = _choose_name(trial, chain)
    csr = _make_csr(role["key_type"], role.get("key_bits") or 0, name)
    issued = trial.write(f"sign/{trial.name}", csr=csr, common_name=name, **parameters)["data"]
    certificate, issuing_ca = _load([issued["certificate"], issued["issuing_ca"]])
    actual_s = certificate.not_valid_after_utc.timestamp() - trial.started_at
    yield from trial.check_lifetime("a certificate", actual_s, lifetime_s)
    if issuing_ca != chain[0] or not _is_signed_by(certificate, chain[0]):
        yield Mismatch("issuer", "its certificates have another issuer than in Vault")
    elif issuer.get("ca_chain") and _load(issued.get("ca_chain") or ()) != chain:
        yield Mismatch("chain", "its certificates come with another CA chain than in Vault")


def sample(trial: Trial, use: Use) -> dict[str, Any]:
    """Return values for the parameters of a logged request."""
    role = trial.stored
    issuer = _find_issuer(trial, role.get("issuer") or "default")
    chain = _load_cas(issuer.get("ca_chain") or [issuer["certificate"]])
    if _predict_lifetime(trial, issuer, chain[0])[1] and "ttl" not in use.names:
        raise Skipped("by now, the certificate would outlive its issuer in Vault too")
    if use.action == "issue" and role["key_type"] == "any":
        raise Skipped("the log hides the type of the key")
    name = _choose_name(trial, chain)
    return {
        "csr": _make_csr(role["key_type"], role.get("key_bits") or 0, name),
        "common_name": name,
        "alt_names": name,
        "exclude_cn_from_sans": True,
        "format": "pem",
        "private_key_format": "pkcs8",
        "ttl": 30,
    }


def use_issuer(trial: Trial) -> Iterator[Mismatch]:
    """Verify an issuer's CRL with the certificate that Vault has."""
    if not trial.stored.get("key_id") or not trial.stored["usage"] & _CRL_SIGNING:
        raise Skipped("it signs no CRL in Vault")
    if trial.mount.records.peek_field("config/crl", "disable"):
        raise Skipped("the mount's CRLs are disabled")
    key: Any = _load_cas([trial.stored["certificate"]])[0].public_key()
    crl = x509.load_pem_x509_crl(trial.read(f"issuer/{trial.name}/crl")["crl"].encode())
    if not crl.is_signature_valid(key):
        yield Mismatch("issuer", "its certificate in Vault does not verify its CRL")


def _find_issuer(trial: Trial, reference: str) -> Mapping[str, Any]:
    records = trial.mount.records
    if "config/issuers" not in records and (legacy := records.peek_field("config/ca_bundle", "certificate")):
        return {"certificate": legacy}
    if reference == "default":
        reference = records.peek_field("config/issuers", "default")
    for issuer_id in records.names("config/issuer/") if reference else ():
        issuer: Mapping[str, Any] = records.json(f"config/issuer/{issuer_id}")
        if reference in (issuer_id, issuer.get("name")) and issuer.get("key_id") and issuer["usage"] & _ISSUING:
            return issuer
    raise Skipped("it has no issuer that may sign in Vault")


def _predict_lifetime(trial: Trial, issuer: Mapping[str, Any], ca: x509.Certificate) -> tuple[float, dict[str, int]]:
    """Return the lifetime of Vault's certificate, and the parameters without which Vault would issue none."""
    role = trial.stored
    ttl_s = _read_ttl(role, "ttl", "lease") or trial.default_ttl_s
    lifetime_s: float = min(ttl_s, _read_ttl(role, "max_ttl", "lease_max") or trial.max_ttl_s)
    if role.get("not_after"):
        lifetime_s = datetime.fromisoformat(role["not_after"]).timestamp() - trial.started_at
    remaining_s = ca.not_valid_after_utc.timestamp() - trial.started_at
    if lifetime_s <= 0 or remaining_s < 60:
        raise Skipped("its issuer has expired, or its not_after has passed")
    if lifetime_s < remaining_s or issuer.get("not_after_behavior") == _PERMIT:
        return lifetime_s, {}
    if issuer.get("not_after_behavior") == _TRUNCATE:
        return remaining_s, {}
    if role.get("not_after"):
        raise Skipped("its not_after is later than that of its issuer, so Vault issues nothing")
    shorter_s = int(remaining_s / 2)
    return shorter_s, {"ttl": shorter_s}


def _read_ttl(role: Mapping[str, Any], name: str, oldest: str) -> int:
    return to_seconds(role.get(f"{name}_duration") or 0) or parse_duration(role.get(name) or role.get(oldest) or "")


def _choose_name(trial: Trial, chain: Sequence[x509.Certificate]) -> str:
    """Return a name that the role and its CAs allow. If names depend on the caller, open the role to any name."""
    role = trial.stored
    extensions = (extension.value for certificate in chain for extension in certificate.extensions)
    constraints = [value for value in extensions if isinstance(value, x509.NameConstraints)]
    if "hostname" not in (validations := role.get("cn_validations") or ["hostname"]) and "disabled" not in validations:
        trial.api.send("PATCH", f"{trial.prefix}roles/{trial.name}", {"cn_validations": ["hostname"]})
    for name in _allowed_names(role):
        if _is_permitted(name, constraints):
            return name
    domains = [domain for constraint in constraints for domain in _domains(constraint.permitted_subtrees)]
    for name in (f"{NAME}.{domain}" for domain in (*domains, "invalid")):
        if _is_permitted(name, constraints):
            if not role.get("allow_any_name"):
                trial.api.send("PATCH", f"{trial.prefix}roles/{trial.name}", {"allow_any_name": True})
            return name
    raise Skipped("the name constraints of its CAs permit no host name")


def _allowed_names(role: Mapping[str, Any]) -> Iterator[str]:
    for domain in role.get("allowed_domains_list") or ():
        name = domain.replace("*", "a")
        if not all(label.replace("-", "").isalnum() for label in name.split(".")) or not name.isascii():
            continue
        if role.get("allow_glob_domains" if "*" in domain else "allow_bare_domains"):
            yield name
        if role.get("allow_subdomains") and "*" not in domain:
            yield f"a.{domain}"


def _is_permitted(name: str, constraints: Sequence[x509.NameConstraints]) -> bool:
    for constraint in constraints:
        permitted = _domains(constraint.permitted_subtrees)
        if permitted and not any(name.endswith(f".{domain}") for domain in permitted):
            return False
        if any(not domain or f".{name}".endswith(f".{domain}") for domain in _domains(constraint.excluded_subtrees)):
            return False
    return len(name) <= 64  # the limit of a common name


def _domains(subtrees: Sequence[x509.GeneralName] | None) -> list[str]:
    return [subtree.value.lstrip(".") for subtree in subtrees or () if isinstance(subtree, x509.DNSName)]


def _make_csr(key_type: str, bits: int, name: str) -> str:
    subject = x509.Name([x509.NameAttribute(x509.NameOID.COMMON_NAME, name)])
    algorithm = None if key_type == "ed25519" else hashes.SHA256()
    csr = x509.CertificateSigningRequestBuilder(subject).sign(generate_key(key_type, bits), algorithm)
    return csr.public_bytes(serialization.Encoding.PEM).decode()


@functools.cache
def generate_key(
    key_type: str, bits: int
) -> rsa.RSAPrivateKey | ec.EllipticCurvePrivateKey | ed25519.Ed25519PrivateKey:
    """Return a key that exists only in memory. Roles share it, because an RSA key can take seconds."""
    if key_type == "rsa":
        return rsa.generate_private_key(65537, bits or 2048)
    if key_type == "ed25519":
        return ed25519.Ed25519PrivateKey.generate()
    return ec.generate_private_key(_CURVES.get(bits, _CURVES[256]))


def _load_cas(pems: Sequence[str]) -> list[x509.Certificate]:
    try:
        cas = _load(pems)
        _ = [ca.extensions for ca in cas]  # the library reads them lazily
    except ValueError:
        raise Skipped("a certificate of its CAs is not strict DER, which only the server can read") from None
    return cas


def _load(pems: Sequence[str]) -> list[x509.Certificate]:
    return [x509.load_pem_x509_certificate(pem.encode()) for pem in pems]  # noqa: TID251 - skips the others


def _is_signed_by(certificate: x509.Certificate, issuer: x509.Certificate) -> bool:
    try:
        certificate.verify_directly_issued_by(issuer)
    except InvalidSignature, ValueError:
        return False
    return True
