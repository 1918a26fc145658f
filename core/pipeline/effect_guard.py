"""Keeps a request from bypassing a policy or network rule by using another API path that does the same thing.

Each such operation (an effect) has one canonical path, whose rules are checked too. See `plugin/effects.py`.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from functools import partial

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import MatchedPath, Route, Router
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces import NamespacePath
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network.guard import NETWORK_DENIAL, NetworkGuard
from holdfast.core.pipeline.call import CallKind, Target
from holdfast.core.plugin.effects import Check, EffectRequest
from holdfast.core.plugin.fields import Field
from holdfast.core.policy import Policy
from holdfast.core.policy.acl import AccessRequest, Decision, Reason
from holdfast.core.policy.effects import decide_effect, declared_effects, describe_denial, matched_by_wildcard
from holdfast.core.policy.extensions import Extension
from holdfast.core.request import Operation, Request
from holdfast.core.tokens import AuthenticatedToken
from holdfast.proto.errors import InvalidArgument, NotFound, PermissionDenied, Unimplemented
from holdfast.storage.redacted import Redacted

RESOLVABLE = (Reason.SECOND_FACTOR, Reason.APPROVAL)
"""Denials that MFA codes or an approval can resolve."""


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

    async def check_declared(self, routed: RoutedRequest, operation: Operation, own: Decision) -> list[Decision] | None:
        """Check a request against the rules of other API paths that do the same thing. Raises PermissionDenied.

        This runs before the handler, and covers the effects that follow from the request's path alone.

        own: the decision for the request's own path. Returns the decisions of the rules that apply in addition, which
        may still require MFA or approval, or None if the request has no effect of another route.
        """
        route = routed.route
        call = routed.target.call
        effects = declared_effects(route, route.spec, operation, routed.request.data, wildcard_match(routed, own))
        if not effects:
            return None
        decisions = []
        for effect in effects:
            call.trail.note_effect(effect.effect.name, _audited_path(route, effect.full_path(route.mount_path)))
            resolvable = effect.operation is operation  # approvals are configured per operation
            decision = await self._decide(routed, effect, own, is_approved=resolvable and call.approval is not None)
            is_denied = decision is not None and not (
                decision.allowed or (resolvable and decision.reason in RESOLVABLE)
            )
            detail = decision.detail if decision is not None and is_denied else ""
            if denial := describe_denial(effect, detail) or await self._network_denial(routed, effect, report=True):
                raise PermissionDenied(f"permission denied: {denial}")
            decisions += [] if decision is None else [decision]
        return decisions

    async def denial(self, routed: RoutedRequest, effect: EffectRequest, *, audit: bool) -> str:
        """Return why the caller may not perform an additional operation that a handler reports, or "" if it may.

        Implements `HandlerContext.check_effect`.
        """
        route = routed.route
        request = routed.request
        path = effect.full_path(route.mount_path)
        own = await self.policy.decide(
            routed.target.txn, routed.token, self._access(routed, route.path, request.operation)
        )
        if wildcard_match(routed, own) is not None:
            if effect.check is Check.NAMED:
                return "the rule that grants the request does not name its path"
            effect = dataclasses.replace(effect, by_wildcard=True)
        elif effect.check in (Check.WILDCARD, Check.NAMED):
            return ""
        if audit and path != route.mount_path + route.path:
            routed.target.call.trail.note_effect(effect.effect.name, _audited_path(route, path))
        decision = await self._decide(routed, effect, own, is_approved=False)
        detail = "" if decision is None or decision.allowed else decision.detail or "the token's policies deny it"
        return describe_denial(effect, detail) or await self._network_denial(routed, effect, report=audit)

    async def allows(self, routed: RoutedRequest, operation: Operation, path: str) -> bool:
        """Return whether the caller may send another request, without parameters, to the same mount or, if the path
        begins with "/", to the same namespace or a descendant. Implements `HandlerContext.allows`."""
        if path.startswith("/"):
            return await self._allows_in_namespace(routed, operation, path[1:])
        access = msgspec.structs.replace(self._access(routed, path, operation), wrap_s=None)
        if not (await self.policy.decide(routed.target.txn, routed.token, access)).allowed:
            return False
        if not routed.target.is_guarded:
            return True
        full_path = routed.route.mount_path + path
        found = await self._find(routed, path, operation)
        names = () if found is None else found.fields.values()
        return await self.network.allows(routed.target, full_path, self.object_paths(routed.route, names))

    async def _allows_in_namespace(self, routed: RoutedRequest, operation: Operation, path: str) -> bool:
        """Apply the sudo requirement and the network rules of the mount and the namespace that the path leads to."""
        target = routed.target
        namespaces = await stored_namespaces(target.txn)
        place = namespaces.locate(target.namespace_path.scope.path, path)
        target = msgspec.structs.replace(target, namespace_path=place)
        routed = msgspec.structs.replace(_in_namespace(routed), target=target)
        found = await self._find(routed, place.path, operation)
        needs_sudo = found is not None and found.spec.sudo
        access = msgspec.structs.replace(self._access(routed, place.path, operation), wrap_s=None, sudo=needs_sudo)
        if not (await self.policy.decide(target.txn, routed.token, access)).allowed:
            return False
        if target.call.kind is CallKind.INTERNAL:
            return True
        objects = () if found is None else self.object_paths(found, found.fields.values())
        return await self.network.allows(target, place.path, objects)

    def object_paths(self, route: Route | MatchedPath, names: Iterable[str]) -> Sequence[str]:
        """Return the paths by which network rules can name a request's objects: `secret/app` for `secret/data/app`."""
        if route.mount is None:
            return ()
        reserved = {pattern.segments[0] for pattern in self.router.patterns(route.mount) if pattern.segments}
        return [route.mount_path + name for name in names if name and name.partition("/")[0] not in reserved]

    async def _decide(
        self, routed: RoutedRequest, effect: EffectRequest, own: Decision, *, is_approved: bool
    ) -> Decision | None:
        """Return the policy decision for the canonical route of an operation that was requested by another route.

        Return None if the policy rule on the canonical route does not apply to this request.
        own: the decision for the request's own path. is_approved: the request has passed MFA and has its approvals.
        """
        in_namespace = _in_namespace(routed)
        path = effect.full_path(routed.route.mount_path)
        needs_route = effect.parameters or effect.implied or effect.by_wildcard
        found = await self._find(in_namespace, path, effect.operation) if needs_route else None
        spec = None if found is None else found.spec.operations.get(effect.effect.operation)
        access = msgspec.structs.replace(
            self._access(in_namespace, path, effect.operation),
            fields={} if spec is None else spec.fields,
            sudo=(routed.route.path_spec if found is None else found.spec).sudo,
            is_approved=is_approved,
        )
        decide = partial(self.policy.decide, routed.target.txn, routed.token)
        return await decide_effect(decide, access, effect, own, routed.request.operation)

    async def _network_denial(self, routed: RoutedRequest, effect: EffectRequest, *, report: bool) -> str:
        target = routed.target
        route = routed.route
        if not target.is_guarded:
            return ""
        path = effect.full_path(route.mount_path)
        objects = self.object_paths(route, effect.captures.values())
        own, aliases = (path, objects) if effect.check is Check.GRANTED else (None, [path, *objects])
        return "" if await self.network.allows(target, own, aliases, report=report) else NETWORK_DENIAL

    async def _find(self, routed: RoutedRequest, path: str, operation: Operation) -> MatchedPath | None:
        scope = routed.target.namespace_path.scope
        table = await mount_table(routed.target.txn, scope)
        try:
            return self.router.find(table, routed.route.mount_path + path, operation, scope)
        except (NotFound, InvalidArgument, Unimplemented):
            return None

    def _access(self, routed: RoutedRequest, path: str, operation: Operation) -> AccessRequest:
        """Build a policy query, without parameters, for a path in the request's mount."""
        mount_path = routed.route.mount_path
        place = NamespacePath(routed.target.namespace_path.scope, mount_path + path if path else mount_path[:-1])
        access = access_request(routed.request, place, routed.token, operation, self.runtime.now())
        return msgspec.structs.replace(access, data={})


