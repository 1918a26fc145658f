"""Finds what a response grants: by using its token, and by parsing its certificate."""

import math
import time
from datetime import UTC, datetime

from cryptography import x509
from cryptography.hazmat.primitives.serialization import SSHCertificate, load_ssh_public_identity
from support.differential.comparison import Response
from support.empty_values.scenarios import INSIDE, OUTSIDE, Effects, read
from support.empty_values.servers import Server
from support.vault.openapi import Json

HOUR_S = 3600
_TOLERANCE = 0.1
"""Lifetimes are measured at different times."""

_NAME_TYPES = (x509.DNSName, x509.IPAddress, x509.RFC822Name, x509.UniformResourceIdentifier)
_KEY_USAGES = ("digital_signature", "key_encipherment", "key_agreement", "key_cert_sign", "crl_sign")


def exceeding(effects: Effects, allowed: Effects) -> Effects:
    """Return the effects that are wider than the allowed ones."""
    return {name: amount for name, amount in effects.items() if amount > allowed.get(name, 0) + _TOLERANCE}


def observe(server: Server, response: Response) -> Effects:
    """Return the effects of a successful response."""
    data = response.body.get("data") or {}
    effects: Effects = {"succeeds": 1, "verifies": data.get("valid") is True or data.get("active") is True}
    if token := (response.body.get("auth") or {}).get("client_token"):
        effects |= {"gets a token": 1} | _use_token(server, token)
    if response.body.get("lease_id"):
        effects["lease hours"] = response.body["lease_duration"] / HOUR_S
    if "serial_number" in data and data.get("certificate", "").startswith("-----BEGIN CERTIFICATE"):
        effects |= describe_certificate(x509.load_pem_x509_certificate(data["certificate"].encode()))
    if "signed_key" in data:
        certificate = load_ssh_public_identity(data["signed_key"].encode())
        assert isinstance(certificate, SSHCertificate)
        effects |= _describe_ssh_certificate(certificate)
    return effects


def _use_token(server: Server, token: str) -> Effects:
    for address in (OUTSIDE, INSIDE):
        response = server.send(read("auth/token/lookup-self", token=token, address=address))
        if response.status == 200:
            return {"token works from outside": address == OUTSIDE} | describe_token(response.body["data"])
    return {}


def describe_token(lookup: Json) -> Effects:
    """Return the rights and the limits of a token."""
    policies = {*lookup["policies"], *(lookup.get("identity_policies") or ())}
    return {
        **{f"has the policy {name}": 1 for name in policies if name.strip(", ")},
        "token hours": lookup["ttl"] / HOUR_S or math.inf,
        "maximum token hours": lookup["explicit_max_ttl"] / HOUR_S or math.inf,
        "token uses": lookup["num_uses"] or math.inf,
        "token is periodic": bool(lookup.get("period")),
        "token is renewable": bool(lookup.get("renewable")),
        "token is an orphan": lookup["orphan"],
    }


def describe_certificate(certificate: x509.Certificate) -> Effects:
    """Return what a certificate can be used for. A missing extension restricts nothing."""
    extensions = {type(extension.value): extension.value for extension in certificate.extensions}
    effects = {"certificate hours": (certificate.not_valid_after_utc - datetime.now(UTC)).total_seconds() / HOUR_S}
    if usage := extensions.get(x509.KeyUsage):
        effects |= {f"has the usage {name}": getattr(usage, name) for name in _KEY_USAGES}
    else:
        effects["has every key usage"] = 1
    purposes = [purpose.dotted_string for purpose in extensions.get(x509.ExtendedKeyUsage, ())]
    effects |= {f"has the purpose {name}": 1 for name in purposes} or {"has every purpose": 1}
    if (basic := extensions.get(x509.BasicConstraints)) and basic.ca:
        effects["levels of CAs"] = math.inf if basic.path_length is None else basic.path_length + 1
        for side in ("permitted_subtrees", "excluded_subtrees"):
            constrained = {type(name) for name in getattr(extensions.get(x509.NameConstraints), side, None) or ()}
            effects |= {f"has no {kind.__name__} in {side}": kind not in constrained for kind in _NAME_TYPES}
    return effects


def _describe_ssh_certificate(certificate: SSHCertificate) -> Effects:
    principals = [name.decode() for name in certificate.valid_principals]
    return {
        "certificate hours": (certificate.valid_before - time.time()) / HOUR_S,
        f"is of the type {certificate.type.name}": 1,
        **({f"is valid for {name}": 1 for name in principals if name.strip()} if principals else {"is for anyone": 1}),
        **{f"has the extension {name.decode()}": 1 for name in certificate.extensions if name},
        "runs any command": b"force-command" not in certificate.critical_options,
    }
