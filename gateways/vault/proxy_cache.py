"""Keeps the static secret cache of Vault Proxy from outliving a token's access. Pure.

The proxy caches the response to a GET if its `mount_type` is "kv", by path, for all tokens that got such a response. At
an interval it sends each token's paths to `sys/capabilities-self`, and stops serving those without "read". By default
it ignores every error of that check, unless the message has "permission denied".
"""

from collections.abc import Awaitable, Callable, Mapping

import msgspec

from holdfast.core.mounts.resolved_route import Routes
from holdfast.core.plugin.helpers.other_versions import OTHER_VERSIONS
from holdfast.core.policy.kv_paths import NOT_KV_PREFIXES
from holdfast.core.reads.cache_check import CACHE_ADMISSION, CACHE_CHECK
from holdfast.core.request import Operation, Request, Response
from holdfast.gateways.asgi import Scope
from holdfast.gateways.common.call import Call, request_of
from holdfast.gateways.vault.requests import VaultRequest, user_agent
from holdfast.proto.errors import Cancelled, Fatal, HoldfastError, PermissionDenied, Unauthenticated, Unavailable

_BACKUP = Routes("kv: backup/{path...}")


def is_from_proxy(scope: Scope) -> bool:
    """Return whether Vault Proxy has passed on a client's request."""
    return b"Vault Proxy" in user_agent(scope)


def is_check(scope: Scope, headers: Mapping[str, str]) -> bool:
    """Return whether a request has the method, path and headers of the proxy's check.

    The proxy does not name itself in this request, so another program that uses Vault's Go library can send the same.
    """
    return (
        scope["raw_path"] == b"/v1/sys/capabilities-self"
        and scope["method"] == "PUT"
        and (b"Go-http-client/" in user_agent(scope) or is_from_proxy(scope))
        and any(name == b"x-vault-request" for name, _ in scope["headers"])
        and not (headers.get("wrap_ttl") or headers.get("mfa"))
    )


def as_check(parsed: VaultRequest) -> VaultRequest:
    """Mark such a request for `core/reads/cache_check.py`, unless the proxy cannot have sent its body."""
    paths = parsed.data.get("paths")
    if len(parsed.data) != 1 or not isinstance(paths, list) or set(map(type, paths)) != {str} or not all(paths):
        return parsed
    if len(set(paths)) < len(paths) or any(path.startswith(NOT_KV_PREFIXES) for path in paths):
        return parsed
    return msgspec.structs.replace(parsed, read_form=CACHE_CHECK)


def as_denial(error: HoldfastError, request: Request | None) -> HoldfastError:
    """Return an error of the check in a form that ends the token's cached access. An outage does not end it.

    The status must change too: the proxy retries 429 and 5xx until its own timeout, which it then ignores.
    request: None if unknown, as when the body was too large to parse.
    """
    if request is not None and request.needs != CACHE_CHECK:
        return error
    is_outage = isinstance(error, Unavailable) and not isinstance(error, Cancelled)
    if is_outage or isinstance(error, Unauthenticated | PermissionDenied) or error.field == "namespace":
        return error
    return PermissionDenied(f"permission denied: the token's access could not be confirmed: {error.message}")


def is_checkable(parsed: VaultRequest, call: Call, response: Response) -> bool:
    """Return whether the check, which knows only the token and the path, can repeat a KV request."""
    if parsed.route.engine != "kv" or (parsed.route.is_versioned_kv and parsed.route in _BACKUP):
        return False
    return parsed.operation is Operation.READ and not (parsed.data or call.mfa or response.wrap_info)


async def allows_other_versions(
    handle: Callable[[Request], Awaitable[Response]], parsed: VaultRequest, call: Call, response: Response
) -> bool:
    """Return whether the caller may read a secret's other versions, which a cached response would give it."""
    if not parsed.route.is_versioned_kv or (response.derived or {}).get(OTHER_VERSIONS) == ():
        return True
    query = request_of(call, Operation.UPDATE, "sys/capabilities-self", {"path": parsed.path}, needs=CACHE_ADMISSION)
    try:
        return (await handle(query)).data == {"is_cacheable": True}
    except Fatal:
        raise
    except HoldfastError:
        return False
