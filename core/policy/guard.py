"""Enforces the policy conditions that need a write: MFA codes, which are single-use, and approvals.

The request's handler is replaced by one that checks these conditions first. An action or a stream is not a write, so it
first passes the same request to `Dispatcher.authorize`, which runs the checks with a no-op handler.
"""

import dataclasses
from collections.abc import Callable, Collection, Sequence

import msgspec

from holdfast.core.identity.context import identity_prefix
from holdfast.core.identity.mfa import factors
from holdfast.core.identity.mfa.codes import from_headers
from holdfast.core.identity.mfa.logins import WRONG_CODE_MESSAGE
from holdfast.core.identity.mfa.settings import EffectiveMfaSettings, Method
from holdfast.core.pipeline.call import Admitted, Call
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.policy.acl import Decision
from holdfast.core.policy.approval_secrets import find_secret_state
from holdfast.core.policy.approvals import PendingRequest, defer
from holdfast.core.policy.conditions import Conditions, Factor
from holdfast.core.tokens import AuthenticatedToken
from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.transaction import Transaction


class MfaProof(msgspec.Struct, frozen=True):
    """The proof that a request has passed MFA. methods: the methods that it passed."""

    methods: frozenset[str]

    def satisfies(self, factors: Sequence[Factor], methods: Collection[str]) -> bool:
        """Return whether this MFA proof suffices: no approvals are required and the given methods have been passed."""
        return not factors and self.methods.issuperset(methods)


class NeedsAuthorization(Exception):
    """The policies allow the request only after it passes MFA or is approved.

    proven: the MFA proof to attach to the request once its codes for the required methods have been verified.
    factors: the approvals that it requires.
    """

    def __init__(self, proven: MfaProof, factors: Sequence[Factor]) -> None:
        super().__init__()
        self.proven = proven
        self.factors = factors


async def _no_op(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (a handler)
    return Response()


def without_handler(admitted: Admitted) -> Admitted:
    """Return the request with a no-op handler, so that only its conditions are checked."""
    spec = dataclasses.replace(admitted.route.spec, handler=_no_op, writes=True, reads=False)
    return msgspec.structs.replace(admitted, route=msgspec.structs.replace(admitted.route, spec=spec))


def check_authorization(
    approval: PendingRequest | MfaProof | None, decisions: Sequence[Decision], operation: str
) -> None:
    """Raise NeedsAuthorization if a rule requires MFA or approval that the request has not yet obtained.

    Raises FailedPrecondition if the rules now require more than the request has obtained.
    """
    _, methods, approvals = _requirements(decisions, operation)
    if approval is None and (methods or approvals):
        raise NeedsAuthorization(MfaProof(frozenset(methods)), approvals)
    if approval is not None and not approval.satisfies(approvals, methods):
        raise FailedPrecondition(
            "the policies have changed and now require additional MFA or approval: send the request again"
        )


async def enforce_conditions(
    admitted: Admitted,
    decisions: Sequence[Decision],
    operation: str,
    *,
    node_id: str,
    random_bytes: Callable[[int], bytes],
) -> Admitted:
    """Return the request with a handler that enforces the MFA and approval conditions of the deciding rules.

    node_id: the node that received the request. Raises PermissionDenied if an MFA code is missing.
    """
    conditions, methods, approvals = _requirements(decisions, operation)
    call, txn = admitted.target.call, admitted.target.txn
    token, request = admitted.token, call.request
    if approvals and request.never_waits:  # before an MFA code is spent
        raise FailedPrecondition(
            "this request requires approval: send it without X-Holdfast-Approval to ask for that",
            details={"approval": "required"},
        )
    codes = await _codes(txn, token, call, methods)
    waits_s = min((item.waits_s for item in conditions if item.factors), default=0)
    handler, action = admitted.route.spec.handler, admitted.route.spec.action
    now = admitted.context.now  # `confirm_codes` must not refer to the call that holds it

    async def confirm_codes(other: Transaction) -> None:
        identity = other.view(identity_prefix(token.scope))
        for method, code in codes:
            await factors.confirm_code(identity, token.caller.entity_id, method, code, now)

    async def serve(ctx: HandlerContext, view: StorageView) -> Response:
        assert token.identity is not None or not codes
        for method, code in codes:
            identity = txn.view(identity_prefix(token.scope))
            if not await factors.verify_code(identity, ctx.caller.entity_id, method, code, ctx.now):
                return Response(refusal=WRONG_CODE_MESSAGE)
            call.confirm_codes = confirm_codes
        if not approvals:
            return await handler(ctx, view)
        pending = await defer(
            txn,
            request,
            token,
            approvals,
            methods,
            scope=ctx.scope,
            path=admitted.target.namespace_path.path,
            node="" if action is None or action.on_leader else node_id,
            secret=await find_secret_state(txn, admitted.route, request.operation),
            waits_s=waits_s,
            now=ctx.now,
            random_bytes=random_bytes,
        )
        if ctx.moved_from is None:
            return pending
        flag = f"-namespace={ctx.scope.path.rstrip('/') or 'root'}"
        warning = f"the request awaits approval in the namespace of its token or lease: approvers must use {flag}"
        return msgspec.structs.replace(pending, warnings=(warning,))

    spec = dataclasses.replace(admitted.route.spec, handler=serve, writes=True, reads=False)
    route = msgspec.structs.replace(admitted.route, spec=spec)
    return msgspec.structs.replace(admitted, route=route, awaits=tuple(approvals))


def _requirements(decisions: Sequence[Decision], operation: str) -> tuple[list[Conditions], list[str], list[Factor]]:
    """Return the conditions of the deciding rules, and the MFA methods and approvals that they require."""
    deciding = [decision.deciding for decision in decisions if decision.deciding is not None]
    conditions = [item for granted in deciding for item in granted.conditions]
    methods = [name for item in conditions for name in item.methods]
    approvals = [factor for item in conditions for factor in item.factors_for(operation)]
    approvals += [factor for decision in decisions for factor in decision.factors]  # for "sudo", or `allowed_as`
    return conditions, methods, list(dict.fromkeys(approvals))


async def _codes(
    txn: Transaction, token: AuthenticatedToken, call: Call, names: Sequence[str]
) -> list[tuple[Method, str]]:
    """Return each required MFA method once, with the code that the request supplies for it."""
    if not names:
        return []
    if token.identity is None:
        raise PermissionDenied(
            "permission denied: this request requires MFA, but the token has no entity; log in with an auth method"
        )
    settings, supplied = await EffectiveMfaSettings.of(txn, token.scope), from_headers(call.request.mfa)
    codes: dict[str, tuple[Method, str]] = {}
    for name in names:
        method = settings.method(name)
        if method is None:
            raise PermissionDenied("permission denied: the policy requires an MFA method that does not exist")
        code = supplied.of(method)
        if not code:
            raise PermissionDenied(
                f"permission denied: this request requires a code for the MFA method {method.display_name}: send it"
                f" as X-Vault-MFA, or with -mfa={method.display_name}:CODE",
                details={"mfa_method": method.display_name},
            )
        codes[method.id] = method, code
    return list(codes.values())
