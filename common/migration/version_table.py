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

FIELDS: Mapping[str, Mapping[str, Added]] = {
    "auth/kerberos/config/ldap": _LDAP,
    "auth/ldap/config": _LDAP,
    "pki/roles/*": {"serial_number_source": Added((1, 19), before="json-csr")},
    "ssh/roles/*": {
        "allow_empty_principals": Added(
            (1, 17, 6),
            before=True,
            matters=lambda role: role["key_type"] == "ca" and not role["allow_empty_principals"],
        )
    },
}


def implied_values(route: str) -> dict[str, Any]:
    """Return what it means that a response of Vault omits a field, where that is not Holdfast's default."""
    return {name: field.before for name, field in FIELDS.get(route, {}).items() if field.before is not None}
