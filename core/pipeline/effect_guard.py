"""Checks a request's effects against the policies and network rules of their canonical routes (`plugin/effects.py`)."""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from datetime import datetime
from typing import NamedTuple

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import MatchedPath, Route, Router
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces import NamespacePath
from holdfast.core.network.guard import NETWORK_DENIAL, NetworkGuard
from holdfast.core.pipeline.call import Call
from holdfast.core.plugin.effects import Check, EffectRequest
from holdfast.core.plugin.fields import Field
from holdfast.core.policy import Policy
from holdfast.core.policy.acl import AccessRequest, Decision, MergedRules, Reason
from holdfast.core.policy.parameters import implied_denial
from holdfast.core.request import Operation, Request
from holdfast.core.tokens import AuthenticatedToken
from holdfast.proto.errors import NotFound, PermissionDenied
from holdfast.storage.transaction import Transaction

RESOLVABLE = (Reason.SECOND_FACTOR, Reason.APPROVAL)
"""Denials that MFA codes or an approval can resolve."""


class RoutedRequest(NamedTuple):
    """An authenticated and routed request.

    call: None for a batched read with a cached decision, to which no network rule applies.
    """

    request: Request
    scope: Scope
    route: Route
    token: AuthenticatedToken
    txn: Transaction
    call: Call | None

    def __repr__(self) -> str:
        return "<RoutedRequest>"


class EffectGuard:
    """Applies the restrictions on an effect's canonical route to requests on its other routes."""

    def __init__(self, router: Router, policy: Policy, network: NetworkGuard, runtime: Runtime) -> None:
        self._router = router
        self._policy = policy
        self._network = network
        self._runtime = runtime

    async def check_declared(self, routed: RoutedRequest, operation: Operation, own: Decision) -> list[Decision] | None:
        """Check the effects that follow from a request's path, before its handler runs. Raises PermissionDenied.

        own: the decision for the request's own path. Returns the decisions of the rules that apply in addition, which
        may still require MFA or approval, or None if the request has no effect of another route.
        """
        route, call = routed.route, routed.call
        requests = [declared.request(operation, route.fields, routed.request.data) for declared in route.spec.effects]
        effects = [effect for effect in requests if effect is not None]
        if not effects:
            return None
        assert call is not None, "a request without a cached decision has a call"
        decisions = []
        for effect in effects:
            call.trail.note_effect(effect.effect.name, route.mount_path + effect.path)
            resolvable = effect.operation is operation  # approvals are configured per operation
            decision = await self._decide(routed, effect, own, settled=resolvable and call.settled is not None)
            is_denied = decision is not None and not (
                decision.allowed or (resolvable and decision.reason in RESOLVABLE)
            )
            detail = decision.detail if decision is not None and is_denied else ""
            if denial := _describe(effect, detail) or await self._network_denial(routed, effect, report=True):
                raise PermissionDenied(f"permission denied: {denial}")
            decisions += [] if decision is None else [decision]
        return decisions

    async def denial(self, routed: RoutedRequest, effect: EffectRequest, *, audit: bool) -> str:
        """Return why an effect that a handler reports is denied, or "". Implements `HandlerContext.check_effect`."""
        route, request = routed.route, routed.request
        path = route.mount_path + effect.path
        if audit and routed.call is not None and effect.path != route.path:
            routed.call.trail.note_effect(effect.effect.name, path)
        own = await self._policy.decide(routed.txn, routed.token, self._access(routed, route.path, request.operation))
        decision = await self._decide(routed, effect, own, settled=False)
        detail = "" if decision is None or decision.allowed else decision.detail or "the token's policies deny it"
        return _describe(effect, detail) or await self._network_denial(routed, effect, report=audit)

    async def allows(self, routed: RoutedRequest, operation: Operation, path: str) -> bool:
        """Return whether the caller may send another request, without parameters, to the same mount or, if the path
        begins with "/", to the same namespace. Implements `HandlerContext.allows`."""
        if path.startswith("/"):
            routed, path = routed._replace(route=msgspec.structs.replace(routed.route, mount_path="")), path[1:]
        access = msgspec.structs.replace(self._access(routed, path, operation), wrap_s=None)
        if not (await self._policy.decide(routed.txn, routed.token, access)).allowed:
            return False
        if routed.call is None or not routed.call.guarded:
            return True
        full_path = routed.route.mount_path + path
        found = await self._find(routed, path, operation)
        names = () if found is None else found.fields.values()
        return await self._network.allows(routed.call, routed.txn, full_path, self.object_paths(routed.route, names))

    def object_paths(self, route: Route | MatchedPath, names: Iterable[str]) -> Sequence[str]:
        """Return the paths by which network rules can name a request's objects: `secret/app` for `secret/data/app`."""
        if route.mount is None:
            return ()
        reserved = {pattern.segments[0] for pattern in self._router.patterns(route.mount) if pattern.segments}
        return [route.mount_path + name for name in names if name and name.partition("/")[0] not in reserved]

    async def _decide(
        self, routed: RoutedRequest, effect: EffectRequest, own: Decision, *, settled: bool
    ) -> Decision | None:
        """Return the decision of the rule for the canonical route, or None if that rule does not apply."""
        fields = await self._fields(routed, effect)
        access = msgspec.structs.replace(
            self._access(routed, effect.path, effect.operation),
            data=effect.parameters,
            fields=fields,
            indirect=True,
            settled=settled,
        )
        if effect.check is Check.GRANTED:
            access = msgspec.structs.replace(access, wrap_s=None)  # this response is not what the rule wants wrapped
        decision = await self._policy.decide(routed.txn, routed.token, access)
        rule, implied = decision.deciding, effect.implied
        if rule is not None and own.deciding is not None and rule.pattern == own.deciding.pattern:
            # The request has met this rule's conditions, so only capabilities and parameters are left to check.
            if effect.check is not Check.GRANTED:
                decision, implied = Decision(Reason.ALLOWED, deciding=rule), {**effect.parameters, **implied}
            elif effect.operation is routed.request.operation:
                access = msgspec.structs.replace(access, settled=True)
                decision = await self._policy.decide(routed.txn, routed.token, access)
        elif effect.check is not Check.GRANTED and not _applies(effect, decision, own):
            return None
        if rule is not None and (detail := implied_denial(implied, rule.allowed, rule.denied, fields)):
            return Decision(Reason.PARAMETER, detail=detail, deciding=rule)
        return decision

    async def _network_denial(self, routed: RoutedRequest, effect: EffectRequest, *, report: bool) -> str:
        call, route = routed.call, routed.route
        if call is None or not call.guarded:
            return ""
        path, objects = route.mount_path + effect.path, self.object_paths(route, effect.captures.values())
        if effect.check is Check.GRANTED:
            allowed = await self._network.allows(call, routed.txn, path, objects, report=report)
        else:
            allowed = await self._network.allows(call, routed.txn, None, [path, *objects], report=report)
        return "" if allowed else NETWORK_DENIAL

    async def _fields(self, routed: RoutedRequest, effect: EffectRequest) -> Mapping[str, Field]:
        """Return the parameter declarations of the canonical route."""
        found = await self._find(routed, effect.path, effect.operation) if effect.parameters or effect.implied else None
        spec = None if found is None else found.spec.operations.get(effect.effect.operation)
        return {} if spec is None else spec.fields

    async def _find(self, routed: RoutedRequest, path: str, operation: Operation) -> MatchedPath | None:
        table = await mount_table(routed.txn, routed.scope)
        try:
            return self._router.find(table, routed.route.mount_path + path, operation, routed.scope)
        except NotFound:
            return None

    def _access(self, routed: RoutedRequest, path: str, operation: Operation) -> AccessRequest:
        """Build a policy query, without parameters, for a path in the request's mount."""
        place = NamespacePath(routed.scope, routed.route.mount_path + path)
        access = access_request(routed.request, place, routed.token, operation, now=self._runtime.now())
        return msgspec.structs.replace(access, data={})


