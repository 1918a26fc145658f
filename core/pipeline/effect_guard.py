"""Keeps a request from bypassing a policy or network rule by using another API path that does the same thing.

Each such operation (an effect) has one canonical path, whose rules are checked too. See `plugin/effects.py`.
"""

import asyncio
import dataclasses
import itertools
from collections.abc import Iterable, Sequence
from datetime import datetime
from functools import partial

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import MatchedPath, Route, Router
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import MountTable, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network.guard import NETWORK_DENIAL, NetworkGuard
from holdfast.core.network.matching import list_object_paths, split_effect
from holdfast.core.pipeline.call import CallKind, Target
from holdfast.core.plugin.effects import Check, EffectRequest
from holdfast.core.plugin.internal.context import EntryFilter
from holdfast.core.plugin.internal.substitution import Substitution
from holdfast.core.policy import Policy
from holdfast.core.policy.acl import AccessRequest, Decision
from holdfast.core.policy.effects import describe_denial, has_same_conditions, matched_by_wildcard
from holdfast.core.policy.evaluation import Decider, Evaluator, FilteredList, Outcome, policy_path
from holdfast.core.policy.parameters import implied_denial
from holdfast.core.request import Operation, Request
from holdfast.core.tokens import NOBODY, AuthenticatedToken
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied, Unimplemented
from holdfast.storage.redacted import Redacted

_ENTRIES_PER_TURN = 25
"""How many entries of a filtered list are checked in one turn of the event loop."""


class RoutedRequest(Redacted, frozen=True):
    """An authenticated and routed request. target: for a subrequest, that of the request that made it."""

    request: Request
    target: Target
    route: Route
    token: AuthenticatedToken


