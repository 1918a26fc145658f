"""What changed between Vault's versions, and what an absent field means in each.

A route is a mount type and a path, with "*" for a name, such as "ssh/roles/*". A new field needs a row only if its
absence means something other than Holdfast's default. `test_vault_versions.py` finds those with the real programs.
"""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import KW_ONLY, dataclass
from typing import Any

from holdfast.common.migration.versions import Number, Version


@dataclass(frozen=True)
class Added:
    """A field that a release added to a stored object."""

    since: Number
    """The first release that has it, by Vault's source and change log."""
    _: KW_ONLY
    backports: Sequence[Number] = ()
    """The patch releases of earlier series that have it, if the change log names them."""
    before: Any = None
    """The value that describes a release without the field. None stands for an empty value or Holdfast's default."""
    absent: Any = None
    """What a release with the field reads from a record without it. None if Holdfast needs no value to do the same."""
    reads_empty: bool = False
    """A release with the field may return an empty value for an older record, and then behaves as before."""
    matters: Callable[[Mapping[str, Any]], Any] | None = None
    """Whether an object behaves differently without the field, if that is not just "it has another value"."""
    restricts: bool = True
    """False if an object that loses the field loses a feature, but allows nothing more."""


@dataclass(frozen=True, kw_only=True)
class StricterLogin:
    """A login that a release began to reject, as Holdfast does. A rehearsal cannot repeat it without a credential."""

    since: Number
    methods: Sequence[str]
    login: str
    applies: Callable[[Mapping[str, Any]], bool]
    """Whether a stored role is affected."""
    fix: str


_DELTA_CRLS = {"delta_crl_distribution_points": Added((1, 20), restricts=False)}
_JWT = {"namespace_in_state": Added((1, 6), absent=False)}
_DIRECTORY = {
    "connection_timeout": Added((1, 13, 2), backports=((1, 11, 10), (1, 12, 6)), absent=0),
    "dereference_aliases": Added((1, 14), before="never", reads_empty=True),
    "enable_samaccountname_login": Added((1, 19), restricts=False),
    "request_timeout": Added((1, 3, 1), absent=0),
}
_LDAP_LOGINS = {
    **_DIRECTORY,
    "case_sensitive_names": Added((0, 10), before=True, absent=True),
    "schema": Added((2, 0), before="openldap", restricts=False),
    "use_pre111_group_cn_behavior": Added((1, 1, 4), before=True, absent=True),
    "userfilter": Added((1, 9), before="({{.UserAttr}}={{.Username}})"),
}

FIELDS: Mapping[str, Mapping[str, Added]] = {
    "auth/azure/config": {
        **dict.fromkeys(("max_retries", "max_retry_delay", "retry_delay"), Added((1, 15), absent=0)),
        "root_password_ttl": Added((1, 13), absent=0),
    },
    "auth/jwt/config": _JWT,
    "auth/kerberos/config/ldap": _LDAP_LOGINS,
    "auth/kubernetes/config": {"disable_iss_validation": Added((1, 5), absent=False)},
    "auth/kubernetes/role/*": {
        "alias_name_source": Added((1, 9), before="serviceaccount_uid", reads_empty=True),
        "bound_service_account_namespace_selector": Added((1, 16), restricts=False),
    },
    "auth/ldap/config": {
        **_LDAP_LOGINS,
        "rotation_url": Added((1, 21), restricts=False),
        # Vault 1.1.1 to 1.1.3 ignore the case of "CN". A later release stores true when it first reads the record.
        "use_pre111_group_cn_behavior": Added((1, 1, 4), before=False, absent=True),
    },
    "auth/oidc/config": _JWT,
    "database/config/*": {"verify_connection": Added((1, 18), absent=False)},
    "database/roles/*": {"credential_type": Added((1, 11), before="password")},
    "ldap/config": _DIRECTORY,
    "pki/config/acme": {"max_ttl": Added((1, 17), matters=lambda config: 0 < config["max_ttl"] < 90 * 86_400)},
    "pki/config/crl": {
        "auto_rebuild_grace_period": Added((1, 12), before="12h"),
        "delta_rebuild_interval": Added((1, 12), before="15m"),
        # Holdfast's CRLs have no limit, whatever the value.
        "max_crl_entries": Added((1, 19), before=100_000, reads_empty=True, matters=lambda _: False),
        "ocsp_expiry": Added((1, 12), before="12h"),
    },
    "pki/config/urls": _DELTA_CRLS,
    "pki/issuer/*": _DELTA_CRLS,
    "pki/roles/*": {
        "allow_wildcard_certificates": Added((1, 9, 4), backports=((1, 8, 9),), before=True, absent=True),
        "generate_lease": Added((0, 7), absent=True),
        "serial_number_source": Added(
            (1, 19),
            before="json-csr",  # but only a serial number that the role allows
            matters=lambda role: role["serial_number_source"] == "json" and role["allowed_serial_numbers"],
        ),
    },
    "ssh/roles/*": {
        "algorithm_signer": Added((1, 4, 3), before="ssh-rsa"),
        "allow_empty_principals": Added(
            (1, 17, 6),
            backports=((1, 15, 15), (1, 16, 10)),
            before=True,
            absent=False,
            matters=lambda role: role["key_type"] == "ca" and not role["allow_empty_principals"],
        ),
    },
    "sys/quotas/rate-limit/*": {"group_by": Added((1, 20), before="ip", reads_empty=True)},
}

