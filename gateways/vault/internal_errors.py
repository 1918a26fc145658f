"""The failures that Vault reports as internal errors. In Vault mode they get status 500 and keep their text. Pure."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import NamedTuple

from holdfast.core.pipeline.failures import FAILED_IN
from holdfast.core.plugin.error_kinds import (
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

_USES_BACKEND: Mapping[str, str] = {
    "aws": r".+/(?:config/rotate-root|static-roles/[^/]+)",
    "database": r".+/(?:creds|rotate-root|rotate-role|static-roles)/[^/]+",
    "gcp": r".+/config/rotate-root",
    "github": ".+",
    "kerberos": ".+",
    "kubernetes": r".+/creds/[^/]+",
    "ldap": ".+",
    "rabbitmq": ".+",
}
"""By mount type, the paths at which an unavailable external system is an internal error."""

_BLAMES_REQUEST: Mapping[str, str] = {
    "aws": r".+/(?:creds|sts|role)/[^/]+",
    "database": r".+/config/[^/]+",
    "gcp": r".+/(?:(?:roleset|impersonated-account)/[^/]+|login)",
}
"""By mount type, the paths at which an unavailable external system is an invalid request (status 400)."""

_NEEDS_CONFIGURATION = ("github", "kerberos", "ldap")
"""The auth methods for which a login without a configuration is an internal error."""

_TOKEN_ACTIONS = re.compile(r"(?:.+/)?auth/token/[^/]+")
"""The paths at which Vault takes a `token` that is null for an invalid token."""


class _Rejection(NamedTuple):
    """Matches the errors of a class or a kind at some paths."""

    cause: type[HoldfastError] | Mapping[str, str]
    paths: str
    fields: tuple[str, ...] = ()
    """The parameters of which the error must name one; empty for any."""

    def matches(self, error: HoldfastError, path: str) -> bool:
        has_cause = isinstance(error, self.cause) if isinstance(self.cause, type) else _has_kind(error, self.cause)
        return has_cause and (not self.fields or error.field in self.fields) and bool(re.fullmatch(self.paths, path))


_INTERNAL = (
    _Rejection(MISSING_PREREQUISITE, r".+/(?:creds|static-creds|static-roles|reset|rotate-root)/[^/]+"),
    _Rejection(MISSING_PREREQUISITE, r".+/(?:rotate-root|static-role/.+|config/acme)"),
    _Rejection(MISSING_PREREQUISITE, r".+/(?:(?:backup|byok-export|export)/.+|keys/[^/]+/import_version)"),
    _Rejection(
        MISSING_PREREQUISITE,
        r".+/(?:issuer/[^/]+/(?:revoke|sign-intermediate)|root/sign-intermediate"
        r"|sign-verbatim(?:/[^/]+)?|(?:issue|sign)/[^/]+)",
        ("issuer_ref",),
    ),
    _Rejection(NotFound, r".+/cert/(?:delta-)?crl", ("issuer",)),
    _Rejection(MISSING_PREREQUISITE, r".+/key/[^/]+", ("key_ref",)),
    _Rejection(MISSING_PREREQUISITE, r"(?:.+/)?sys/plugins/reload/backend"),
    _Rejection(MISSING_PARAMETER, r"(?:.+/)?auth/.+/login", ("role_id", "token")),
    _Rejection(MISSING_PARAMETER, r"(?:.+/)?sys/capabilities", ("token",)),
    _Rejection(MISSING_PARAMETER, r".+/config", ("tenant_id", "binddn")),
    _Rejection(MISSING_PARAMETER, r".+/role/[^/]+", ("creation_ldif",)),
    _Rejection(MISSING_PARAMETER, r"(?:.+/)?(?:cubbyhole/.+|sys/decode-token)"),
    _Rejection(UNDECODABLE, r"(?:.+/)?(?:auth/.+/roletag-(?:black|deny)list/.+|sys/decode-token)"),
    _Rejection(NULL_PARAMETER, r".+/issue/[^/]+", ("key_type",)),
    _Rejection(InvalidArgument, r".+/static-roles/[^/]+", ("credential_type",)),
    # The transit engine.
    _Rejection(AlreadyExists, r".+/(?:keys/[^/]+/import|restore(?:/[^/]+)?)", ("name",)),
    _Rejection(MISSING_PARAMETER, r".+/keys/[^/]+(?:/import)?", ("key_size", "ciphertext")),
    _Rejection(MISSING_PARAMETER, r".+/(?:sign|verify)/.+", ("context",)),
    _Rejection(UNDECODABLE, r".+/keys/[^/]+/import", ("ciphertext", "public_key")),
    _Rejection(UNDECODABLE, r".+/(?:encrypt|decrypt|rewrap|sign)/.+", ("batch_input",)),
    _Rejection(UNDECODABLE, r".+/encrypt/[^/]+", ("associated_data",)),
    _Rejection(UNDECODABLE, r".+/restore(?:/[^/]+)?", ("backup",)),
    _Rejection(UNSUITABLE_KEY, r".+/(?:(?:keys|encrypt|decrypt|rewrap|backup)/[^/]+|keys/[^/]+/import_version)"),
    _Rejection(UNSUITABLE_KEY, r".+/(?:sign|byok-export|export/public-key)/.+"),
    _Rejection(InvalidArgument, r".+/keys/[^/]+", ("derived",)),
    _Rejection(InvalidArgument, r".+/datakey/.+", ("nonce",)),
    _Rejection(InvalidArgument, r".+/sign/.+", ("key_version",)),
    _Rejection(InvalidArgument, r".+/(?:sign|verify)/.+", ("signature_algorithm",)),
    _Rejection(NotFound, r".+/byok-export/.+", ("source",)),
)
"""The rejections that are internal errors."""


def failure_status(error: HoldfastError, path: str) -> int | None:
    """Return Vault's status for a failure of a plug-in, or None if the usual status applies.

    A failure of the cluster itself keeps its status, which tells clients whether a write may have been committed.
    """
    paths = _BLAMES_REQUEST.get(error.details.get(FAILED_IN, ""))
    if paths and isinstance(error, Unavailable) and re.fullmatch(paths, path):
        return 400
    if _has_kind(error, NULL_PARAMETER) and error.field == "token" and _TOKEN_ACTIONS.fullmatch(path):
        return 403
    return 500 if _is_internal(error, path) else None


def _is_internal(error: HoldfastError, path: str) -> bool:
    mount_type = error.details.get(FAILED_IN, "")
    if isinstance(error, Unavailable):
        return mount_type in _USES_BACKEND and bool(re.fullmatch(_USES_BACKEND[mount_type], path))
    if error.details.get("kind") == "unverifiable":  # an EC2 login
        return True
    if mount_type in _NEEDS_CONFIGURATION and _has_kind(error, MISSING_PREREQUISITE) and "auth/" in path:
        return True
    if mount_type == "ldap" and _has_kind(error, MISSING_PARAMETER) and error.field == "password":
        return True
    return any(rejection.matches(error, path) for rejection in _INTERNAL)


def _has_kind(error: HoldfastError, kind: Mapping[str, str]) -> bool:
    return kind.items() <= error.details.items()
