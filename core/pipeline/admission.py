"""Admission: who asks, in which namespace, what serves it, and whether the policies allow it. Evaluated in a request's
own transaction, so that everything it depended on is among the preconditions of what the request writes."""

from __future__ import annotations

import dataclasses
from collections.abc import Awaitable, Callable, Container, Mapping
from functools import partial
from typing import Any

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.core import tokens
from holdfast.core.identity import identified
from holdfast.core.mounts.router import MatchedPath, Route, Router, members_of
from holdfast.core.mounts.table import NO_ROUTE, mount_table
from holdfast.core.namespaces import Namespaces, Place, api_lock
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network.guard import NetworkGuard
from holdfast.core.pipeline.call import Admitted, Call
from holdfast.core.pipeline.contexts import Contexts, access_request, view_of
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.contract import Action
from holdfast.core.policy import Policy
from holdfast.core.policy.acl import AccessRequest, Decision, Reason
from holdfast.core.policy.approvals import Waiting, who_asked
from holdfast.core.policy.guard import check_leave, guarded, leave_alone
from holdfast.core.policy.rules import Capability
from holdfast.core.reads.decision_cache import CachedDecision, DecisionCache
from holdfast.core.request import Operation
from holdfast.core.tokens import Known
from holdfast.core.tokens.batch import BATCH_PREFIX, BatchTokens
from holdfast.core.tokens.cubbyhole import cubbyhole_of
from holdfast.proto.errors import (
    FailedPrecondition,
    Fatal,
    HoldfastError,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unimplemented,
)
from holdfast.storage.transaction import Transaction

_WAITS = (Reason.SECOND_FACTOR, Reason.APPROVAL)
"""What a request may bring, or wait for."""

_PUTS = (Operation.UPDATE, Operation.CREATE)
"""What a request for one of them may come to."""

_Recognises = Callable[..., Awaitable[Known | None]]


