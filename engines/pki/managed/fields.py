"""The members of requests about certificates that the mount keeps, and how answers show them."""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import Boolean, Field, Integer, Text, Texts
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.helpers.soft_delete import Rules
from holdfast.core.plugin.helpers.version_ids import id_of
from holdfast.core.plugin.times import rfc3339
from holdfast.engines.pki import forms, keys
from holdfast.engines.pki.managed.model import PEM, PKCS12, RENEWED_AT_PERCENT, SELF, UNKNOWN, Managed, Policy
from holdfast.proto.errors import InvalidArgument

MONTHS_MAX = 1200
BITS_MAX = 4096
"""Of a key that the mount makes by itself: a longer one takes longer than a piece of periodic work may."""

POLICY: Mapping[str, Field] = {
    "issuer": Text(
        f'Who signs: the mount\'s role of this name, "{SELF}" for the key itself, or "{UNKNOWN}" for somebody who is'
        " sent a request.",
        default=None,
    ),
    "subject": Text("Such as CN=www.example.com, O=Example.", default=None),
    "alt_names": Texts("Other hosts and mail addresses.", default=None),
    "ip_sans": Texts("IP addresses.", default=None),
    "uri_sans": Texts("URIs.", default=None),
    "other_sans": Texts("Other names, as OID;UTF8:TEXT.", default=None),
    "key_type": Text("Of the key.", choices=("rsa", "ec"), default=None),
    "key_bits": Integer("Its size; the usual one when 0.", maximum=BITS_MAX),
    "reuse_key": Boolean("Whether the next version has the same key."),
    "exportable": Boolean("Whether the key can be read with the certificate."),
    "hsm": Boolean("Whether the key is made in the nodes' hardware security module, and stays there."),
    "content_type": Text("How both are read.", choices=(PEM, PKCS12), default=None),
    "months": Integer("How long a version is valid.", minimum=1, maximum=MONTHS_MAX),
    "key_usage": Texts("What the key may do. Of self-signed ones; else the role says.", default=None),
    "purposes": Texts("What it is for, by object id. Of self-signed ones, too.", default=None),
    "renewed_days_before": Integer("How many days before its end the next version is made.", maximum=36_500),
    "renewed_at_percent": Integer("After which part of its time, instead.", maximum=99),
}
VERSION: Mapping[str, Field] = {
    "enabled": Boolean("Whether the version can be read with its key."),
    "tags": Metadata("Notes of its owner's.", count_max=15, key_bytes_max=512, value_bytes_max=512),
}
CREATE: Mapping[str, Field] = {**POLICY, **VERSION}
IMPORT: Mapping[str, Field] = {
    "bundle": Text(
        "The certificate with its key and those above: PEM, or it or PKCS #12 in base64.",
        bytes_max=forms.PEM_BYTES_MAX, required=True, secret=True,
    ),
    "password": Text("Of PKCS #12.", secret=True),
    **CREATE,
}  # fmt: skip
PRIVATE: Mapping[str, Field] = {
    "without_key": Boolean("Whether the certificate comes alone where its key stays here.", default=False)
}
MERGE: Mapping[str, Field] = {
    "certificates": Text("The certificate and those above, PEM.", bytes_max=forms.PEM_BYTES_MAX, required=True),
    **VERSION,
}
PERSON: Mapping[str, Field] = {"email": Text("Mail."), "name": Text("Name."), "phone": Text("Telephone.")}
ISSUER: Mapping[str, Field] = {
    "role": Text("The role that signs; the one of the same name by default."),
    "provider": Text("A note."),
    "organization": Text("A note."),
    "enabled": Boolean("Whether it signs."),
}

_USUAL_USAGE = ("digitalSignature", "keyEncipherment")
_USUAL_PURPOSES = ("1.3.6.1.5.5.7.3.1", "1.3.6.1.5.5.7.3.2")  # hosts, and their clients


def policy_of(data: Mapping[str, Any], before: Policy | None) -> Policy:
    """The policy that a request describes, over the one before. Raises InvalidArgument."""
    given = {name: data[name] for name in POLICY if data[name] not in (None, "")}
    if before is None:
        given = {"key_usage": _USUAL_USAGE, "purposes": _USUAL_PURPOSES, **given}
    if str(given.get("issuer", "")).lower() in (SELF, UNKNOWN):
        given["issuer"] = given["issuer"].lower()
    if given.get("renewed_days_before"):
        given.setdefault("renewed_at_percent", 0)
    elif before is None:
        given.setdefault("renewed_at_percent", RENEWED_AT_PERCENT)
    policy: Policy = msgspec.structs.replace(before or Policy(), **given)
    if not policy.subject and not policy.alt_names:
        raise InvalidArgument("subject is missing: send one, such as CN=www.example.com", field="subject")
    keys.bits_of(policy.key_type, policy.key_bits)
    if policy.hsm and data["exportable"]:
        raise InvalidArgument("a key in the HSM is never exportable", field="exportable")
    return msgspec.structs.replace(policy, exportable=False) if policy.hsm else policy


def shown(name: str, managed: Managed, number: int, rules: Rules) -> dict[str, Any]:
    """A version with its policy, without its key."""
    version = managed.versions[number]
    found = {
        "name": name,
        "id": id_of(managed.id, number),
        "version": number,
        "latest_version": managed.latest,
        "certificate": forms.pem(version.certificate),
        "ca_chain": [forms.pem(one) for one in version.chain],
        "created_time": rfc3339(version.created),
        "updated_time": rfc3339(version.updated or version.created),
        "not_before": rfc3339(version.begins),
        "not_after": rfc3339(version.ends),
        "enabled": version.enabled,
        "tags": version.tags,
        "policy": shown_policy(managed.policy),
        "renewal_time": _time(managed.due if managed.deleted is None else None),
        "renewal_role": managed.role,
        "renewal_error": managed.failed,
        **rules.shown(),
    }
    if managed.deleted is not None:
        found |= {"deleted_time": _time(managed.deleted), "purge_time": _time(managed.purged)}
        found["purge_protection"] = managed.protected
    return found


def shown_policy(policy: Policy) -> dict[str, Any]:
    """A policy as requests have it."""
    found = {name: getattr(policy, name) for name in POLICY}
    return {name: list(value) if isinstance(value, tuple) else value for name, value in found.items()}


def _time(moment: datetime | None) -> str:
    return "" if moment is None else rfc3339(moment)
