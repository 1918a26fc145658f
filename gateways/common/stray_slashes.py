"""The writes that a gateway serves at their clean path if they arrive with stray slashes."""

from collections.abc import Awaitable, Callable

from holdfast.core.mounts.resolved_route import ResolvedRoute, Routes, resolve_route
from holdfast.core.request import Consistency

type Resolve = Callable[[str, str, Consistency], Awaitable[ResolvedRoute]]
"""`Inspector.resolve`: takes a namespace and a path."""

TOLERANT_WRITES = Routes(
    "sys: seal leases/revoke leases/revoke/{id...} revoke revoke/{id...}",
    "sys: leases/revoke-prefix/{prefix...} leases/revoke-force/{prefix...}",
    "sys: revoke-prefix/{prefix...} revoke-force/{prefix...}",
    "sys: leases/renew leases/renew/{id...} renew renew/{id...} mfa/validate",
    "auth/token: revoke revoke-self revoke-accessor revoke-orphan renew renew-self renew-accessor",
    "auth/approle: login role/{name}/secret-id/destroy role/{name}/secret-id-accessor/destroy",
    "auth/*: login login/{name}",
    "auth/ldap: login/{name}",
    "auth/radius: login login/{name}",
    "auth/userpass: login/{name}",
    "pki: revoke revoke-with-key",
)
"""A revocation, a seal, a login or a renewal must not fail because its path has an empty segment."""


async def resolve_built_in(namespace: str, path: str, _consistency: Consistency) -> ResolvedRoute:
    """Resolve a path without a node, which finds only the built-in mounts."""
    return resolve_route(namespace, path)
