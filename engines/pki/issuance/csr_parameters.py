"""Applies a policy's parameter constraints to the values that a CSR supplies in place of those parameters."""

from collections.abc import Iterable, Mapping, Sequence

from cryptography import x509

from holdfast.common.extended_key_usages import normalize_usage, to_oids
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.helpers.crypto.x509_names import extension_of
from holdfast.core.plugin.internal.substitution import Substitution
from holdfast.engines.pki.x509_builder import SUBJECT_ATTRIBUTES, SubjectAltNames, csr_key_usage
from holdfast.proto.errors import PermissionDenied

Parameters = Mapping[str, str | Sequence[str]]

_KEY_USAGES = (
    *("DigitalSignature", "ContentCommitment", "KeyEncipherment", "DataEncipherment"),
    *("KeyAgreement", "EncipherOnly", "DecipherOnly"),
)
_EXTENDED_KEY_USAGES = (
    *("Any", "ServerAuth", "ClientAuth", "CodeSigning", "EmailProtection", "IPSECEndSystem", "IPSECTunnel"),
    *("IPSECUser", "TimeStamping", "OCSPSigning", "MicrosoftServerGatedCrypto", "NetscapeServerGatedCrypto"),
)
_NAMES_BY_OID = {oid: name for name in _EXTENDED_KEY_USAGES for oid in to_oids([name])}
_SANS = ("alt_names", "ip_sans", "uri_sans", "other_sans")
_OMITTED = "a UID of the CSR was omitted, because your policy does not allow it as the parameter user_ids"


async def authorize(ctx: HandlerContext, supplied: Parameters) -> None:
    """Raise PermissionDenied if a rule names one of the parameters, and does not allow the CSR's value for it.

    A rule that allows only `csr` still lets the CSR supply the names, which is the purpose of a CSR.
    """
    implied = {name: value for name, value in supplied.items() if value and not _repeats_request(ctx, name, value)}
    if implied and await ctx.check_substitution(Substitution(implied=implied)):
        raise PermissionDenied(
            "permission denied: a policy restricts a parameter whose value is taken from the CSR, and does not allow"
            f" that value. Check the CSR's values for: {', '.join(implied)}"
        )


def _repeats_request(ctx: HandlerContext, name: str, value: str | Sequence[str]) -> bool:
    """Return whether a CSR has only SANs that the request sent too. Those were authorized as they were written."""
    return name in _SANS and set(value) <= set(ctx.data.get(name) or ())


async def permitted_user_ids(ctx: HandlerContext, user_ids: Sequence[str]) -> tuple[tuple[str, ...], tuple[str, ...]]:
    """Return those of a CSR's user IDs that the caller may send as `user_ids`, and a warning if there are others."""
    permitted = [
        user_id
        for user_id in user_ids
        if not await ctx.check_substitution(Substitution(parameters={"user_ids": [user_id]}))
    ]
    return tuple(permitted), (_OMITTED,) if len(permitted) < len(user_ids) else ()


def from_subject(csr: x509.CertificateSigningRequest, parameters: Iterable[str]) -> Parameters:
    """Return the attributes of a CSR's subject that have one of these parameters."""
    return {
        name: [str(attribute.value) for attribute in csr.subject.get_attributes_for_oid(SUBJECT_ATTRIBUTES[name])]
        for name in parameters
        if name in SUBJECT_ATTRIBUTES
    }


def from_sans(sans: SubjectAltNames, common_name: str) -> Parameters:
    """Return SANs as parameters. As in a request, `alt_names` does not repeat the common name."""
    return {
        "alt_names": [name for name in (*sans.dns, *sans.emails) if name != common_name],
        "ip_sans": sans.ips,
        "uri_sans": sans.uris,
        "other_sans": [f"{oid};UTF8:{text}" for oid, text in sans.others],
    }


def from_usages(csr: x509.CertificateSigningRequest) -> Parameters:
    """Return a CSR's key usages and extended key usages as parameters, with names like `ClientAuth`."""
    key_usages = csr_key_usage(csr)
    oids = [oid.dotted_string for oid in extension_of(csr, x509.ExtendedKeyUsage) or ()]
    return {
        "key_usage": [name for name in _KEY_USAGES if normalize_usage(name) in key_usages],
        "ext_key_usage": [_NAMES_BY_OID[oid] for oid in oids if oid in _NAMES_BY_OID],
        "ext_key_usage_oids": [oid for oid in oids if oid not in _NAMES_BY_OID],
    }
