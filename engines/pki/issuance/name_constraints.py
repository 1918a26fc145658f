"""X.509 name constraints (RFC 5280, 4.2.1.10): building the extension for a CA, and checking names against it."""

import ipaddress
from collections.abc import Iterator, Mapping
from datetime import datetime
from typing import Any

from cryptography import x509

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.core.plugin import Field, IfEmpty, Texts
from holdfast.core.plugin.helpers.crypto.x509_names import extension_of, is_allowed
from holdfast.engines.pki.issuance.name_validation import to_idna
from holdfast.engines.pki.issuers import hierarchy
from holdfast.engines.pki.issuers.ca_certificates import parse_ca
from holdfast.engines.pki.records import Issuer
from holdfast.proto.errors import InvalidArgument

_TYPES: Mapping[str, tuple[Any, str]] = {
    "dns_domains": (x509.DNSName, "DNS domains"),
    "ip_ranges": (x509.IPAddress, "IP ranges (CIDR)"),
    "email_addresses": (x509.RFC822Name, "email addresses or email domains"),
    "uri_domains": (x509.UniformResourceIdentifier, "URI domains"),
}

FIELDS: Mapping[str, Field] = {
    f"{prefix}_{suffix}": Texts(
        f"Name constraint: the {noun} for which the CA {verb} issue certificates.", if_empty=IfEmpty.EVERYTHING
    )
    for prefix, verb in (("permitted", "may"), ("excluded", "must not"))
    for suffix, (_, noun) in _TYPES.items()
}


def from_request(data: Mapping[str, Any], in_csr: x509.NameConstraints | None = None) -> x509.NameConstraints | None:
    """Combine the constraints in the request parameters with those in a CSR. Return None if there are none.

    Raise InvalidArgument if a parameter is malformed, or if both permit different names of one type, because a union
    would permit more than either.
    """
    permitted, excluded = [*_subtrees(data, "permitted")], [*_subtrees(data, "excluded")]
    if in_csr is not None:
        for suffix, (kind, _) in _TYPES.items():
            ours, theirs = (
                {name for name in names if isinstance(name, kind)}
                for names in (permitted, in_csr.permitted_subtrees or ())
            )
            if ours and theirs and ours != theirs:
                raise InvalidArgument(
                    f"permitted_{suffix} conflicts with the name constraints in the CSR: omit it or use_csr_values",
                    field=f"permitted_{suffix}",
                )
        permitted += in_csr.permitted_subtrees or ()
        excluded += in_csr.excluded_subtrees or ()
    if not (permitted or excluded):
        return None
    return x509.NameConstraints([*dict.fromkeys(permitted)] or None, [*dict.fromkeys(excluded)] or None)


def request_warnings(data: Mapping[str, Any]) -> tuple[str, ...]:
    """Return a warning for each parameter that permits a name which no certificate can have."""
    return tuple(
        f"an entry of permitted_{suffix} has a scheme, path or wildcard, so it permits no host: list only {noun}"
        for suffix, (kind, noun) in _TYPES.items()
        if kind is not x509.IPAddress and any(map(_never_matches, data[f"permitted_{suffix}"]))
    )


def _never_matches(text: str) -> bool:
    return any(character in text for character in "*/ ")


def _subtrees(data: Mapping[str, Any], prefix: str) -> Iterator[x509.GeneralName]:
    for suffix, (kind, noun) in _TYPES.items():
        field = f"{prefix}_{suffix}"
        for text in data[field]:
            try:
                if kind is x509.IPAddress:
                    yield kind(ipaddress.ip_network(text, strict=False))
                elif _never_matches(text):
                    if prefix == "excluded" or " " in text:  # such an exclusion would exclude nothing
                        raise ValueError
                    yield kind(text)
                else:
                    dot = "." if text.startswith(".") else ""
                    yield kind(dot + to_idna(text.removeprefix(dot)))
            except ValueError:
                raise InvalidArgument(
                    f"{field} must list {noun}, without a scheme, path or wildcard", field=field
                ) from None


def check(certificate: bytes, issuer: Issuer, now: datetime) -> None:
    """Raise InvalidArgument if a CA in the issuer's chain forbids one of a DER certificate's subject alternative names.

    The chain may include cross-signed alternatives. A verifier needs only one valid path, so only one is checked.
    """
    if not any(parse_ca(der).has_name_constraints for der in issuer.chain):
        return
    leaf = parse_certificate(certificate)
    for der in hierarchy.select_path(issuer, now.timestamp()):
        constraints = extension_of(parse_certificate(der), x509.NameConstraints)
        if constraints and not all(
            is_allowed(name, constraints) for name in extension_of(leaf, x509.SubjectAlternativeName) or ()
        ):
            raise InvalidArgument(
                "a name is outside the name constraints of the issuer or a parent CA, so clients would reject the"
                " certificate: request other names or use another issuer",
                field="common_name",
            )
