"""Translates errors to Vault's statuses, and prefixes their messages with the phrases that Vault's clients and scripts
match. Pure.
"""

import json
from collections.abc import Container, Mapping, Sequence
from typing import NamedTuple
from urllib.parse import urlencode

from holdfast.core.binary.translation import PLUGIN_DATA, PLUGIN_STATUS
from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.gateways.vault.internal_errors import failure_status
from holdfast.gateways.vault.requests import WITH_BODY, WRITING
from holdfast.gateways.vault.responses import NO_CONTENT, NOT_FOUND, VaultResponse, encoded
from holdfast.gateways.vault.wrapping import TAKES_WRAPPING_TOKEN, UNWRAP
from holdfast.proto.errors import (
    LOGIN_METHOD,
    MOUNT_GONE,
    NO_ROUTE,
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
    phrase: Vault's message, formatted with the captures of the route.
    status: overrides the status of the class.
    writes: True for writes only, False for reads only, None for both.
    field: must equal the parameter that the error names, if given.
    kind: details that the error must have.
    """

    error: type[HoldfastError]
    routes: Routes
    phrase: str
    status: int | None = None
    writes: bool | None = None
    field: str = ""
    kind: Mapping[str, str] = {}


_NOT_WRAPPED = "wrapping token is not valid or does not exist"
_NO_SSH_CA = "keys haven't been configured yet"
_MOUNTS = Routes("sys: mounts/{path...} auth/{path...}")
_MOUNT_TUNING = Routes("sys: mounts/{path...}/tune")
_AUTH_TUNING = Routes("sys: auth/{path...}/tune")
_AUDIT_DEVICE = Routes("sys: audit/{device...}")
_DEFAULT_POLICY = Routes("sys: policy/default policies/acl/default")
_ROOT_POLICY = Routes("sys: policy/root policies/acl/root")
_POLICIES = Routes("sys: policy/{name...} policies/acl/{name...}")

_CASES: Sequence[_Case] = (
    _Case(AlreadyInitialized, Routes("sys: init"), "Vault is already initialized"),
    _Case(AlreadyExists, _MOUNTS, "path is already in use at {path}/"),
    _Case(AlreadyExists, _AUDIT_DEVICE, "path already in use"),
    _Case(NotFound, _MOUNT_TUNING, 'cannot fetch sysview for path "{path}/"', 400, writes=False),
    _Case(NotFound, _AUTH_TUNING, 'cannot fetch sysview for path "auth/{path}/"', 400, writes=False),
    _Case(NotFound, _MOUNT_TUNING, 'tune of path "{path}/" failed: no mount entry found', 400),
    _Case(NotFound, _AUTH_TUNING, 'tune of path "auth/{path}/" failed: no mount entry found', 400),
    _Case(NotFound, Routes("sys: mounts/{path...}"), "No secret engine mount at {path}/", 400, writes=False),
    _Case(NotFound, Routes("sys: auth/{path...}"), "No auth engine at {path}/", 400, writes=False),
    _Case(InvalidArgument, _MOUNT_TUNING, ""),
    _Case(InvalidArgument, _AUTH_TUNING, ""),
    _Case(InvalidArgument, _MOUNTS, "plugin not found in the catalog", field="type"),
    _Case(InvalidArgument, _DEFAULT_POLICY, "cannot delete default policy", field="name"),
    _Case(InvalidArgument, _ROOT_POLICY, 'cannot update "root" policy', writes=True, field="name"),
    _Case(InvalidArgument, _POLICIES, "failed to parse policy", field="policy"),
    _Case(NotFound, Routes("sys: audit-hash/{device...}"), 'unknown audit backend "{device}/"', 400),
    _Case(NotFound, Routes("sys: remount"), "no matching mount", 400),
    _Case(NotFound, Routes("sys: capabilities"), "invalid token", 400),
    _Case(NotFound, Routes("sys: capabilities-accessor"), "invalid accessor", 400),
    _Case(NotFound, Routes("sys: leases/lookup"), "invalid lease", 400, writes=True),
    _Case(NotFound, Routes("sys: renew leases/renew"), "lease not found", 400),
    _Case(NotFound, Routes("auth/token: lookup"), "bad token", 403),
    _Case(NotFound, Routes("auth/token: renew"), "token not found", 400),
    _Case(NotFound, Routes("auth/token: revoke-orphan"), "token to revoke not found", 400),
    _Case(NotFound, Routes("auth/token: lookup-accessor renew-accessor"), "invalid accessor", 400),
    _Case(NotFound, Routes("auth/token: create/{role}"), "unknown role {role}", 400),
    _Case(InvalidArgument, TAKES_WRAPPING_TOKEN, _NOT_WRAPPED),
    _Case(InvalidArgument, Routes("pki: issuer/{any...}"), "", 500, field="issuer"),
    _Case(InvalidArgument, Routes("pki: key/{key}"), "", 500, writes=False, field="key"),
    _Case(InvalidArgument, Routes("ssh: config/ca"), _NO_SSH_CA, writes=False, kind=MISSING_PREREQUISITE),
    _Case(Conflict, Routes("kv: data/{path...}"), "check-and-set parameter did not match the current version"),
)
"""The first rule that matches applies."""

_WHOLE_MESSAGES = frozenset({"lease not found", _NO_SSH_CA})
"""The phrases that are sent without an explanation, because Vault Secrets Operator or Terraform compares them whole."""

_NO_OP_SUCCESSES: Sequence[tuple[type[HoldfastError], Container[str], Routes]] = (
    (NotFound, WITH_BODY, Routes("auth/approle: role/{role}/secret-id/lookup")),
    (NotFound, ("DELETE",), _AUDIT_DEVICE),
    (FailedPrecondition, ("DELETE",), Routes("sys: generate-root/attempt generate-root-token/attempt")),
)
"""The errors, methods and routes for which Vault reports success when there is nothing to do."""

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

_PUBLIC_DETAILS = ("mfa_method", "line", "column", "precondition", "blank_list", "approval")

_USERINFO = Routes("identity: oidc/provider/{name}/userinfo")
"""The OIDC UserInfo endpoint, whose clients understand only OAuth 2.0 errors (RFC 6750, section 3)."""


def error_response(error: HoldfastError, route: ResolvedRoute, method: str = "GET") -> VaultResponse:
    """Return the response for an error."""
    if PLUGIN_STATUS in error.details:
        data = {"data": json.loads(error.details[PLUGIN_DATA])} if PLUGIN_DATA in error.details else {}
        return VaultResponse(int(error.details[PLUGIN_STATUS]), encoded({"errors": [error.message], **data}))
    if isinstance(error, Unauthenticated) and route in _USERINFO:
        body = encoded({"error": "invalid_token", "error_description": error.message})
        return VaultResponse(401, body, ((b"www-authenticate", b'Bearer error="invalid_token"'),))
    for cls, methods, routes in _NO_OP_SUCCESSES:
        if type(error) is cls and not error.details and method in methods and route in routes:
            return NO_CONTENT
    if error.details == MOUNT_GONE:
        return VaultResponse(410, encoded({"errors": [error.message]}), (_error_header(error),))
    writes = method in WRITING
    phrase, status = _find_vault_phrase(error, route, writes=writes)
    status = failure_status(error, route) or status
    if status is None:
        if isinstance(error, NotFound) and not error.details and not writes:
            return NOT_FOUND
        status = next((_STATUS[cls] for cls in type(error).__mro__ if cls in _STATUS), error.http_status)
    message = f"{phrase}{' ' if phrase.endswith('.') else ': '}{error.message}" if phrase else error.message
    if phrase in _WHOLE_MESSAGES:
        message = phrase
    if status == 403:
        message = f"permission denied: {message.removeprefix('permission denied: ')}"  # clients match this phrase
    retry = () if error.retry_after_ms is None else ((b"retry-after", b"%d" % -(-error.retry_after_ms // 1000)),)
    return VaultResponse(status, encoded({"errors": [message]}), (*retry, _error_header(error)))


def _error_header(error: HoldfastError) -> tuple[bytes, bytes]:
    """Return the header that identifies an error, because Vault's error body has only a message."""
    details = {name: error.details[name] for name in _PUBLIC_DETAILS if name in error.details}
    return b"x-holdfast-error", urlencode({"reason": error.reason, **details}, errors="replace").encode()


def _find_vault_phrase(error: HoldfastError, route: ResolvedRoute, *, writes: bool) -> tuple[str, int | None]:
    """Return Vault's phrase for an error, or "", and its status if that differs from the class's."""
    if "precondition" in error.details:  # Vault has none
        return "", error.http_status
    if isinstance(error, Sealed | Uninitialized):
        return "Vault is sealed", None
    if isinstance(error, Unauthenticated):
        if LOGIN_METHOD in error.details:
            return _LOGINS.get(error.details[LOGIN_METHOD], ("", None))
        if route in UNWRAP:  # the wrapping token was sent as the request's token
            return _NOT_WRAPPED, 400
        return "invalid token", None  # this phrase makes `vault agent` log in again
    if isinstance(error, NotFound) and error.details:
        routed = route.engine == "sys" or error.details != NO_ROUTE
        return "unsupported path" if routed else f'no handler for route "{route.path}". route entry not found.', None
    for case in _CASES:
        if not isinstance(error, case.error) or case.writes not in (None, writes):
            continue
        if case.field and case.field != getattr(error, "field", ""):
            continue
        if not case.kind.items() <= error.details.items():
            continue
        if (captures := case.routes.match(route)) is not None:
            return case.phrase.format_map(captures), case.status
    return "", None
