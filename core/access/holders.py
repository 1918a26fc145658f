"""Lists everything in a namespace that holds policies: the policies themselves, groups, entities, roles and tokens."""

import asyncio
import dataclasses
from collections.abc import AsyncGenerator
from contextlib import aclosing
from dataclasses import dataclass
from time import monotonic
from typing import Any

from holdfast.core.access.evaluator import Routes, Services
from holdfast.core.access.roles import list_roles
from holdfast.core.identity import identity_prefix, policies_of, with_identity
from holdfast.core.identity.directory import Directory
from holdfast.core.identity.effective_identity import with_lapsed_groups
from holdfast.core.identity.membership import groups_of
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.policy_names import DEFAULT_POLICY, policy_prefix
from holdfast.core.tokens import ROOT_POLICY, AuthenticatedToken, TokenEntry, global_store, tokens_prefix
from holdfast.core.tokens import roles as token_roles
from holdfast.core.tokens.store import by_hash
from holdfast.proto.errors import Fatal, PermissionDenied
from holdfast.storage.transaction import Transaction

KINDS = ("policies", "groups", "entities", "roles", "tokens")

_RECORDS_PER_ITERATION = 32
"""The number of records that are examined before yielding to other tasks."""


@dataclass(frozen=True, repr=False)
class Holder:
    """An object that has policies, or gives them to tokens."""

    kind: str
    """One of KINDS."""
    scope: Scope
    about: dict[str, Any]
    """The response fields that describe it."""
    policies: tuple[str, ...]
    token: AuthenticatedToken | None = None
    """The token, or one that stands for the entity. None if the caller's identity is unknown."""
    is_choice: bool = False
    """The creator of a token chooses among the policies, so any one of them is enough."""


type _Holders = AsyncGenerator[Holder | None]
"""Yields None for a record that holds nothing, so that the caller can pause."""


async def list_holders(
    services: Services, ctx: HandlerContext, txn: Transaction, target: Scope, deadline: float, problems: list[str]
) -> AsyncGenerator[Holder]:
    """Yield the holders of the request's namespace, and of its descendants down to `target`.

    deadline: on the monotonic clock. problems: receives what could not be examined.
    """
    for scope in filter(ctx.scope.contains, (await stored_namespaces(txn)).from_root(target)):
        listing = _Listing(services, ctx, txn, scope, problems)
        for kind in KINDS:
            async with aclosing(listing.of_kind(kind)) as holders:
                examined = 0
                while monotonic() < deadline and (holder := await txn.unchecked(anext(holders, False))) is not False:
                    if isinstance(holder, Holder):
                        yield holder
                    if (examined := examined + 1) % _RECORDS_PER_ITERATION == 0:
                        await asyncio.sleep(0)
            if monotonic() >= deadline:
                problems.append(f"not all {kind} of {scope.path or 'the root namespace'} were examined: time ran out")


class _Listing:
    """Reads the holders of one namespace."""

    def __init__(
        self, services: Services, ctx: HandlerContext, txn: Transaction, scope: Scope, problems: list[str]
    ) -> None:
        self._services, self._ctx, self._txn, self._scope = services, ctx, txn, scope
        self._problems = problems
        self._identities = txn.view(identity_prefix(scope))
        self._policy_names: list[str] = []

    def of_kind(self, kind: str) -> _Holders:
        """Return the holders of one of KINDS. Policies must be listed before roles."""
        generators = self._policies, self._groups, self._entities, self._roles, self._tokens
        return generators[KINDS.index(kind)]()

    async def _policies(self) -> _Holders:
        names = {name async for name in scan_tree(self._txn.view(policy_prefix(self._scope)), "")}
        self._policy_names = sorted({*names, DEFAULT_POLICY})
        for name in self._policy_names:
            yield Holder("policies", self._scope, {"name": name}, (name,))

    async def _groups(self) -> _Holders:
        async for id_ in scan(self._identities, "group"):
            direct, inherited = await groups_of(Directory(self._identities), (id_,))
            policies = tuple(sorted({name for group in (*direct, *inherited) for name in group.policies}))
            if direct:  # otherwise it was deleted meanwhile
                about = {"id": id_, "name": direct[0].name, "policies": list(policies)}
                yield Holder("groups", self._scope, about, policies)

    async def _entities(self) -> _Holders:
        async for id_ in scan(self._identities, "entity"):
            try:
                entity = await policies_of(self._identities, id_)
            except PermissionDenied:  # disabled, or deleted meanwhile
                yield None
                continue
            entry = TokenEntry(accessor="", policies=(), created=self._ctx.now, entity_id=id_)
            token = with_lapsed_groups(AuthenticatedToken("", entry, self._scope, entity))
            about = {
                "id": id_,
                "name": entity.subject.name,
                "policies": list(entity.policies),
                "policy_sources": {name: list(sources) for name, sources in entity.sources.items()},
            }
            yield Holder("entities", self._scope, about, entity.policies, token)

    async def _roles(self) -> _Holders:
        store = self._txn.view(tokens_prefix(self._scope))
        async for name in scan(store, "role"):
            role = await token_roles.load(store, name)
            allowed = (
                () if role is None or not role.decides else filter(role.allows, (ROOT_POLICY, *self._policy_names))
            )
            about: dict[str, Any] = {"path": f"auth/token/roles/{name}", "type": "token", "name": name}
            yield Holder("roles", self._scope, about, tuple(allowed), is_choice=True)
        table = (await Routes.load(self._services, self._txn, self._scope)).table
        auth_mounts = {
            mount.path: mount for mount in self._services.mounted(table, self._scope) if mount.kind == "auth"
        }
        for path in sorted(path for path in table.mounts if path.startswith("auth/")):
            problem = f"the roles of {self._scope.path}{path} were not all examined"
            if (mount := auth_mounts.get(path)) is None:
                self._problems.append(f"{problem}: this node lacks its plug-in")
                continue
            try:
                async for found in list_roles(self._ctx, self._txn.view(mount.view_prefix), self._scope, mount):
                    about = {"path": path + found.path, "type": mount.engine.type, "name": found.name}
                    yield Holder("roles", self._scope, about | {"policies": list(found.policies)}, found.policies)
            except Fatal:
                raise
            except Exception as error:  # noqa: BLE001  (a plug-in may raise anything; its message may contain secrets)
                self._problems.append(f"{problem}: reading them raised {type(error).__name__}")

    async def _tokens(self) -> _Holders:
        for store in (self._txn.view(tokens_prefix(self._scope)), global_store.view_of(self._txn, self._scope)):
            async for holder in self._tokens_in(store):
                yield holder

    async def _tokens_in(self, store: StorageView) -> _Holders:
        mounted = (await Routes.load(self._services, self._txn, self._scope)).table.auth_uuids
        async for token_hash in scan(store, "id"):
            token = await by_hash(store, token_hash, now=self._ctx.now, mounted=mounted)
            if token is None:
                yield None
                continue
            try:
                token = await with_identity(self._txn, dataclasses.replace(token, scope=self._scope))
            except PermissionDenied:  # its entity is disabled or deleted
                yield None
                continue
            entry, policies = token.entry, token.policies
            about = {
                "accessor": entry.accessor,
                "display_name": entry.display_name,
                "entity_id": entry.entity_id,
                "policies": list(policies),
                "expire_time": entry.expires and rfc3339(entry.expires),
            }
            yield Holder("tokens", self._scope, about, policies, token)
