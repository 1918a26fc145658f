"""Translates errors to Vault's statuses, and prefixes their messages with the phrases that Vault's clients and scripts
match. Pure.
"""

from __future__ import annotations

import json
import re
from collections.abc import Mapping, Sequence
from typing import NamedTuple
from urllib.parse import urlencode

from holdfast.core.binary.translation import PLUGIN_DATA, PLUGIN_STATUS
from holdfast.core.mounts.table import NO_ROUTE
from holdfast.core.pipeline.write_path import LOGIN_METHOD
from holdfast.gateways.common.call import VAULT_MODE
from holdfast.gateways.vault.internal_errors import failure_status
from holdfast.gateways.vault.requests import WRITING
from holdfast.gateways.vault.responses import NO_CONTENT, NOT_FOUND, VaultResponse, encoded
from holdfast.proto.errors import (
    AlreadyExists,
    AlreadyInitialized,
    Conflict,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NamespaceLocked,
    NotFound,
    Sealed,
    Unauthenticated,
    Unimplemented,
    Uninitialized,
)

_STATUS: Mapping[type[HoldfastError], int] = {
    Unauthenticated: 403,
    AlreadyExists: 400,
    Conflict: 400,
    FailedPrecondition: 400,
    NamespaceLocked: 503,
    Unimplemented: 405,
}
"""The errors for which Vault's status differs from the error's `http_status`."""


class _Case(NamedTuple):
    """A rule that selects Vault's phrase for an error.

    error: the class of the error.
    path: must match the whole request path.
    phrase: Vault's message, formatted with the groups of `path`.
    status: overrides the status of the class.
    writes: True for writes only, False for reads only, None for both.
    field: must equal the parameter that the error names, if given.
    """

    error: type[HoldfastError]
    path: re.Pattern[str]
    phrase: str
    status: int | None = None
    writes: bool | None = None
    field: str = ""


def _case(
    error: type[HoldfastError],
    path: str,
    phrase: str,
    status: int | None = None,
    *,
    writes: bool | None = None,
    field: str = "",
) -> _Case:
    return _Case(error, re.compile(path), phrase, status, writes, field)


_NOT_WRAPPED = "wrapping token is not valid or does not exist"
_TUNED = r"sys/(?:mounts/|(?=auth/))(.+)/tune"
_CASES: Sequence[_Case] = (
    _case(Sealed, ".*", "Vault is sealed"),
    _case(Uninitialized, ".*", "Vault is sealed"),
    _case(AlreadyInitialized, "sys/init", "Vault is already initialized"),
    _case(AlreadyExists, "sys/(?:mounts|auth)/(.+)", "path is already in use at {0}/"),
    _case(AlreadyExists, "sys/audit/.+", "path already in use"),
    _case(NotFound, _TUNED, 'cannot fetch sysview for path "{0}/"', 400, writes=False),
    _case(NotFound, _TUNED, 'tune of path "{0}/" failed: no mount entry found', 400),
    _case(NotFound, "sys/mounts/(.+)", "No secret engine mount at {0}/", 400, writes=False),
    _case(NotFound, "sys/auth/(.+)", "No auth engine at {0}/", 400, writes=False),
    _case(InvalidArgument, "sys/(?:mounts|auth)/(?!.*/tune$).+", "plugin not found in the catalog", field="type"),
    _case(InvalidArgument, "sys/polic(?:y|ies/acl)/default", "cannot delete default policy", field="name"),
    _case(InvalidArgument, "sys/polic(?:y|ies/acl)/root", 'cannot update "root" policy', writes=True, field="name"),
    _case(InvalidArgument, "sys/polic(?:y|ies/acl)/.+", "failed to parse policy", field="policy"),
    _case(NotFound, "sys/audit-hash/(.+)", 'unknown audit backend "{0}/"', 400),
    _case(NotFound, "sys/remount", "no matching mount", 400),
    _case(NotFound, "sys/capabilities", "invalid token", 400),
    _case(NotFound, "sys/capabilities-accessor", "invalid accessor", 400),
    _case(NotFound, "sys/leases/lookup", "invalid lease", 400, writes=True),
    _case(NotFound, "sys/(?:leases/)?renew", "lease not found", 400),
    _case(NotFound, "auth/token/lookup", "bad token", 403),
    _case(NotFound, "auth/token/renew", "token not found", 400),
    _case(NotFound, "auth/token/revoke-orphan", "token to revoke not found", 400),
    _case(NotFound, "auth/token/(?:lookup|renew)-accessor", "invalid accessor", 400),
    _case(NotFound, "auth/token/create/(.+)", "unknown role {0}", 400),
    _case(InvalidArgument, "sys/wrapping/(?!wrap$).+", _NOT_WRAPPED),
    _case(InvalidArgument, ".+/issuer/.+", "", 500, field="issuer"),  # PKI, only in Vault mode
    _case(InvalidArgument, ".+/key/[^/]+", "", 500, writes=False, field="key"),
    _case(Conflict, ".+/data/.+", "check-and-set parameter did not match the current version"),
)

