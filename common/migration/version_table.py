"""What changed between Vault's versions, and what an absent field means in each.

A route is a mount type and a path, with "*" for a name, such as "ssh/roles/*" or "auth/ldap/config".
"""

from __future__ import annotations

from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any

from holdfast.common.migration.versions import Number


@dataclass(frozen=True)
class Added:
    """A field that a release added to a stored object."""

    since: Number
    before: Any = None
    """The value that gives the behavior of earlier releases. None stands for Holdfast's default."""
    matters: Callable[[Mapping[str, Any]], Any] | None = None
    """Whether an object behaves differently without the field, if that is not just "it has another value"."""
    restricts: bool = True
    """False if an object that loses the field loses a feature, but allows nothing more."""


_LDAP = {
    "case_sensitive_names": Added((0, 10), before=True),
    "use_pre111_group_cn_behavior": Added((1, 3, 2), before=True),
    "request_timeout": Added((1, 3, 1), before=90),
    "userfilter": Added((1, 9), before="({{.UserAttr}}={{.Username}})"),
    "dereference_aliases": Added((1, 14), before="never"),
    "enable_samaccountname_login": Added((1, 19), restricts=False),
}

_DELTA_CRLS = {"delta_crl_distribution_points": Added((1, 20), restricts=False)}

FIELDS: Mapping[str, Mapping[str, Added]] = {
    "auth/kerberos/config/ldap": _LDAP,
    "auth/kubernetes/role/*": {"bound_service_account_namespace_selector": Added((1, 16), restricts=False)},
    "auth/ldap/config": {**_LDAP, "rotation_url": Added((1, 21), restricts=False)},
    "ldap/config": {"enable_samaccountname_login": _LDAP["enable_samaccountname_login"]},
    "pki/config/acme": {"max_ttl": Added((1, 17), matters=lambda config: 0 < config["max_ttl"] < 90 * 86_400)},
    "pki/config/crl": {"max_crl_entries": Added((1, 19), matters=lambda _: False)},  # Holdfast has no limit either
    "pki/config/urls": _DELTA_CRLS,
    "pki/issuer/*": _DELTA_CRLS,
    "pki/roles/*": {
        "serial_number_source": Added(
            (1, 19),
            before="json-csr",  # but only a serial number that the role allows
            matters=lambda role: role["serial_number_source"] == "json" and role["allowed_serial_numbers"],
        )
    },
    "ssh/roles/*": {
        "allow_empty_principals": Added(
            (1, 17, 6),
            before=True,
            matters=lambda role: role["key_type"] == "ca" and not role["allow_empty_principals"],
        )
    },
}

_IN_ALL_VERSIONS: Mapping[str, Mapping[str, Any]] = {
    "auth/ldap/config": {
        "groupfilter": "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))",
        "tls_max_version": "tls12",
        "token_type": "default",
    },
    "pki/config/crl": {"expiry": "72h"},
    "pki/roles/*": {"subject_order": "vault"},
}
"""What an omitted field means in every version."""


def implied_values(route: str) -> dict[str, Any]:
    """Return what it means that a response of Vault omits a field, where that is not Holdfast's default."""
    earlier = {name: field.before for name, field in FIELDS.get(route, {}).items() if field.before is not None}
    return {**_IN_ALL_VERSIONS.get(route, {}), **earlier}