@dataclasses.dataclass(eq=False, repr=False)
class EffectGuard:
    """Applies the restrictions on an operation's canonical route to requests that do the same by another route."""

    router: Router
    policy: Policy
    network: NetworkGuard
    runtime: Runtime

    async def evaluator(self, target: Target, token: AuthenticatedToken) -> Evaluator:
        """Return the evaluator of a token's policies in a request's namespace."""
        scope = target.namespace_path.scope
        prefix = scope.path.removeprefix(token.scope.path)
        try:
            table = await mount_table(target.txn, scope)
        except NotFound:  # a replication filter excludes the namespace
            table = MountTable({})

        deciders: list[Decider] = [partial(self.policy.decide, target.txn, one) for one in (token, *token.ceilings)]
        if (decisions := target.call.decisions) is not None:
            deciders = [partial(_decide_and_record, decider, decisions) for decider in deciders]
        match = partial(self._match, table, scope)
        return Evaluator(deciders=tuple(deciders), match=match, prefix=prefix, vault_mode=target.vault_mode)

    async def enforce(self, target: Target, found: MatchedPath, outcome: Outcome) -> None:
        """Audit an outcome's effects. Raise PermissionDenied if a policy or a network rule denies one of them."""
        for effect in outcome.effects:
            target.call.trail.note_effect(effect.effect.name, _audited_path(found, effect.full_path(found.mount_path)))
        if outcome.is_denied:
            raise PermissionDenied(f"permission denied: {outcome.decision.detail}")
        for effect in outcome.effects:
            if denial := await self._network_denial(target, found, effect, report=True):
                raise PermissionDenied(f"permission denied: {denial}")

    async def denial(self, routed: RoutedRequest, effect: EffectRequest, *, audit: bool) -> str:
        """Return why the caller may not perform an additional operation that a handler reports, or "" if it may.

        Implements `HandlerContext.check_effect`.
        """
        route = routed.route
        request = routed.request
        path = effect.full_path(route.mount_path)
        evaluator = await self.evaluator(routed.target, routed.token)
        own_path = (route.mount_path + route.path).removesuffix("/")
        access = access_request(request, own_path, request.operation, self.runtime.now())
        access = msgspec.structs.replace(access, data={})
        is_checked = False
        is_caseless = route.path_spec.caseless or evaluator.is_caseless(evaluator.match(path, effect.operation))
        for one in evaluator.split(is_caseless=is_caseless):
            own = await one.decide(access)
            by_wildcard = matched_by_wildcard(route, own, evaluator.prefix) is not None
            if by_wildcard and effect.check is Check.NAMED:
                return "the rule that grants the request does not name its path"
            if not by_wildcard and effect.check in (Check.WILDCARD, Check.NAMED):
                continue
            if audit and not is_checked and path != route.mount_path + route.path:
                routed.target.call.trail.note_effect(effect.effect.name, _audited_path(route, path))
            is_checked = True
            checked = dataclasses.replace(effect, by_wildcard=True) if by_wildcard else effect
            decision = await one.decide_effect(route, access, checked, own)
            if decision is not None and not decision.allowed:
                return describe_denial(checked, decision.detail or "the token's policies deny it")
        return await self._network_denial(routed.target, route, effect, report=audit) if is_checked else ""

    async def substitution_denial(self, routed: RoutedRequest, substitution: Substitution) -> str:
        """Return why the caller may not send its request with a substitution, or "" if it may.

        Implements `HandlerContext.check_substitution`.
        """
        if routed.token is NOBODY:
            return ""
        route = routed.route
        request = routed.request
        evaluator = await self.evaluator(routed.target, routed.token)
        own = access_request(request, route.mount_path + route.path, request.operation, self.runtime.now())
        access = msgspec.structs.replace(
            own,
            path=route.mount_path + (substitution.path or route.path),
            data={**request.data, **substitution.parameters},
            is_approved=not substitution.path,  # the request has met the conditions of its own path
        )
        found = evaluator.match(access.path, access.operation)
        outcome = await evaluator.evaluate(found, access)
        if outcome.is_denied:
            return outcome.decision.detail or "the token's policies deny it"
        if awaited := [decision for decision in outcome.decisions if not decision.allowed]:
            query = msgspec.structs.replace(own, sudo=route.path_spec.sudo)
            met = [await one.decide(query) for one in evaluator.split()]
            if not all(any(has_same_conditions(decision, one) for one in met) for decision in awaited):
                return outcome.decision.detail
        for rule in filter(None, (decision.deciding for decision in outcome.decisions)):
            if detail := implied_denial(substitution.implied, rule.allowed, rule.denied, route.spec.fields):
                return detail
        if substitution.path and routed.target.is_guarded:
            paths = [effect.full_path(route.mount_path) for effect in outcome.effects]
            if not await self.network.allows(routed.target, access.path, paths, report=True):
                return NETWORK_DENIAL
        return ""

    async def allows(self, routed: RoutedRequest, operation: Operation, path: str) -> bool:
        """Return whether the caller may send another request, without parameters, to the same mount or, if the path
        begins with "/", to the same namespace or a descendant. Implements `HandlerContext.allows`."""
        if path.startswith("/"):
            return await self.allows_in_namespace(routed, routed.target.namespace_path.scope, operation, path[1:])
        target = routed.target
        full_path = routed.route.mount_path + path if path else routed.route.mount_path[:-1]
        evaluator = await self.evaluator(target, routed.token)
        # Only the path's own rule: an engine checks its effects itself, and a filtered list asks for each name.
        if not (await evaluator.decide(self._bare_access(routed, full_path, operation))).allowed:
            return False
        if not target.is_guarded:
            return True
        found = evaluator.match(full_path, operation)
        names = () if found is None else found.fields.values()
        return await self.network.allows(target, routed.route.mount_path + path, self.object_paths(routed.route, names))

    async def allows_in_namespace(self, routed: RoutedRequest, scope: Scope, operation: Operation, path: str) -> bool:
        """Apply the policies and the network rules of the mount and the namespace that a path of `scope` leads to."""
        place = (await stored_namespaces(routed.target.txn)).locate(scope.path, path)
        target = msgspec.structs.replace(routed.target, namespace_path=place)
        evaluator = await self.evaluator(target, routed.token)
        found = evaluator.match(place.path, operation)
        if not (await evaluator.evaluate(found, self._bare_access(routed, place.path, operation))).decision.allowed:
            return False
        if target.call.kind is CallKind.INTERNAL:
            return True
        objects = () if found is None else self.object_paths(found, found.fields.values())
        return await self.network.allows(target, place.path, objects)

    async def find_list_filter(self, routed: RoutedRequest, path: str) -> EntryFilter | None:
        """Implement `HandlerContext.find_list_filter`, without an evaluation for a token that has no filter."""
        if not await self.policy.has_list_filters(routed.target.txn, routed.token):
            return None
        return await self.evaluate_list_filter(routed, path)

    async def evaluate_list_filter(self, routed: RoutedRequest, path: str) -> EntryFilter | None:
        """Return the filter of a list, or None if it is complete. A list that the policies deny shows nothing."""
        target = await _move(routed.target, path[1:] if path.startswith("/") else routed.route.mount_path + path)
        access = self._bare_access(routed, target.namespace_path.path, Operation.LIST)
        outcome = await self._evaluate(target, routed.token, msgspec.structs.replace(access, is_approved=True))
        if outcome.is_denied:
            return _hide
        return self.entry_filter(target, routed.token, outcome.list_filters) if outcome.list_filters else None

    def entry_filter(self, target: Target, token: AuthenticatedToken, filters: Sequence[FilteredList]) -> EntryFilter:
        """Return the one check of a filtered list's entries. An entry that needs MFA or an approval is shown."""
        address = target.call.request.remote_address
        now = self.runtime.now()
        checked = itertools.count(1)

        async def passes(filtered: FilteredList, key: str) -> bool:
            if (access := filtered.access(key)) is None:
                return False
            located = await _move(target, access.path)
            path = policy_path(located.namespace_path.path, access.operation)
            access = msgspec.structs.replace(access, path=path, address=address, now=now)
            outcome = await self._evaluate(located, token, access)
            return bool(outcome.decisions) and not outcome.is_denied

        async def shows(key: str) -> bool:
            if next(checked) % _ENTRIES_PER_TURN == 0:
                await asyncio.sleep(0)
            return all([await passes(filtered, key) for filtered in filters])

        return shows

    async def _evaluate(self, target: Target, token: AuthenticatedToken, access: AccessRequest) -> Outcome:
        evaluator = await self.evaluator(target, token)
        return await evaluator.evaluate(evaluator.match(access.path, access.operation), access)

    def _bare_access(self, routed: RoutedRequest, path: str, operation: Operation) -> AccessRequest:
        address = routed.request.remote_address
        return AccessRequest(policy_path(path, operation), operation, address=address, now=self.runtime.now())

    def object_paths(self, route: Route | MatchedPath, names: Iterable[str]) -> Sequence[str]:
        """Return the paths by which network rules can name a request's objects: `secret/app` for `secret/data/app`."""
        return list_object_paths(self.router.patterns, route, names)

    async def _network_denial(
        self, target: Target, route: Route | MatchedPath, effect: EffectRequest, *, report: bool
    ) -> str:
        if not target.is_guarded:
            return ""
        own, aliases = split_effect(self.router.patterns, route, effect)
        return "" if await self.network.allows(target, own, aliases, report=report) else NETWORK_DENIAL

    def _match(self, table: MountTable, scope: Scope, path: str, operation: Operation) -> MatchedPath | None:
        try:
            return self.router.find(table, path, operation, scope)
        except NotFound, InvalidArgument, Unimplemented:
            return None