_IN_ALL_VERSIONS: Mapping[str, Mapping[str, Any]] = {
    "auth/ldap/config": {
        "groupfilter": "(|(memberUid={{.Username}})(member={{.UserDN}})(uniqueMember={{.UserDN}}))",
        "request_timeout": 90,
        "tls_max_version": "tls12",
    },
    "pki/config/crl": {"expiry": "72h"},
    "pki/roles/*": {"subject_order": "vault"},
}
"""What an omitted field means in every version."""

LATER_READS = frozenset(
    {
        "auth/aws/config/tidy/identity-accesslist",
        "auth/aws/config/tidy/roletag-denylist",
        "auth/aws/roletag-denylist/*",
        "auth/cert/config",
        "auth/cert/crls/*",
        "aws/config/root",
        "identity/oidc/assignment/*",
        "identity/oidc/key/*",
        "identity/oidc/provider/*",
        "pki/certs/revoked/*",
        "pki/config/acme",
        "pki/config/issuers",
        "pki/config/keys",
        "pki/issuer/*",
        "pki/key/*",
    }
)
"""The objects that a cluster can have after an import from Vault 1.1, whose API cannot read or list them."""

LEGACY_MFA_REMOVED = (1, 11)
"""Until this release, an auth method's own `mfa_config` could require Duo. Later releases ignore the record."""

WILDCARD_VALUES_REJECTED = (2, 0, 1)
"""From this release, a value with "+" or "*" voids a templated policy rule, and a whole template of claims."""

STRICTER_LOGINS = (
    StricterLogin(
        since=(1, 17),
        methods=("jwt", "oidc"),
        login="a JWT with an aud claim for a role without bound_audiences",
        applies=lambda role: role.get("role_type") != "oidc" and not role.get("bound_audiences"),
        fix="If the role's JWTs have an aud claim, add it to bound_audiences in Vault.",
    ),
)


def absent_values(route: str, version: Version) -> dict[str, Any]:
    """Return what it means to a version that a stored record lacks a field."""
    values = {}
    for name, field in FIELDS.get(route, {}).items():
        if field.absent is not None:
            is_earlier = field.before is not None and version.predates(field.since, field.backports)
            values[name] = field.before if is_earlier else field.absent
    return values


def find_missing_restrictions(route: str, version: Version) -> list[str]:
    """Return the fields that can restrict an object, and that a version lacks."""
    fields = FIELDS.get(route, {}).items()
    return sorted(name for name, field in fields if field.restricts and version.predates(field.since, field.backports))


def implied_values(route: str) -> dict[str, Any]:
    """Return what it means that a response of Vault omits a field, where that is not Holdfast's default."""
    earlier = {name: field.before for name, field in FIELDS.get(route, {}).items() if field.before is not None}
    return {**_IN_ALL_VERSIONS.get(route, {}), **earlier}


def fill_empty(route: str, response: Mapping[str, Any]) -> dict[str, Any]:
    """Return a response with the values that apply in place of those that are empty because its record is old."""
    meanings = {name: field.before for name, field in FIELDS.get(route, {}).items() if field.reads_empty}
    return {name: value or meanings.get(name, value) for name, value in response.items()}
