"""The failures that Vault reports as internal errors. They get status 500 and keep their text. Pure."""

from collections.abc import Mapping
from typing import NamedTuple

from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes
from holdfast.core.pipeline.failures import FAILED_IN
from holdfast.core.plugin.internal.error_kinds import (
    MISSING_PARAMETER,
    MISSING_PREREQUISITE,
    NULL_PARAMETER,
    UNDECODABLE,
    UNSUITABLE_KEY,
)
from holdfast.proto.errors import (
    AlreadyExists,
    HoldfastError,
    InvalidArgument,
    NotFound,
    Unavailable,
)

_USES_BACKEND = Routes(
    "aws: config/rotate-root static-roles/{name}",
    "database: creds/{name} rotate-root/{name} rotate-role/{name} static-roles/{name}",
    "gcp: config/rotate-root",
    "kubernetes: creds/{name}",
    "ldap: {any...}",
    "rabbitmq: {any...}",
    "auth/aws: config/rotate-root",
    "auth/gcp: config/rotate-root",
    "auth/github: {any...}",
    "auth/kerberos: {any...}",
    "auth/ldap: {any...}",
)
"""The routes at which an unavailable external system is an internal error."""

_BLAMES_REQUEST = Routes(
    "aws: creds/{name} sts/{name}",
    "database: config/{name}",
    "gcp: roleset/{name} impersonated-account/{name}",
    "auth/aws: role/{role}",
    "auth/gcp: login",
    "auth/jwt: config",
    "auth/oidc: config",
)
"""The routes at which an unavailable external system is an invalid request (status 400)."""


class _Rejection(NamedTuple):
    """Matches the errors of a class or a kind at some routes."""

    cause: type[HoldfastError] | Mapping[str, str]
    routes: Routes
    fields: tuple[str, ...] = ()
    """The parameters of which the error must name one; empty for any."""

    def matches(self, error: HoldfastError, route: ResolvedRoute) -> bool:
        has_cause = isinstance(error, self.cause) if isinstance(self.cause, type) else _has_kind(error, self.cause)
        return has_cause and (not self.fields or error.field in self.fields) and route in self.routes


_NULL_TOKEN = _Rejection(NULL_PARAMETER, Routes("auth/token: {action}"), ("token",))
"""Vault takes a `token` that is null for an invalid token."""

_CIPHERS = "transit: encrypt/{name} decrypt/{name} rewrap/{name}"
_SIGN = "transit: sign/{name...}"
_VERIFY = "transit: verify/{name...}"
_KEY = "transit: keys/{name}"
_KEY_IMPORT = "transit: keys/{name}/import"
_KEY_TRANSFERS = "transit: backup/{name} byok-export/{keys...} keys/{name}/import_version"
_RESTORE = "transit: restore restore/{name}"
_ISSUE = "pki: issue/{role} issuer/{issuer}/issue/{role}"

_NEEDS_PREREQUISITE = Routes(
    "aws: config/rotate-root creds/{name} static-creds/{name} static-roles/{name}",
    "database: creds/{name} reset/{name} rotate-root/{name} static-creds/{name} static-roles/{name}",
    "gcp: config/rotate-root",
    "ldap: creds/{name...} rotate-root static-role/{name...}",
    "pki: config/acme",
    "sys: plugins/reload/backend",
    "transit: export/{key...}",
    _KEY_TRANSFERS,
    "auth/aws: config/rotate-root",
    "auth/azure: rotate-root",
    "auth/gcp: config/rotate-root",
    "auth/github: {any...}",
    "auth/kerberos: {any...}",
    "auth/ldap: {any...}",
)
_NEEDS_ISSUER = Routes(
    _ISSUE,
    "pki: root/sign-intermediate sign/{role} sign-verbatim sign-verbatim/{role} issuer/{issuer}/revoke",
    "pki: issuer/{issuer}/sign-intermediate issuer/{issuer}/sign/{role}",
    "pki: issuer/{issuer}/sign-verbatim issuer/{issuer}/sign-verbatim/{role}",
)