_WHOLE_MESSAGES = frozenset({"lease not found"})
"""The phrases that are sent without an explanation, because Vault Secrets Operator compares the whole message."""

_NO_OP_SUCCESSES: Mapping[type[HoldfastError], re.Pattern[str]] = {
    NotFound: re.compile("P[A-Z]+ auth/(?:token/revoke(?:-accessor)?|.+/secret-id/lookup)|DELETE sys/audit/.+"),
    FailedPrecondition: re.compile("DELETE sys/generate-root(?:-token)?/attempt"),
}
"""The methods and paths for which Vault reports success when there is nothing to do, by Holdfast's error class."""

_LOGINS: Mapping[str, tuple[str, int | None]] = {
    "approle": ("invalid role or secret ID", 400),
    "aws": ("error making upstream request", 400),
    "azure": ("error validating token", 400),
    "cert": ("invalid certificate or no client certificate supplied", 400),
    "gcp": ("error validating token", 400),
    "github": ("", 400),
    "jwt": ("error validating token", 400),
    "kerberos": ("Kerberos authentication failed", 400),
    "kubernetes": ("", None),
    "ldap": ("ldap operation failed", 400),
    "oidc": ("error validating token", 400),
    "radius": ("access denied by the authentication server", 400),
    "userpass": ("invalid username or password", 400),
}
"""The phrase and status of a failed login, by auth method type."""

_PUBLIC_DETAILS = ("mfa_method", "line", "column")

_USERINFO = re.compile(r"(?:.+/)?identity/oidc/provider/[^/]+/userinfo")
"""The OIDC UserInfo endpoint, whose clients understand only OAuth 2.0 errors (RFC 6750, section 3)."""


def error_response(error: HoldfastError, path: str = "", method: str = "GET") -> VaultResponse:
    """Return the response for an error."""
    if PLUGIN_STATUS in error.details:
        data = {"data": json.loads(error.details[PLUGIN_DATA])} if PLUGIN_DATA in error.details else {}
        return VaultResponse(int(error.details[PLUGIN_STATUS]), encoded({"errors": [error.message], **data}))
    if isinstance(error, Unauthenticated) and _USERINFO.fullmatch(path):
        body = encoded({"error": "invalid_token", "error_description": error.message})
        return VaultResponse(401, body, ((b"www-authenticate", b'Bearer error="invalid_token"'),))
    writes, done = method in WRITING, _NO_OP_SUCCESSES.get(type(error))
    if done is not None and not error.details and done.fullmatch(f"{method} {path}"):
        return NO_CONTENT
    phrase, status = _find_vault_phrase(error, path, writes=writes)
    if VAULT_MODE.get():
        status = failure_status(error, path) or status
    if status is None:
        if isinstance(error, NotFound) and not error.details and not writes:
            return NOT_FOUND
        status = next((_STATUS[cls] for cls in type(error).__mro__ if cls in _STATUS), error.http_status)
    message = f"{phrase}{' ' if phrase.endswith('.') else ': '}{error.message}" if phrase else error.message
    if phrase in _WHOLE_MESSAGES:
        message = phrase
    if status == 403 and not message.startswith("permission denied"):
        message = f"permission denied: {message}"  # clients match this phrase
    retry = () if error.retry_after_ms is None else ((b"retry-after", b"%d" % -(-error.retry_after_ms // 1000)),)
    return VaultResponse(status, encoded({"errors": [message]}), (*retry, _error_header(error)))


def _error_header(error: HoldfastError) -> tuple[bytes, bytes]:
    """Return the header that identifies an error, because Vault's error body has only a message."""
    details = {name: error.details[name] for name in _PUBLIC_DETAILS if name in error.details}
    return b"x-holdfast-error", urlencode({"reason": error.reason, **details}, errors="replace").encode()


def _find_vault_phrase(error: HoldfastError, path: str, *, writes: bool) -> tuple[str, int | None]:
    """Return Vault's phrase for an error, or "", and its status if that differs from the class's."""
    if isinstance(error, Unauthenticated):
        if LOGIN_METHOD in error.details:
            return _LOGINS.get(error.details[LOGIN_METHOD], ("", None))
        if path == "sys/wrapping/unwrap":  # the wrapping token was sent as the request's token
            return _NOT_WRAPPED, 400
        return "invalid token", None  # this phrase makes `vault agent` log in again
    if isinstance(error, NotFound) and error.details:
        routed = path.startswith("sys/") or error.details != NO_ROUTE
        return "unsupported path" if routed else f'no handler for route "{path}". route entry not found.', None
    for case in _CASES:
        if not isinstance(error, case.error) or case.writes not in (None, writes):
            continue
        if case.field and case.field != getattr(error, "field", ""):
            continue
        if match := case.path.fullmatch(path):
            return case.phrase.format(*match.groups()), case.status
    return "", None
