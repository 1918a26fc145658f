"""Read-only questions about a request, for gateways and diagnostics. Nothing here grants access or is audited."""

import re
from contextlib import suppress
from dataclasses import dataclass

from holdfast.cluster.raft.consensus import Consensus
from holdfast.core import tokens
from holdfast.core.fairness.queue import Tenant
from holdfast.core.http_settings import DEFAULT_SETTINGS, SETTINGS_PATH, HttpSettings, decode_settings
from holdfast.core.mounts.resolved_route import ResolvedRoute, resolve_route
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MOUNTS_NAME, decode_if_present, mount_table
from holdfast.core.namespaces.table import TABLE_PATH, Namespaces, stored_namespaces
from holdfast.core.pipeline.admission import Admission
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.contexts import tenant_of
from holdfast.core.request import PATH_BYTES_MAX, Consistency, Operation, Request
from holdfast.core.vault_mode_setting import SETTING_PATH, decode_vault_mode
from holdfast.proto.errors import HoldfastError

_CATCH_UP_S = 2.0

_REVOKING_SEGMENT = re.compile(r"[:/](revoke[\w-]*|destroy)(/|$)")
"""Matches the declared patterns of revocations, which contain no name that a client chooses."""


@dataclass(eq=False, repr=False)
class Inspector:
    """Reads this node's state, which may be stale. An error counts as "unknown": the request itself will report it."""

    admission: Admission
    committer: Committer
    consensus: Consensus

    async def resolve(self, namespace: str, path: str, consistency: Consistency) -> ResolvedRoute:
        """Return where a path leads. If no mount serves it, catch up first: the leader may already have one."""
        route = resolve_route(namespace, path)
        if route.engine or len(path) > PATH_BYTES_MAX:
            return route
        with suppress(HoldfastError):
            route = await self._resolve_locally(namespace, path)
            if not (route.engine or consistency is Consistency.STALE or self.consensus.current()):
                await self.consensus.read_barrier(timeout_s=_CATCH_UP_S)
                route = await self._resolve_locally(namespace, path)
        return route

    async def _resolve_locally(self, namespace: str, path: str) -> ResolvedRoute:
        place = (await self.committer.read_parsed(TABLE_PATH, Namespaces.decode)).locate(namespace, path)
        if place.missing:
            return resolve_route(namespace, path)
        table = await self.committer.read_parsed(place.scope.shared(MOUNTS_NAME), decode_if_present)
        return resolve_route(place.scope.path, place.path, table)

    async def knows_token(self, token: str, remote_address: str) -> bool:
        """Return whether a token is valid from an address."""
        return await self._find_token(token, remote_address) is not tokens.NOBODY

    async def has_unlimited_uses(self, token: str, remote_address: str) -> bool:
        """Return whether a token is valid from an address, and has no use limit."""
        found = await self._find_token(token, remote_address)
        return found is not tokens.NOBODY and not found.entry.num_uses

    async def has_use_limit(self, token: str, remote_address: str) -> bool:
        """Return whether a token is valid from an address, and has a use limit."""
        return bool((await self._find_token(token, remote_address)).entry.num_uses)

    async def tenant(self, namespace: str, path: str, token: str = "", remote_address: str = "") -> Tenant:
        """Return whose share a request uses. Invented namespaces, mounts and tokens get no share of their own."""
        scope = ROOT
        mount_path = ""
        with suppress(HoldfastError):
            place = (await self.committer.read_parsed(TABLE_PATH, Namespaces.decode)).locate(namespace, path)
            scope = place.scope
            table = await self.committer.read_parsed(scope.shared(MOUNTS_NAME), decode_if_present)
            if table is not None:
                mount_path = self.admission.router.mount_path(table, place.path)
        return tenant_of(scope, mount_path, await self._find_token(token, remote_address) if token else tokens.NOBODY)

    async def _find_token(self, token: str, remote_address: str) -> tokens.AuthenticatedToken:
        try:
            session = self.committer.cache.value(self.admission.decision_cache.token_key(token))
            session = session or await self.admission.session_of(token, self.committer.transaction())
            return tokens.check(session.token, now=self.admission.runtime.now(), remote_address=remote_address)
        except HoldfastError:
            return tokens.NOBODY

    def admits_logins(self) -> bool:
        """Return whether consensus keeps up with the logins that this process has started."""
        return self.committer.logins.has_room()

    async def get_http_settings(self) -> HttpSettings:
        """Return the settings for CORS and audited headers; the defaults while the node is sealed."""
        try:
            return await self.committer.read_parsed(SETTINGS_PATH, decode_settings)
        except HoldfastError:
            return DEFAULT_SETTINGS

    async def is_vault_mode(self) -> bool:
        """Return whether the cluster is in Vault mode; False while the node is sealed."""
        try:
            return await self.committer.read_parsed(SETTING_PATH, decode_vault_mode)
        except HoldfastError:
            return False

    async def is_revocation(self, request: Request) -> bool:
        """Return whether a request deletes or revokes something."""
        return request.operation is Operation.DELETE or bool(_REVOKING_SEGMENT.search(await self.route(request)))

    async def route(self, request: Request) -> str:
        """Return a request's path in a form that may be logged, such as `kv:data/{path...}`; empty if unknown. It
        consists of the engine's type and the declared pattern, so it holds no name of a secret, mount or namespace."""
        try:
            txn = self.committer.transaction()
            namespace_path = (await stored_namespaces(txn)).locate(request.namespace, request.path)
            table = await mount_table(txn, namespace_path.scope)
            found = self.admission.router.find(table, namespace_path.path, request.operation, namespace_path.scope)
        except HoldfastError:
            return ""
        prefix = found.mount_path if found.mount is None else f"{found.mount.type}:"
        return f"{prefix}{found.spec.pattern}".rstrip("/")
