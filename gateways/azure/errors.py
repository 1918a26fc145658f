"""Translates errors to Azure's format, statuses and codes. Pure."""

from collections.abc import Mapping

from holdfast.gateways.azure.config import VaultHost
from holdfast.gateways.azure.vault import AzureResponse
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NamespaceLocked,
    NoSpace,
    NotFound,
    Overloaded,
    PermissionDenied,
    Unauthenticated,
    Unavailable,
    Unimplemented,
)

_CODES: Mapping[type[HoldfastError], tuple[int, str]] = {
    Unauthenticated: (401, "Unauthorized"),
    PermissionDenied: (403, "Forbidden"),
    AlreadyExists: (409, "Conflict"),
    Conflict: (409, "Conflict"),
    NamespaceLocked: (503, "ServiceUnavailable"),
    FailedPrecondition: (403, "Forbidden"),
    InvalidArgument: (400, "BadParameter"),
    Unimplemented: (501, "NotSupported"),
    NoSpace: (507, "InsufficientStorage"),
    Overloaded: (429, "Throttled"),
    Unavailable: (503, "ServiceUnavailable"),
}
_NOT_FOUND = {"secrets": "SecretNotFound", "keys": "KeyNotFound", "certificates": "CertificateNotFound"}
_INNER = {
    "version_disabled": "SecretDisabled",
    "secret_deleted": "ObjectIsDeletedButRecoverable",
    "key_managed": "KeyManagedByKeyVault",
    "secret_managed": "SecretManagedByKeyVault",
}
"""Azure's inner error codes, by the error's `kind`."""


def error_response(error: HoldfastError, kind: str = "", method: str = "GET") -> AzureResponse:
    """Return the response for an error. kind: the first segment of the request's path."""
    deleted = error.details.get("kind") == "secret_deleted"  # 404 for a read, 409 for a write
    if isinstance(error, NotFound) or (deleted and method == "GET"):
        status, code = 404, _NOT_FOUND.get(kind.removeprefix("deleted"), "NotFound")
    elif deleted:
        status, code = 409, "Conflict"
    else:
        known = next((_CODES[cls] for cls in type(error).__mro__ if cls in _CODES), None)
        status, code = known or (error.http_status, "InternalServerError")
    described: dict[str, object] = {"code": code, "message": error.message}
    if inner := _INNER.get(error.details.get("kind", "")):
        described["innererror"] = {"code": inner}
    retry = () if error.retry_after_ms is None else ((b"retry-after", b"%d" % -(-error.retry_after_ms // 1000)),)
    return AzureResponse(status, {"error": described}, retry)


def challenge(vault_host: VaultHost) -> tuple[bytes, bytes]:
    """Return the WWW-Authenticate header, which tells clients where to log in and for which resource.

    The name "adfs" marks a non-Microsoft authority: clients then skip instance discovery and accept any configured
    tenant.
    """
    text = f'Bearer authorization="{vault_host.url}/adfs", resource="{vault_host.resource}"'
    return b"www-authenticate", text.encode("latin-1")