def wildcard_match(routed: RoutedRequest, own: Decision) -> Extension | None:
    """Return the entry of a request's route if Vault lacks it, and the rule that grants it does not name it."""
    scope = routed.target.namespace_path.scope
    return matched_by_wildcard(routed.route, own, scope.path.removeprefix(routed.token.scope.path))


def _audited_path(route: Route, path: str) -> str:
    """Return an effect's path for the audit log, with `*` for an entity or group name from the request's body.

    The audit log hashes parameters, so it must not repeat such a name in plaintext.
    """
    folder, separator, name = path.partition("/name/")
    if route.mount_path == "identity/" and separator and name not in route.fields.values():
        return f"{folder}/name/*"
    return path


def _in_namespace(routed: RoutedRequest) -> RoutedRequest:
    """Return the request with a route whose paths are relative to the namespace instead of the mount."""
    return msgspec.structs.replace(routed, route=msgspec.structs.replace(routed.route, mount_path=""))


def access_request(
    request: Request,
    place: NamespacePath,
    token: AuthenticatedToken,
    operation: Operation,
    now: datetime,
    *,
    sudo: bool = False,
    is_approved: bool = False,
    fields: Mapping[str, Field] | None = None,
) -> AccessRequest:
    """Build a policy query. The path is relative to the token's namespace; as in Vault, a list path ends in "/"."""
    path = place.scope.path.removeprefix(token.scope.path) + place.path
    if operation is Operation.LIST:
        path = path.removesuffix("/") + "/"
    wrap_s = request.wrap_ttl_s or None
    return AccessRequest(
        path, operation, request.data, sudo, wrap_s, request.remote_address, now, is_approved, fields or {}
    )
