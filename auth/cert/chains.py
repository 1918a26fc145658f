"""Builds and verifies the chain of a client certificate.

cryptography's verifier follows the rules of browsers. It rejects version 1 certificates, Ed25519 signatures, critical
policies, several forms of name constraint, and encodings that are not strict DER. Vault accepts these, so
`_PathBuilder` verifies the chains that have one.
"""

import ipaddress
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from cryptography import x509
from cryptography.exceptions import UnsupportedAlgorithm
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import dsa, rsa
from cryptography.x509 import verification
from cryptography.x509.oid import ExtendedKeyUsageOID

from holdfast.auth.common.rejections import LoginRejected
from holdfast.common.certificates.x509_loading import has_signed, is_normalized
from holdfast.core.plugin.helpers.crypto.x509_names import NAME_TYPES, extension_of, is_allowed, uri_host

CHAIN_MAX = 16
_DEPTH_MAX = 8
_SIGNATURE_CHECKS_MAX = 32
_NAME_COMPARISONS_MAX = 50_000

UNREADABLE = (ValueError, x509.DuplicateExtension, x509.InvalidVersion, x509.UnsupportedGeneralNameType)

_OF_LEAVES = (x509.KeyUsage, x509.ExtendedKeyUsage, x509.BasicConstraints, x509.SubjectAlternativeName)
"""The extensions that may be critical in a client's certificate."""

_CLIENT = {ExtendedKeyUsageOID.CLIENT_AUTH, ExtendedKeyUsageOID.ANY_EXTENDED_KEY_USAGE}


_POLICIES = (x509.CertificatePolicies, x509.InhibitAnyPolicy, x509.PolicyConstraints)
"""These restrict nothing unless a CA requires an explicit policy, because a login asks for no particular policy."""

_OF_CAS = (*_OF_LEAVES, *_POLICIES, x509.NameConstraints)

Chain = Sequence[x509.Certificate]


def verify_chain(leaf: x509.Certificate, others: Chain, trusted: Chain, now: datetime) -> Chain:
    """Return the chain from a client's certificate to a trusted CA. Raises LoginRejected and VerificationError."""
    issuers = {certificate.issuer.public_bytes() for certificate in (leaf, *others)}
    if not any(ca.subject.public_bytes() in issuers for ca in trusted):  # avoids needless signature checks
        raise LoginRejected("the certificate does not chain to a CA of the role")
    with suppress(verification.VerificationError):
        chain = _verify_with_library(leaf, others, trusted, now)
        if _satisfies_name_constraints(chain):  # in Vault, an excluded email domain includes its subdomains
            return chain
    if any(map(_is_unusual, (leaf, *others, *trusted))) and _is_valid_leaf(leaf, now):
        chain = _PathBuilder(trusted, others[:CHAIN_MAX], now).extend([leaf])
        if chain:
            return chain
    raise verification.VerificationError


def _verify_with_library(leaf: x509.Certificate, others: Chain, trusted: Chain, now: datetime) -> Chain:
    anchors = [ca for ca in trusted if not is_normalized(ca)]
    if is_normalized(leaf) or not anchors:
        raise verification.VerificationError
    policy = verification.PolicyBuilder().time(now).store(verification.Store(anchors)).max_chain_depth(_DEPTH_MAX)
    policy = policy.extension_policies(ca_policy=_OF_AUTHORITIES, ee_policy=_OF_CLIENTS)
    return policy.build_client_verifier().verify(leaf, [ca for ca in others if not is_normalized(ca)]).chain


def is_authority(certificate: x509.Certificate) -> bool:
    """Return whether a certificate is a CA certificate."""
    try:
        return bool(certificate.extensions.get_extension_for_class(x509.BasicConstraints).value.ca)
    except (x509.ExtensionNotFound, *UNREADABLE):
        return False


def find_defect(authority: x509.Certificate) -> str:
    """Return why a CA cannot be part of a client's chain, or ""."""
    try:
        key = authority.public_key()
    except UnsupportedAlgorithm, ValueError:
        return "its key type is not supported"
    if isinstance(key, dsa.DSAPublicKey) or (isinstance(key, rsa.RSAPublicKey) and key.key_size < 2048):
        return "its key is DSA, or RSA with fewer than 2048 bits"
    if (usage := extension_of(authority, x509.KeyUsage)) is not None and not usage.key_cert_sign:
        return "its key usage does not include signing certificates"
    if (usages := extension_of(authority, x509.ExtendedKeyUsage)) is not None and _CLIENT.isdisjoint(usages):
        return "its extended key usage does not include client authentication"
    for extension in authority.extensions:
        is_policy_constraint = extension.critical and isinstance(extension.value, x509.PolicyConstraints)
        if is_policy_constraint and extension.value.require_explicit_policy is not None:
            return "it requires an explicit certificate policy"
        if extension.critical and not isinstance(extension.value, _OF_CAS):
            return f"its critical extension {extension.oid.dotted_string} is not supported"
    return ""


