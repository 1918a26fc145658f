"""Finds where to serve a request that looks up, renews or revokes the token or the lease that it names.

Admission moves the request to the credential's namespace, so policies, network rules, locks and the audit log treat it
as if it had been sent there. A handler therefore looks only in its own namespace.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime

from holdfast.core.leases.resolution import scope_of_lease
from holdfast.core.leases.token_prefix_revocation import is_token_prefix
from holdfast.core.mounts.router import Route
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import NamespacePath, stored_namespaces
from holdfast.core.tokens.resolution import scope_of_accessor, scope_of_token
from holdfast.storage.transaction import Transaction

_LEASE_ROUTES = {
    "renew": "lease_id",
    "renew/{lease...}": "lease",
    "revoke": "lease_id",
    "revoke/{lease...}": "lease",
    "revoke-force/{prefix...}": "prefix",
    "revoke-prefix/{prefix...}": "prefix",
}

CREDENTIAL_ROUTES: Mapping[tuple[str, str], str] = {
    **{("auth/token", verb): "token" for verb in ("lookup", "renew", "revoke", "revoke-orphan")},
    **{("auth/token", f"{verb}-accessor"): "accessor" for verb in ("lookup", "renew", "revoke")},
    **{("sys", folder + pattern): name for folder in ("", "leases/") for pattern, name in _LEASE_ROUTES.items()},
    ("sys", "leases/lookup"): "lease_id",
}
"""The parameter or capture that names the credential, by endpoint."""


async def locate_credential(
    txn: Transaction, route: Route, requested: NamespacePath, caller: Scope, now: datetime
) -> NamespacePath:
    """Return where to serve a request on one of CREDENTIAL_ROUTES. Raises PermissionDenied.

    caller: the calling token's namespace, which contains the result.
    """
    name = CREDENTIAL_ROUTES[route.endpoint]
    credential = route.fields.get(name) or route.data.get(name)
    if not credential:
        return requested
    if name == "prefix":
        inner = (await stored_namespaces(txn)).locate(requested.scope.path, credential)
        if is_token_prefix(inner.path):
            return NamespacePath(inner.scope, route.mount_path + route.path.removesuffix(credential) + inner.path)
    if name == "token":
        search = scope_of_token(txn, credential, requested=requested.scope, caller=caller, now=now)
    elif name == "accessor":
        search = scope_of_accessor(txn, credential, requested=requested.scope, caller=caller, now=now)
    else:
        search = scope_of_lease(txn, credential, requested=requested.scope, caller=caller)
    # A credential never changes its namespace, so the search adds no preconditions.
    return NamespacePath(await txn.unchecked(search), requested.path)