class Admission:
    """See the module. contexts: what handlers are given."""

    def __init__(
        self,
        node_id: str,
        router: Router,
        policy: Policy,
        *,
        batch: BatchTokens,
        contexts: Contexts,
        network: NetworkGuard,
        runtime: Runtime,
    ) -> None:
        self._node_id = node_id
        self.router = router
        self._policy = policy
        self._batch = batch
        self.kept = DecisionCache(batch)
        self.contexts = contexts
        self._network = network
        self._runtime = runtime

    def forget(self) -> None:
        """Drop everything decrypted that outlives a request."""
        self._policy.forget()
        self._network.forget()

    async def identify(self, call: Call, txn: Transaction) -> Known:
        """Who asks, and in which namespace (then `call.place`). Raises Unauthenticated, and PermissionDenied for a
        token whose entity is disabled or gone, or of a namespace that does not contain this one."""
        namespaces = await self._locate(call, txn)
        call.open = call.unauthenticated or (isinstance(call.found, MatchedPath) and call.found.spec.unauthenticated)
        if call.open:
            self._check_lock(namespaces, call.place)
            return tokens.NOBODY
        known = await self.recognize(call, txn)
        await call.trail.recognised(txn, known)
        if known.entry.entity_id:
            known = await txn.cached(("identified", known), lambda part: identified(part, known))
        call.trail.identity_policies = () if known.identity is None else known.identity.policies
        if not known.scope.contains(call.place.scope):
            raise PermissionDenied(
                "permission denied: the token is of a namespace that does not contain the one that is asked; use a"
                " token of that namespace or of one above it"
            )
        self._check_lock(namespaces, call.place)
        return known

    async def _locate(self, call: Call, txn: Transaction) -> Namespaces:
        """Where a request belongs and what serves it, in `call`. Raises PermissionDenied where a network rule does."""
        await call.trail.prepare(txn)
        namespaces = await stored_namespaces(txn)
        call.place = call.trail.place = namespaces.locate(call.request.namespace, call.request.path)
        if not call.unauthenticated:
            await self._network.check(call, txn, namespaces)
        call.found = await self._find(txn, call)
        return namespaces

    async def recognize(self, call: Call, txn: Transaction) -> Known:
        """Whose token a request has, or had when it began to wait, whatever it asks for. Raises Unauthenticated, and
        FailedPrecondition for one that has waited for too long."""
        if isinstance(call.settled, Waiting):
            return await who_asked(txn, call.settled, call.request.remote_address, self._runtime.now())
        token = call.request.token
        recognised = self._batch.recognised if token.startswith(BATCH_PREFIX) else tokens.recognised
        known = await txn.cached(self.kept.name_of(token), lambda part: self._recognised(part, token, recognised))
        return tokens.check(known, now=self._runtime.now(), remote_address=call.request.remote_address)

    async def _recognised(self, txn: Transaction, token: str, recognised: _Recognises) -> Known:
        scope = (await stored_namespaces(txn)).scope_of_token(token)
        mounted = (await mount_table(txn, scope)).auth_uuids
        known = await recognised(txn.view(tokens.tokens_prefix(scope)), token, mounted=mounted, scope=scope)
        if known is None:
            raise Unauthenticated(tokens.REFUSED)  # raised, so that an unauthenticated client has nothing kept
        return known

    def _check_lock(self, namespaces: Namespaces, place: Place) -> None:
        if not api_lock.unlocks(place.path):
            namespaces.check_open(place.scope)

    async def permit(self, txn: Transaction, known: Known, asked: AccessRequest) -> Decision:
        """Raises PermissionDenied unless the token's policies allow what is asked, as it is."""
        decision = await self._permitted(txn, known, msgspec.structs.replace(asked, now=self._runtime.now()))
        if not decision.allowed:
            raise PermissionDenied(f"permission denied: {decision.detail}, for which this request cannot wait")
        return decision

    async def _permitted(self, txn: Transaction, known: Known, asked: AccessRequest) -> Decision:
        """As `permit`, but for what a request may bring or wait for (see `guarded`)."""
        decision = await self._policy.decide(txn, known, asked)
        if not decision.allowed and decision.reason not in _WAITS:
            raise PermissionDenied(
                "permission denied: the token's policies do not allow this. Ask for a policy that does; who may use"
                " sys/why-denied can see which rule decided"
            )
        return decision

    async def admit(self, call: Call, txn: Transaction) -> Admitted:
        """Token, namespace, route and policy of a request that may write."""
        admitted = None if call.unauthenticated or call.request.leave else await self.again_unless_other(call, txn)
        return admitted or await self.route(call, txn, await self.identify(call, txn))

    async def again_unless_other(self, call: Call, txn: Transaction) -> Admitted | None:
        """As `again`, for a request that may write: None, too, when one makes what the other changed."""
        asked = call.request.operation
        for operation in _PUTS if asked in _PUTS else (asked,):
            if (kept := self._decided(call, txn, operation)) is not None:
                admitted = self._resumed(call, txn, kept)
                if await self._comes_to(txn, admitted.route, admitted.context) is operation:
                    return admitted
        return None

    async def decisions(
        self,
        call: Call,
        txn: Transaction,
        known: Known,
        operation: Operation,
        *,
        sudo: bool = False,
        action: Action | None = None,
    ) -> list[Decision]:
        """What the policies say of a request that they allow, but for what it may bring or wait for. action: which it
        asks for, if any. Raises PermissionDenied."""
        place = call.place
        if action is not None and action.alias_of:
            usual = self._asked(call, msgspec.structs.replace(place, path=action.alias_of), known, operation)
            if (await self._policy.decide(txn, known, usual)).reason is Reason.DENIED:
                raise PermissionDenied("permission denied: a policy denies this under its usual path")
        if action is not None and action.allowed_as is not None:
            operation, path = action.allowed_as
            place = msgspec.structs.replace(place, path=path)
        return [await self._permitted(txn, known, self._asked(call, place, known, operation, sudo=sudo))]

    async def route(self, call: Call, txn: Transaction, known: Known, *, stream: bool = False) -> Admitted:
        """Policy and route. stream: whether it is no write, whatever its policies want. Who may not do this learns
        nothing of the namespaces and mounts. Raises NeedsLeave for a stream."""
        request, place = call.request, call.place
        try:
            route, context, operation = await self._found(call, txn, known)
        except Fatal:
            raise
        except HoldfastError:
            if not call.open:
                await self._permitted(txn, known, self._asked(call, place, known, request.operation))
            raise
        if call.open:
            admitted = Admitted(known, route, context)
            if operation is Operation.UPDATE and not (request.token or route.fields or route.spec.reads):
                self.kept.keep(call, txn, admitted, operation, same_beside=False)  # as many as there are such paths
            return admitted
        if route.path_spec.every_token:
            return Admitted(known, route, context)
        sudo = route.path_spec.sudo
        decisions = await self.decisions(call, txn, known, operation, sudo=sudo, action=route.spec.action)
        decision = decisions[0]
        if route.path_spec.caseless:
            lower = msgspec.structs.replace(place, path=route.mount_path + route.path.lower())
            decisions.append(await self._permitted(txn, known, self._asked(call, lower, known, operation, sudo=sudo)))
        if decision.deciding is not None and Capability.SUDO in decision.deciding.capabilities:
            context = msgspec.structs.replace(context, caller=dataclasses.replace(context.caller, sudo=True))
        admitted = Admitted(known, route, context)
        if call.request.leave:
            admitted = leave_alone(admitted)
        if stream or call.settled is not None:
            check_leave(call.settled, decisions, operation.value)
        if not all(one.allowed for one in decisions):
            asked_at, random_bytes = call.request.forwarded_by or self._node_id, self._runtime.random_bytes
            return await guarded(
                call, txn, admitted, decisions, operation.value, node_id=asked_at, random_bytes=random_bytes
            )
        if call.request.leave:
            return admitted
        if not (decision.deciding is None or decision.deciding.conditional or route.path_spec.caseless):
            same_beside = (  # the path of a list is a folder itself
                operation is not Operation.LIST and decision.same_beside and self.router.same_beside(route)
            )
            self.kept.keep(call, txn, admitted, operation, same_beside=same_beside)
        return admitted

    def _asked(
        self, call: Call, place: Place, known: Known, operation: Operation, *, sudo: bool = False
    ) -> AccessRequest:
        """What the policies are asked about a request."""
        now = self._runtime.now()
        return access_request(
            call.request, place, known, operation, sudo=sudo, now=now, settled=call.settled is not None
        )

    async def resume(self, call: Call, txn: Transaction, waiting: Waiting) -> Admitted:
        """A request that has waited for approval, by whoever asked it, as things are now. call: that which unwraps it.
        Raises as `identify` and `route`, and FailedPrecondition when the token that asked has ended."""
        request = waiting.request(call.request)
        if waiting.node not in ("", call.request.forwarded_by or self._node_id):
            raise FailedPrecondition(f"this is about the node {waiting.node}: unwrap it there, with -address")
        own = Call(request, call.deadline, call.trail.another(request))
        own.settled = waiting
        admitted = await self.route(own, txn, await self.identify(own, txn))
        await own.trail.decision()
        call.place, call.mount_type, call.ignored = own.place, own.mount_type, own.ignored
        return admitted

    def again(self, call: Call, txn: Transaction) -> Admitted | None:
        """What `identify` and `route` would come to, if they came to it for an equal read before, and nothing that it
        depended on has changed; else None. Raises InvalidArgument for members that the operation does not take."""
        kept = self._decided(call, txn, call.request.operation)
        return None if kept is None else self._resumed(call, txn, kept)

    def _decided(self, call: Call, txn: Transaction, operation: Operation) -> CachedDecision | None:
        """The decision on an equal request that came to this operation, if it stands."""
        call.now = self._runtime.now()
        return self.kept.find(call.request, txn, self.kept.name_of(call.request.token), call.now, operation)

    def _resumed(self, call: Call, txn: Transaction, kept: CachedDecision) -> Admitted:
        request = call.request
        known, route = kept.admitted.known, kept.admitted.route
        call.place, call.open = kept.place, route.path_spec.unauthenticated
        call.trail.resume(kept.standing)
        call.mount_type = route.mount_type
        data, call.ignored = None if request.data else kept.defaults, ()
        if data is None:
            data, call.ignored = members_of(request, route.spec.fields, free_form=route.spec.free_form)
        assert call.now is not None, "set where the decision was found"
        compute = self.contexts.compute(call, route)
        ask = partial(self.subrequest, call, txn, known)
        context = self.contexts.again(kept, request, txn, data=data, now=call.now, elsewhere=ask, compute=compute)
        return Admitted(known, route, context)

    async def _found(self, call: Call, txn: Transaction, known: Known) -> tuple[Route, HandlerContext, Operation]:
        """What serves a request, and what it comes to: a write makes something or changes what is there."""
        route = self._routed(call)
        call.ignored, call.mount_type = route.ignored, route.mount_type
        if route.mount is not None:
            config = route.mount.config
            call.trail.clear_keys = config.audit_non_hmac_request_keys, config.audit_non_hmac_response_keys
        if route.path_spec.own:
            if not known.hash:
                raise FailedPrecondition("a token that is not stored has nothing of its own here: use a service token")
            own = cubbyhole_of(known.scope, known.hash)
            route = msgspec.structs.replace(route, view_prefix=own, object_key=f"{own}/{route.path}")
        assert call.mounts is not None, "what was found was found in them"
        auth_mounts: Container[str] = call.mounts.auth_uuids
        if known.scope != call.place.scope:
            auth_mounts = call.mounts.auth_uuids | (await mount_table(txn, known.scope)).auth_uuids
        context = self.context_of(call, txn, route, known, auth_mounts)
        return route, context, await self._comes_to(txn, route, context)

    async def _comes_to(self, txn: Transaction, route: Route, context: HandlerContext) -> Operation:
        """What is asked: a write makes something or changes what is there, whatever the caller calls it."""
        if context.operation not in _PUTS:
            return context.operation
        exists = route.path_spec.exists
        there = exists is None or await txn.look(exists(context, view_of(txn, route)))
        return Operation.UPDATE if there else Operation.CREATE

    async def _find(self, txn: Transaction, call: Call) -> MatchedPath | HoldfastError:
        """What serves a request's path; or why nothing does, for those who may know."""
        place = call.place
        if place.missing:
            return NotFound("there is no such namespace: see `holdfast namespace list`", details=NO_ROUTE)
        call.mounts = table = await mount_table(txn, place.scope)
        try:
            return self.router.find(table, place.path, call.request.operation, place.scope)
        except (NotFound, Unimplemented) as error:
            return error

    def takes_a_use(self, call: Call) -> bool:
        """Whether a read takes a use of its token. `identify` comes first."""
        if call.trail.token is None or not call.trail.token.num_uses:
            return False
        try:
            return not self._routed(call).path_spec.every_token
        except Fatal:
            raise
        except HoldfastError:
            return True

    def _routed(self, call: Call) -> Route:
        assert call.found is not None, "who asks comes first"
        if isinstance(call.found, HoldfastError):
            raise call.found
        return self.router.resolve(call.found, call.request)

    def context_of(
        self, call: Call, txn: Transaction, route: Route, known: Known, auth_mounts: Container[str]
    ) -> HandlerContext:
        """What the handler of a route is given."""
        ask = partial(self.subrequest, call, txn, known)
        return self.contexts.of(call, txn, route, known, auth_mounts=auth_mounts, elsewhere=ask)

    async def subrequest(
        self, call: Call, txn: Transaction, known: Known, operation: Operation, path: str, data: Mapping[str, Any]
    ) -> Mapping[str, Any]:
        """Run a read-only request on another mount for a handler, with the caller's token and in the same
        transaction. This implements `HandlerContext.elsewhere`."""
        request = msgspec.structs.replace(
            call.request, operation=operation, path=path, data=dict(data), needs="", wrap_ttl_s=0, as_stored=False
        )
        place = msgspec.structs.replace(call.place, path=path)
        await self.permit(txn, known, access_request(request, place, known, operation, now=self._runtime.now()))
        found = self.router.find(await mount_table(txn, place.scope), path, operation, place.scope)
        route = self.router.resolve(found, request)
        special = route.mount is None or route.path_spec.sudo or route.path_spec.caseless
        if special or (operation.writes and not route.spec.reads):
            raise FailedPrecondition(
                "an engine asks other mounts for what changes nothing and needs no more than a policy"
            )
        context = msgspec.structs.replace(self.context_of(call, txn, route, known, ()), operation=operation)
        written_bytes = txn.written_bytes
        response = await route.spec.handler(context, view_of(txn, route))
        if txn.written_bytes != written_bytes:
            raise FailedPrecondition("what was asked of another mount is not there yet: make it first")
        return response.data or {}
