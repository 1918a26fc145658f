"""The request parameters and response formats of managed certificates."""

from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import Boolean, Field, IfEmpty, Integer, Text, Texts
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.helpers.crypto.hsm import InHsm
from holdfast.core.plugin.helpers.soft_delete import Rules
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.helpers.version_ids import id_of
from holdfast.core.plugin.presentation import Format, Reference
from holdfast.engines.pki import encoding as forms
from holdfast.engines.pki import keys
from holdfast.engines.pki.managed.model import (
    BITS_MAX,
    PEM,
    PKCS12,
    RENEWED_AT_PERCENT,
    SELF,
    UNKNOWN,
    ManagedCertificate,
    Policy,
    Version,
)
from holdfast.engines.pki.x509_builder import usages
from holdfast.proto.errors import InvalidArgument

MONTHS_MAX = 1200

POLICY: Mapping[str, Field] = {
    "issuer": Text(
        f'The name of the role that signs, "{SELF}" for a self-signed certificate, or "{UNKNOWN}" for an'
        " external CA that receives a CSR.",
        default=None,
    ),
    "subject": Text("The subject, such as CN=www.example.com, O=Example.", default=None),
    "alt_names": Texts("DNS and email subject alternative names.", default=None, if_empty=IfEmpty.NOTHING),
    "ip_sans": Texts("IP subject alternative names.", default=None, if_empty=IfEmpty.NOTHING),
    "uri_sans": Texts("URI subject alternative names.", default=None, if_empty=IfEmpty.NOTHING),
    "other_sans": Texts("Other subject alternative names, as OID;UTF8:TEXT.", default=None, if_empty=IfEmpty.NOTHING),
    "key_type": Text("The type of the key.", choices=("rsa", "ec"), default=None),
    "key_bits": Integer("The key size in bits. 0 selects the default for the key type.", maximum=BITS_MAX),
    "reuse_key": Boolean("Reuse the key for the next version."),
    "exportable": Boolean("Allow reading the private key with the certificate."),
    "hsm": InHsm("Generate the key in the HSM, which it never leaves."),
    "content_type": Text(
        "The format in which the certificate and its key are returned.", choices=(PEM, PKCS12), default=None
    ),
    "months": Integer("The validity period of a version, in months.", minimum=1, maximum=MONTHS_MAX),
    "key_usage": Texts(
        "The key usages of a self-signed certificate. Otherwise the role determines them.",
        default=None,
        if_empty=IfEmpty.EVERYTHING,
    ),
    "purposes": Texts(
        "The extended key usages of a self-signed certificate, as OIDs.", default=None, if_empty=IfEmpty.EVERYTHING
    ),
    "renewed_days_before": Integer("Renew the certificate this many days before it expires.", maximum=36_500),
    "renewed_at_percent": Integer(
        "Renew the certificate after this percentage of its lifetime, instead of renewed_days_before.", maximum=99
    ),
}
VERSION: Mapping[str, Field] = {
    "enabled": Boolean("Whether this certificate version and its private key can be read."),
    "tags": Metadata("Key-value pairs for the owner's own use.", count_max=15, key_bytes_max=512, value_bytes_max=512),
}
UPDATE: Mapping[str, Field] = {
    **VERSION,
    "exportable": Boolean("Set to false to withhold the private key permanently, in every version that has this key."),
}
CREATE: Mapping[str, Field] = {**POLICY, **VERSION}
IMPORT: Mapping[str, Field] = {
    "bundle": Text(
        "The certificate with its private key and CA chain: PEM, or base64 of PEM or PKCS #12.",
        bytes_max=forms.PEM_BYTES_MAX,
        required=True,
        secret=True,
        value_format=Format.MULTILINE,
    ),
    "password": Text("The password of a PKCS #12 bundle.", secret=True),
    **CREATE,
}
PRIVATE: Mapping[str, Field] = {
    "without_key": Boolean("Return only the certificate if its key is not exportable.", default=False)
}
MERGE: Mapping[str, Field] = {
    "certificates": Text(
        "The signed certificate and its CA chain, in PEM.",
        bytes_max=forms.PEM_BYTES_MAX,
        required=True,
        value_format=Format.MULTILINE,
    ),
    **VERSION,
}
PERSON: Mapping[str, Field] = {
    "email": Text("The contact's email address."),
    "name": Text("The contact's name."),
    "phone": Text("The contact's phone number."),
}
ISSUER: Mapping[str, Field] = {
    "role": Text(
        "The role that signs. Defaults to the role with the issuer's name.", refers_to=Reference("role", "roles")
    ),
    "provider": Text("Stored and returned for Azure clients; it has no effect."),
    "organization": Text("Stored and returned for Azure clients; it has no effect."),
    "enabled": Boolean("Whether the issuer may sign."),
}