_INTERNAL = (
    _Rejection(MISSING_PREREQUISITE, _NEEDS_PREREQUISITE),
    _Rejection(MISSING_PREREQUISITE, _NEEDS_ISSUER, ("issuer_ref",)),
    _Rejection(NotFound, Routes("pki: cert/crl cert/delta-crl"), ("issuer",)),
    _Rejection(MISSING_PREREQUISITE, Routes("pki: key/{key}"), ("key_ref",)),
    _Rejection(MISSING_PARAMETER, Routes("auth/*: login"), ("role_id", "token")),
    _Rejection(MISSING_PARAMETER, Routes("sys: capabilities"), ("token",)),
    _Rejection(MISSING_PARAMETER, Routes("auth/*: config", "ldap: config"), ("tenant_id", "binddn")),
    _Rejection(MISSING_PARAMETER, Routes("auth/ldap: {any...}"), ("password",)),
    _Rejection(MISSING_PARAMETER, Routes("ldap: role/{name...}"), ("creation_ldif",)),
    _Rejection(MISSING_PARAMETER, Routes("cubbyhole: {path...}", "sys: decode-token")),
    _Rejection(UNDECODABLE, Routes("auth/aws: roletag-blacklist/{tag...} roletag-denylist/{tag...}")),
    _Rejection(UNDECODABLE, Routes("sys: decode-token")),
    _Rejection(NULL_PARAMETER, Routes(_ISSUE, "ssh: issue/{role}"), ("key_type",)),
    _Rejection(InvalidArgument, Routes("database: static-roles/{name}"), ("credential_type",)),
    _Rejection(AlreadyExists, Routes(_KEY_IMPORT, _RESTORE), ("name",)),
    _Rejection(MISSING_PARAMETER, Routes(_KEY, _KEY_IMPORT), ("key_size", "ciphertext")),
    _Rejection(MISSING_PARAMETER, Routes(_SIGN, _VERIFY), ("context",)),
    _Rejection(UNDECODABLE, Routes(_KEY_IMPORT), ("ciphertext", "public_key")),
    _Rejection(UNDECODABLE, Routes(_CIPHERS, _SIGN), ("batch_input",)),
    _Rejection(UNDECODABLE, Routes("transit: encrypt/{name}"), ("associated_data",)),
    _Rejection(UNDECODABLE, Routes(_RESTORE), ("backup",)),
    _Rejection(UNSUITABLE_KEY, Routes(_KEY, _KEY_TRANSFERS, _CIPHERS, _SIGN, "transit: export/public-key/{key...}")),
    _Rejection(InvalidArgument, Routes(_KEY), ("derived",)),
    _Rejection(InvalidArgument, Routes("transit: datakey/{what}/{name}"), ("nonce",)),
    _Rejection(InvalidArgument, Routes(_SIGN), ("key_version",)),
    _Rejection(InvalidArgument, Routes(_SIGN, _VERIFY), ("signature_algorithm",)),
    _Rejection(NotFound, Routes("transit: byok-export/{keys...}"), ("source",)),
)
"""The rejections that are internal errors."""


def failure_status(error: HoldfastError, route: ResolvedRoute) -> int | None:
    """Return Vault's status for a failure of a plugin, or None if the usual status applies.

    A failure of the cluster itself keeps its status, which tells clients whether a write may have been committed.
    """
    if isinstance(error, Unavailable):
        if FAILED_IN not in error.details:
            return None
        if route in _BLAMES_REQUEST:
            return 400
        return 500 if route in _USES_BACKEND else None
    if _NULL_TOKEN.matches(error, route):
        return 403
    if error.details.get("kind") == "unverifiable":  # an EC2 login
        return 500
    return 500 if any(rejection.matches(error, route) for rejection in _INTERNAL) else None


def _has_kind(error: HoldfastError, kind: Mapping[str, str]) -> bool:
    return kind.items() <= error.details.items()