def _applies(effect: EffectRequest, decision: Decision, own: Decision) -> bool:
    """Return whether the rule for a canonical route restricts a request that another rule grants."""
    if decision.deciding is None or _is_among(decision.deciding, own):
        return False  # the rule also matches the request's path, where the granting rule overrides it
    is_exception = own.deciding is not None and _is_among(own.deciding, decision)
    if decision.reason is Reason.MISSING:
        return is_exception and effect.operation is not Operation.LIST
    return is_exception or effect.check is Check.UNRESTRICTED


def _is_among(rule: MergedRules, decision: Decision) -> bool:
    return any(matching.pattern == rule.pattern for matching in decision.considered)


def _describe(effect: EffectRequest, detail: str) -> str:
    """Explain a denial by a policy, without the object's name. Return "" if there is no denial."""
    if not detail:
        return ""
    route = effect.effect.route.replace("...}", "}").replace("{", "<").replace("}", ">")
    return f"this request has the effect {effect.effect.name}, which is checked as `{route}`, and there {detail}"


def access_request(
    request: Request,
    place: NamespacePath,
    token: AuthenticatedToken,
    operation: Operation,
    *,
    sudo: bool = False,
    now: datetime | None = None,
    settled: bool = False,
    fields: Mapping[str, Field] | None = None,
) -> AccessRequest:
    """Build a policy query. The path is relative to the token's namespace; as in Vault, a list path ends in "/"."""
    path = place.scope.path.removeprefix(token.scope.path) + place.path
    if operation is Operation.LIST:
        path = path.removesuffix("/") + "/"
    wrap_s = request.wrap_ttl_s or None
    return AccessRequest(
        path, operation, request.data, sudo, wrap_s, request.remote_address, now, settled, fields or {}
    )
