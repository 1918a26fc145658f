"""What a rule wants of a request beside its capability and can only be had in a write: a code, which counts once, and
approvals, for which the request waits. The request is served as before, with a handler that sees to these first.

What is no write itself, an action or a stream, asks for leave before it begins: by the same request, served as any
other, whose handler does nothing (`Request.leave`)."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Collection, Sequence

import msgspec

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.mfa import factors
from holdfast.core.identity.mfa.codes import from_headers
from holdfast.core.identity.mfa.logins import WRONG
from holdfast.core.identity.mfa.settings import Method, Standing
from holdfast.core.pipeline.call import Admitted, Call
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.policy.acl import Decision
from holdfast.core.policy.approvals import Waiting, defer
from holdfast.core.policy.conditions import Conditions, Factor
from holdfast.core.tokens import Known
from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.transaction import Transaction


class Proven(msgspec.Struct, frozen=True):
    """What has its leave. methods: of the second factors that it has shown."""

    methods: frozenset[str]

    def settles(self, factors: Sequence[Factor], methods: Collection[str]) -> bool:
        """See Waiting."""
        return not factors and self.methods.issuperset(methods)


class NeedsLeave(Exception):
    """The policies allow it once it has its leave. proven: what it has shown then."""

    def __init__(self, proven: Proven) -> None:
        super().__init__()
        self.proven = proven


async def _nothing(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (a handler)
    return Response()


def leave_alone(admitted: Admitted) -> Admitted:
    """The request without what it asks for."""
    spec = dataclasses.replace(admitted.route.spec, handler=_nothing, writes=True, reads=False)
    return Admitted(admitted.known, msgspec.structs.replace(admitted.route, spec=spec), admitted.context)


def check_leave(settled: Waiting | Proven | None, decisions: Sequence[Decision], operation: str) -> None:
    """Raise NeedsLeave where a rule wants a code or approval, and FailedPrecondition where one wants more than what the
    request has shown or waited for."""
    _, methods, wanted = _wanted(decisions, operation)
    if settled is None and (methods or wanted):
        raise NeedsLeave(Proven(frozenset(methods)))
    if settled is not None and not settled.settles(wanted, methods):
        raise FailedPrecondition("the policies have changed and want more for this by now: ask again")


async def guarded(
    call: Call,
    txn: Transaction,
    admitted: Admitted,
    decisions: Sequence[Decision],
    operation: str,
    *,
    node_id: str,
    random_bytes: Callable[[int], bytes],
) -> Admitted:
    """The request with what the deciding rules want of it. node_id: of the node that a client asked. Raises
    PermissionDenied when a code is missing."""
    conditions, methods, wanted = _wanted(decisions, operation)
    known, request = admitted.known, call.request
    codes = await _codes(txn, known, call, methods)
    waits_s = min((one.waits_s for one in conditions if one.factors), default=0)
    handler, action = admitted.route.spec.handler, admitted.route.spec.action

    async def serve(ctx: HandlerContext, view: StorageView) -> Response:
        assert known.identity is not None or not codes
        for method, code in codes:
            identity = txn.view(identity_prefix(known.scope))
            if not await factors.prove(identity, ctx.caller.entity_id, method, code, ctx.now):
                return Response(refusal=WRONG)
        if not wanted:
            return await handler(ctx, view)
        return await defer(
            txn,
            request,
            known,
            wanted,
            methods,
            scope=ctx.scope,
            path=call.place.path,
            node="" if action is None or action.on_leader else node_id,
            waits_s=waits_s,
            now=ctx.now,
            random_bytes=random_bytes,
        )

    spec = dataclasses.replace(admitted.route.spec, handler=serve, writes=True, reads=False)
    return Admitted(known, msgspec.structs.replace(admitted.route, spec=spec), admitted.context)


def _wanted(decisions: Sequence[Decision], operation: str) -> tuple[list[Conditions], list[str], list[Factor]]:
    """The conditions of the deciding rules, and the methods and approvals among them."""
    deciding = [decision.deciding for decision in decisions if decision.deciding is not None]
    conditions = [one for granted in deciding for one in granted.conditions]
    methods = [name for one in conditions for name in one.methods]
    return conditions, methods, list(dict.fromkeys(one for c in conditions for one in c.factors_for(operation)))


async def _codes(txn: Transaction, known: Known, call: Call, names: Sequence[str]) -> list[tuple[Method, str]]:
    """The methods that are wanted, each once, with the codes that the request brings for them."""
    if not names:
        return []
    if known.identity is None:
        raise PermissionDenied("permission denied: this takes a second factor, and the token is nobody's: log in")
    standing, given = await Standing.of(txn, known.scope), from_headers(call.request.mfa)
    found: dict[str, tuple[Method, str]] = {}
    for name in names:
        method = standing.method(name)
        if method is None:
            raise PermissionDenied("permission denied: the policy wants a second factor by a method that is not there")
        code = given.of(method)
        if not code:
            raise PermissionDenied(
                f"permission denied: this takes a code of the second factor {method.shown}: send it as X-Vault-MFA, or"
                f" with -mfa={method.shown}:CODE"
            )
        found[method.id] = method, code
    return list(found.values())
