"""Finds where to serve a request that examines, renews or revokes the token or the lease that it names.

Admission moves the request to the credential's namespace, so policies, network rules, locks and the audit log treat it
as if it had been sent there. A handler therefore looks only in its own namespace.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime

from holdfast.core.leases.resolution import scope_of_lease
from holdfast.core.leases.token_prefix_revocation import is_token_prefix
from holdfast.core.mounts.router import Route
from holdfast.core.namespaces.table import NamespacePath, stored_namespaces
from holdfast.core.plugin.names import paced
from holdfast.core.policy.acl import AccessRequest, Policy
from holdfast.core.policy.effects import NOT_GRANTING
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.request import Operation
from holdfast.core.tokens import AuthenticatedToken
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
    ("sys", "capabilities"): "token",
    ("sys", "capabilities-accessor"): "accessor",
    ("sys", "why-denied"): "accessor",
}
"""The parameter or capture that names the credential, by endpoint."""


async def locate_credential(
    txn: Transaction, route: Route, requested: NamespacePath, token: AuthenticatedToken, policy: Policy, now: datetime
) -> NamespacePath:
    """Return where to serve a request on one of CREDENTIAL_ROUTES. Raises PermissionDenied.

    token: the caller's. Its namespace contains the result.
    """
    caller = token.scope
    name = CREDENTIAL_ROUTES[route.endpoint]
    credential = route.fields.get(name) or route.data.get(name)
    if not credential or route.data.get("policies"):  # why-denied evaluates these instead of the accessor's
        return requested
    if name == "prefix":
        inner = (await stored_namespaces(txn)).locate(requested.scope.path, credential)
        if is_token_prefix(inner.path):
            return NamespacePath(inner.scope, route.mount_path + route.path.removesuffix(credential) + inner.path)
    if name == "token":
        search = scope_of_token(txn, credential, requested=requested.scope, caller=caller, now=now)
    elif not await _is_granted_anywhere(txn, requested, token, policy):
        return requested  # it is denied there, without the cost of a search
    elif name == "accessor":
        search = scope_of_accessor(txn, credential, requested=requested.scope, caller=caller, now=now)
    else:
        search = scope_of_lease(txn, credential, requested=requested.scope, caller=caller)
    # A credential never changes its namespace, so the search adds no preconditions.
    return NamespacePath(await txn.unchecked(search), requested.path)


async def _is_granted_anywhere(
    txn: Transaction, requested: NamespacePath, token: AuthenticatedToken, policy: Policy
) -> bool:
    """Return whether a token may have "update" on a request's path in some namespace. Reads only its policies."""
    own = token.scope.path

    async def is_granted(child: str) -> bool:
        decision = await policy.decide(txn, token, AccessRequest(child + requested.path, Operation.UPDATE))
        return decision.reason not in NOT_GRANTING

    if not isinstance(policy, StoredPolicies) or await is_granted(requested.scope.path.removeprefix(own)):
        return True
    subject = None if token.identity is None else token.identity.subject
    segments = (await policy.acl(txn, token.scope, token.policies, subject)).first_segments()
    children = [path.removeprefix(own) for path in (await stored_namespaces(txn)).by_path if path.startswith(own)]
    candidates = (child for child in children if segments is None or child.partition("/")[0] in segments)
    async for child in paced(("", *candidates)):
        if await is_granted(child):
            return True
    return False