@dataclass
class _PathBuilder:
    """A depth-first search with a limited number of signature checks."""

    trusted: Chain
    intermediates: Chain
    now: datetime
    checks_left: int = _SIGNATURE_CHECKS_MAX

    def extend(self, chain: Chain) -> Chain:
        """Return a valid chain that begins with these certificates, or an empty one."""
        if len(chain) > _DEPTH_MAX or not _has_strong_signature(chain[-1]):
            return ()
        for ca in (*self.trusted, *self.intermediates):
            if ca.subject != chain[-1].issuer or ca in chain or not self.checks_left:
                continue
            self.checks_left -= 1
            if not (self._may_issue(ca, chain) and has_signed(ca, chain[-1])):
                continue
            longer = [*chain, ca]
            if ca in self.trusted and _satisfies_name_constraints(longer):
                return longer
            if ca not in self.trusted and (complete := self.extend(longer)):
                return complete
        return ()

    def _may_issue(self, ca: x509.Certificate, below: Chain) -> bool:
        if not is_authority(ca) or find_defect(ca) or _has_unknown_constraint(ca):
            return False
        path_length = extension_of(ca, x509.BasicConstraints).path_length
        return _is_valid_for_clients(ca, self.now) and (path_length is None or len(below) - 1 <= path_length)


def _is_unusual(certificate: x509.Certificate) -> bool:
    return (
        certificate.version is x509.Version.v1
        or is_normalized(certificate)
        or certificate.serial_number.bit_length() >= 160
        or _has_early_generalized_time(certificate)
        or _is_eddsa(certificate)
        or extension_of(certificate, x509.NameConstraints) is not None
        or any(item.critical and isinstance(item.value, _POLICIES) for item in certificate.extensions)
    )


def _has_early_generalized_time(certificate: x509.Certificate) -> bool:
    """Return whether a year before 2050 is written with four digits, which RFC 5280 forbids."""
    times = (certificate.not_valid_before_utc, certificate.not_valid_after_utc)
    signed = certificate.tbs_certificate_bytes
    return any(time.year < 2050 and f"{time:%Y%m%d%H%M%S}Z".encode() in signed for time in times)


def _is_eddsa(certificate: x509.Certificate) -> bool:
    return certificate.signature_algorithm_oid == x509.SignatureAlgorithmOID.ED25519


def _has_strong_signature(certificate: x509.Certificate) -> bool:
    try:
        digest = certificate.signature_hash_algorithm
    except UnsupportedAlgorithm:
        return False
    return _is_eddsa(certificate) or isinstance(digest, hashes.SHA256 | hashes.SHA384 | hashes.SHA512)


def _is_valid_leaf(leaf: x509.Certificate, now: datetime) -> bool:
    if leaf.version is x509.Version.v1 and len(leaf.extensions):
        return False
    has_unknown = any(item.critical and not isinstance(item.value, _OF_LEAVES) for item in leaf.extensions)
    return not has_unknown and _is_valid_for_clients(leaf, now)


def _is_valid_for_clients(certificate: x509.Certificate, now: datetime) -> bool:
    usages = extension_of(certificate, x509.ExtendedKeyUsage)
    is_current = certificate.not_valid_before_utc <= now <= certificate.not_valid_after_utc
    return is_current and (usages is None or not _CLIENT.isdisjoint(usages))


def _subtrees(constraints: x509.NameConstraints) -> list[x509.GeneralName]:
    return [*(constraints.permitted_subtrees or ()), *(constraints.excluded_subtrees or ())]


def _has_unknown_constraint(ca: x509.Certificate) -> bool:
    """Return whether a critical extension constrains a type of name that is not checked, such as directory names."""
    return any(
        not isinstance(subtree, NAME_TYPES)
        for extension in ca.extensions
        if extension.critical and isinstance(extension.value, x509.NameConstraints)
        for subtree in _subtrees(extension.value)
    )


def _satisfies_name_constraints(chain: Chain) -> bool:
    """Return whether each CA allows the alternative names of all certificates below it."""
    names: list[x509.GeneralName] = []
    for certificate in chain:
        if constraints := extension_of(certificate, x509.NameConstraints):
            subtrees = _subtrees(constraints)
            if len(names) * len(subtrees) > _NAME_COMPARISONS_MAX:
                return False
            limits_uris = any(isinstance(subtree, x509.UniformResourceIdentifier) for subtree in subtrees)
            if any(not is_allowed(name, constraints) or (limits_uris and _lacks_domain(name)) for name in names):
                return False
        names += extension_of(certificate, x509.SubjectAlternativeName) or ()
    return True


def _lacks_domain(name: x509.GeneralName) -> bool:
    """Return whether a name is a URI that no constraint can match, which RFC 5280 requires rejecting."""
    if not isinstance(name, x509.UniformResourceIdentifier):
        return False
    host = uri_host(name.value)
    try:
        ipaddress.ip_address(host)
    except ValueError:
        return not host or "%" in host
    return True


def _for_clients(policy: Any, certificate: x509.Certificate, usage: x509.ExtendedKeyUsage | None) -> None:  # noqa: ARG001
    if usage is not None and not _CLIENT & set(usage):
        raise ValueError("the certificate is not valid for client authentication")


def _signs(policy: Any, certificate: x509.Certificate, usage: x509.KeyUsage | None) -> None:  # noqa: ARG001
    if usage is not None and not usage.key_cert_sign:
        raise ValueError("the CA certificate is not valid for signing certificates")


_ANY = verification.Criticality.AGNOSTIC
_OF_AUTHORITIES = (
    verification.ExtensionPolicy.permit_all()
    .require_present(x509.BasicConstraints, _ANY, None)
    .may_be_present(x509.KeyUsage, _ANY, _signs)
    .may_be_present(x509.ExtendedKeyUsage, _ANY, _for_clients)
)
_OF_CLIENTS = verification.ExtensionPolicy.permit_all().may_be_present(x509.ExtendedKeyUsage, _ANY, _for_clients)
"""The X.509 extension rules for client certificates, as lenient as those of TLS libraries. Private CAs often omit the
further extensions that browsers require.
"""