_DEFAULT_KEY_USAGE = ("digitalSignature", "keyEncipherment")
_DEFAULT_EXT_KEY_USAGE = ("1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2")  # serverAuth and clientAuth


def policy_of(data: Mapping[str, Any], before: Policy | None) -> Policy:
    """Merge the request's parameters into the previous policy. Raise InvalidArgument if the result is invalid."""
    changes = {name: data[name] for name in POLICY if data[name] not in (None, "")}
    if before is None:
        changes = {"key_usage": _DEFAULT_KEY_USAGE, "purposes": _DEFAULT_EXT_KEY_USAGE, **changes}
    elif changes.get("key_type", before.key_type) != before.key_type:
        changes.setdefault("key_bits", 0)
    if str(changes.get("issuer", "")).lower() in (SELF, UNKNOWN):
        changes["issuer"] = changes["issuer"].lower()
    if changes.get("renewed_days_before"):
        changes.setdefault("renewed_at_percent", 0)
    elif before is None:
        changes.setdefault("renewed_at_percent", RENEWED_AT_PERCENT)
    policy: Policy = msgspec.structs.replace(before or Policy(), **changes)
    if not policy.subject and not policy.alt_names:
        raise InvalidArgument("subject is missing: send one, such as CN=www.example.com", field="subject")
    if data["key_usage"] and policy.issuer == SELF and not known_usages(policy):
        raise InvalidArgument(
            "key_usage has no known usage, so the certificate would allow all: use names such as digitalSignature",
            field="key_usage",
        )
    keys.resolve_key_bits(policy.key_type, policy.key_bits)
    if policy.hsm and data["exportable"]:
        raise InvalidArgument("a key in the HSM cannot be exportable", field="exportable")
    return msgspec.structs.replace(policy, exportable=False) if policy.hsm else policy


def known_usages(policy: Policy) -> tuple[str, ...]:
    """Return the key usages that a self-signed certificate gets. Unknown names are ignored."""
    return usages(name.replace("nonRepudiation", "contentCommitment") for name in policy.key_usage)


def certificate_to_response(name: str, managed: ManagedCertificate, rules: Rules) -> dict[str, Any]:
    """Return the response fields of the latest version, or of a disabled placeholder while the first is pending."""
    if managed.latest:
        return version_to_response(name, managed, managed.latest, managed.current, rules)
    assert managed.pending is not None
    return {
        **_shared_fields(name, managed, 1, rules),
        **dict.fromkeys(("certificate", "not_before", "not_after"), ""),
        **dict.fromkeys(("created_time", "updated_time"), _time(managed.pending.created)),
        "ca_chain": [],
        "enabled": False,
        "tags": managed.pending.tags,
        "content_type": managed.policy.content_type,
        "exportable": managed.pending.exportable and managed.policy.exportable,
    }


def version_to_response(
    name: str, managed: ManagedCertificate, number: int, version: Version, rules: Rules
) -> dict[str, Any]:
    """Return the response fields of a version, with its policy and without its key."""
    return {
        **_shared_fields(name, managed, number, rules),
        "certificate": forms.pem(version.certificate),
        "ca_chain": [forms.pem(der) for der in version.chain],
        "created_time": rfc3339(version.created),
        "updated_time": rfc3339(version.updated or version.created),
        "not_before": rfc3339(version.not_before),
        "not_after": rfc3339(version.not_after),
        "enabled": version.enabled,
        "tags": version.tags,
        "content_type": version.content_type,
        "exportable": version.exportable,
    }


def _shared_fields(name: str, managed: ManagedCertificate, number: int, rules: Rules) -> dict[str, Any]:
    body = {
        "name": name,
        "id": id_of(managed.id, number),
        "version": number,
        "latest_version": managed.latest,
        "policy": policy_to_response(managed.policy),
        "renewal_time": _time(managed.due if managed.deleted is None else None),
        "renewal_role": managed.role,
        "renewal_error": managed.failed,
        **rules.to_response(),
    }
    if managed.deleted is not None:
        body |= {"deleted_time": _time(managed.deleted), "purge_time": _time(managed.purged)}
        body["purge_protection"] = rules.protects(managed.protected)
    return body


def policy_to_response(policy: Policy) -> dict[str, Any]:
    """Return a policy in the format of its request parameters."""
    values = {name: getattr(policy, name) for name in POLICY}
    return {name: list(value) if isinstance(value, tuple) else value for name, value in values.items()}


def _time(moment: datetime | None) -> str:
    return "" if moment is None else rfc3339(moment)