async def _decide_and_record(decider: Decider, decisions: list[Decision], access: AccessRequest) -> Decision:
    decision = await decider(access)
    decisions.append(decision)
    return decision


async def _move(target: Target, path: str) -> Target:
    """Return a target with another path, which may lead to a descendant namespace."""
    place = (await stored_namespaces(target.txn)).locate(target.namespace_path.scope.path, path)
    return msgspec.structs.replace(target, namespace_path=place)


async def _hide(key: str) -> bool:  # noqa: ARG001  (an EntryFilter)
    return False


def _audited_path(route: Route | MatchedPath, path: str) -> str:
    """Return an effect's path for the audit log, with `*` for an entity or group name from the request's body.

    The audit log hashes parameters, so it must not repeat such a name in plaintext.
    """
    folder, separator, name = path.partition("/name/")
    if route.mount_path == "identity/" and separator and name not in route.fields.values():
        return f"{folder}/name/*"
    return path


def access_request(request: Request, path: str, operation: Operation, now: datetime) -> AccessRequest:
    """Build a policy query for a path, with a request's parameters, wrapping TTL and address."""
    return AccessRequest(
        policy_path(path, operation),
        operation,
        request.data,
        wrap_s=request.wrap_ttl_s or None,
        address=request.remote_address,
        now=now,
    )
