"""Finds where to serve a request that examines, renews or revokes the token or the lease that it names.

Admission moves the request to the credential's namespace, so policies, network rules, locks and the audit log treat it
as if it had been sent there. A handler therefore looks only in its own namespace.
"""

from collections.abc import Mapping
from datetime import datetime

from holdfast.core.audit.accessors import scope_of_hashed_accessor
from holdfast.core.leases.resolution import find_id, scope_of_lease
from holdfast.core.leases.token_prefix_revocation import is_token_prefix
from holdfast.core.mounts.router import Route
from holdfast.core.namespaces.table import NamespacePath, stored_namespaces
from holdfast.core.plugin.names import paced
from holdfast.core.policy.acl import AccessRequest, Policy
from holdfast.core.policy.effects import NOT_GRANTING
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.request import Operation
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken
from holdfast.core.tokens.resolution import is_hashed, scope_of_accessor, scope_of_token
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

_DEFAULT_ROUTES = frozenset(("sys", pattern) for pattern in ("renew", "leases/renew", "leases/lookup"))
"""The routes that the default policy grants. They fail for a missing lease, so they cannot report a false success."""

_NAMESPACES_SEARCHED_FOR_DENIAL_MAX = 100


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
    elif name == "lease_id" and await txn.unchecked(find_id(txn, requested.scope, credential)) is not None:
        return requested  # the usual renewal, whose cost must not depend on the number of namespaces
    elif not await _needs_search(txn, route, requested, token, policy):
        return requested
    elif route.endpoint == ("auth/token", "revoke-accessor") and is_hashed(credential):
        search = scope_of_hashed_accessor(txn, credential, requested=requested.scope, caller=caller)
    elif name == "accessor":
        search = scope_of_accessor(txn, credential, requested=requested.scope, caller=caller, now=now)
    else:
        search = scope_of_lease(txn, credential, requested=requested.scope, caller=caller)
    # A credential never changes its namespace, so the search adds no preconditions.
    return NamespacePath(await txn.unchecked(search), requested.path)


async def _needs_search(
    txn: Transaction, route: Route, requested: NamespacePath, token: AuthenticatedToken, policy: Policy
) -> bool:
    """Return whether a caller's policies justify a read in each namespace.

    A caller with the right only in the requested namespace needs the search to get a denial instead of "not found".
    """
    if ROOT_POLICY in token.entry.policies or not isinstance(policy, StoredPolicies):
        return True
    own = token.scope.path
    named = requested.scope.path.removeprefix(own)
    paths = (await stored_namespaces(txn)).by_path

    async def is_granted(child: str) -> bool:
        decision = await policy.decide(txn, token, AccessRequest(child + requested.path, Operation.UPDATE))
        return decision.reason not in NOT_GRANTING

    needs_denial = route.endpoint not in _DEFAULT_ROUTES or len(paths) <= _NAMESPACES_SEARCHED_FOR_DENIAL_MAX
    if needs_denial and await is_granted(named):
        return True
    subject = None if token.identity is None else token.identity.subject
    segments = (await policy.acl(txn, token.scope, token.policies, subject)).first_segments()
    children = (path.removeprefix(own) for path in paths if path.startswith(own))
    candidates = (child for child in children if segments is None or child.partition("/")[0] in segments)
    async for child in paced(("", *candidates)):
        if child != named and await is_granted(child):
            return True
    return False
