"""Converts certificate policies between Azure's format and the PKI engine's. Pure."""

from typing import Any

import msgspec

from holdfast.proto.errors import InvalidArgument, Unimplemented

_UPN = "1.3.6.1.4.1.311.20.2.3;UTF8:"
_ISSUERS = {"self": "Self", "unknown": "Unknown"}


class KeyProperties(msgspec.Struct, frozen=True, kw_only=True):
    """The key properties of an Azure certificate policy (`key_props`)."""

    exportable: bool | None = None
    kty: str | None = None
    key_size: int | None = None
    reuse_key: bool | None = None
    crv: str | None = None


class Names(msgspec.Struct, frozen=True, kw_only=True, rename={"ip_addresses": "ipAddresses"}):
    """The subject alternative names of an Azure certificate policy (`sans`)."""

    emails: tuple[str, ...] | None = None
    dns_names: tuple[str, ...] | None = None
    upns: tuple[str, ...] | None = None
    uris: tuple[str, ...] | None = None
    ip_addresses: tuple[str, ...] | None = None


class X509Properties(msgspec.Struct, frozen=True, kw_only=True):
    """The X.509 properties of an Azure certificate policy (`x509_props`)."""

    subject: str | None = None
    ekus: tuple[str, ...] | None = None
    sans: Names | None = None
    key_usage: tuple[str, ...] | None = None
    validity_months: int | None = None


class SecretProperties(msgspec.Struct, frozen=True, kw_only=True, rename="camel"):
    """The properties of the secret that backs an Azure certificate (`secret_props`)."""

    content_type: str | None = None


class Trigger(msgspec.Struct, frozen=True, kw_only=True):
    """When a lifetime action runs."""

    lifetime_percentage: int | None = None
    days_before_expiry: int | None = None


class Action(msgspec.Struct, frozen=True, kw_only=True):
    """What a lifetime action does."""

    action_type: str


class LifetimeAction(msgspec.Struct, frozen=True, kw_only=True):
    """A lifetime action of an Azure certificate policy, with its trigger."""

    trigger: Trigger
    action: Action


class Issuer(msgspec.Struct, frozen=True, kw_only=True):
    """The issuer of an Azure certificate policy."""

    name: str | None = None
    cty: str | None = None
    cert_transparency: bool | None = None


class Policy(msgspec.Struct, frozen=True, kw_only=True):
    """A certificate policy."""

    key_props: KeyProperties | None = None
    secret_props: SecretProperties | None = None
    x509_props: X509Properties | None = None
    lifetime_actions: tuple[LifetimeAction, ...] | None = None
    issuer: Issuer | None = None


def to_engine(policy: Policy | None) -> dict[str, Any]:
    """Convert a policy to engine parameters. Raises InvalidArgument, and Unimplemented for unsupported features."""
    if policy is None:
        return {}
    key, x509 = policy.key_props or KeyProperties(), policy.x509_props or X509Properties()
    fields: dict[str, Any] = {
        "issuer": policy.issuer.name if policy.issuer else None,
        "subject": x509.subject,
        "exportable": key.exportable,
        "reuse_key": key.reuse_key,
        "content_type": policy.secret_props.content_type if policy.secret_props else None,
        "months": x509.validity_months,
        "key_usage": x509.key_usage,
        "purposes": x509.ekus,
        **_key(key),
        **_names(x509.sans),
        **_renewal(policy.lifetime_actions),
    }
    return {name: list(value) if isinstance(value, tuple) else value for name, value in fields.items()}


def to_changes(policy: Policy) -> dict[str, Any]:
    """Like `to_engine`, for an update, in which an empty list of lifetime actions ends automatic renewal."""
    no_renewal = {"renewed_days_before": 0, "renewed_at_percent": 0} if policy.lifetime_actions == () else {}
    return to_engine(policy) | no_renewal


def from_engine(policy: dict[str, Any], url: str) -> dict[str, Any]:
    """Convert the engine's policy to Azure's format. url: the policy's id."""
    rsa, hsm = policy["key_type"] == "rsa", "-HSM" if policy["hsm"] else ""
    bits = policy["key_bits"] or (2048 if rsa else 256)
    key = {"exportable": policy["exportable"], "kty": ("RSA" if rsa else "EC") + hsm, "key_size": bits}
    key |= {"reuse_key": policy["reuse_key"]} | ({} if rsa else {"crv": f"P-{bits}"})
    names = {
        "emails": [alt_name for alt_name in policy["alt_names"] if "@" in alt_name],
        "dns_names": [alt_name for alt_name in policy["alt_names"] if "@" not in alt_name],
        "upns": [alt_name.removeprefix(_UPN) for alt_name in policy["other_sans"] if alt_name.startswith(_UPN)],
        "uris": policy["uri_sans"],
        "ipAddresses": policy["ip_sans"],
    }
    x509 = {
        "subject": policy["subject"],
        "ekus": policy["purposes"],
        "sans": {name: values for name, values in names.items() if values},
        "key_usage": policy["key_usage"],
        "validity_months": policy["months"],
    }
    trigger = {"days_before_expiry": policy["renewed_days_before"], "lifetime_percentage": policy["renewed_at_percent"]}
    triggers = [{name: when} for name, when in trigger.items() if when]
    return {
        "id": url,
        "key_props": key,
        "secret_props": {"contentType": policy["content_type"]},
        "x509_props": x509,
        "lifetime_actions": [{"trigger": alt_name, "action": {"action_type": "AutoRenew"}} for alt_name in triggers],
        "issuer": {"name": _ISSUERS.get(policy["issuer"], policy["issuer"])},
    }


def _key(key: KeyProperties) -> dict[str, Any]:
    if key.kty is None and key.crv is None:
        return {"key_bits": key.key_size}
    kty = (key.kty or "EC").removesuffix("-HSM")
    if kty not in ("RSA", "EC") or (key.crv or "P-256") not in ("P-256", "P-384", "P-521"):
        raise InvalidArgument(
            "kty must be RSA or EC, optionally with -HSM, and crv must be P-256, P-384 or P-521", field="key_props"
        )
    bits = key.key_size if kty == "RSA" else int((key.crv or f"P-{key.key_size or 256}")[2:])
    return {"key_type": kty.lower(), "key_bits": bits, "hsm": None if key.kty is None else key.kty.endswith("-HSM")}


def _names(names: Names | None) -> dict[str, Any]:
    if names is None:
        return {}
    hosts = (*(names.dns_names or ()), *(names.emails or ()))
    return {
        "alt_names": None if names.dns_names is None and names.emails is None else hosts,
        "ip_sans": names.ip_addresses,
        "uri_sans": names.uris,
        "other_sans": None if names.upns is None else tuple(f"{_UPN}{upn}" for upn in names.upns),
    }


def _renewal(actions: tuple[LifetimeAction, ...] | None) -> dict[str, int]:
    fields: dict[str, int] = {}
    for action in actions or ():
        if action.action.action_type.lower() != "autorenew":
            raise Unimplemented(
                "email notifications are not supported: use the action AutoRenew, and monitor the"
                " certificate's renewal_error"
            )
        fields["renewed_days_before"] = action.trigger.days_before_expiry or 0
        fields["renewed_at_percent"] = action.trigger.lifetime_percentage or 0
    return fields
