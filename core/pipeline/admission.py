"""Admission: authenticates a request, resolves its namespace and route, and checks its policies.

It runs in the request's own transaction, so every record that it depends on is a precondition of the request's writes.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Container, Mapping
from datetime import datetime
from functools import partial
from typing import Any

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.core import tokens
from holdfast.core.drill import check_not_drill
from holdfast.core.identity import with_identity
from holdfast.core.imports.access import check_import_operation, check_importer
from holdfast.core.imports.state import Phase, import_state
from holdfast.core.mounts.router import MatchedPath, Route, Router, parse_parameters, with_nulls_cleared
from holdfast.core.mounts.table import NO_ROUTE, mount_table
from holdfast.core.namespaces import NamespacePath, Namespaces, api_lock
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.network.guard import NETWORK_DENIAL, NetworkGuard
from holdfast.core.pipeline.allowlist import is_listed
from holdfast.core.pipeline.call import Admitted, Call, HandOver
from holdfast.core.pipeline.contexts import Contexts, view_of
from holdfast.core.pipeline.delegation import CallerDelegate
from holdfast.core.pipeline.effect_guard import RESOLVABLE, RoutedRequest, access_request, wildcard_match
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.contract import Action
from holdfast.core.plugin.fields import Field
from holdfast.core.policy import Policy
from holdfast.core.policy.acl import AccessRequest, Decision, Reason
from holdfast.core.policy.approvals import PendingRequest, requester_token
from holdfast.core.policy.evaluation import NOT_GRANTED, operation_spec
from holdfast.core.policy.guard import check_authorization, enforce_conditions, without_handler
from holdfast.core.policy.rules import Capability
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.reads.decision_cache import CachedDecision, DecisionCache, OnAuthorized, Session
from holdfast.core.request import Operation, Request, Response
from holdfast.core.tokens import AuthenticatedToken
from holdfast.core.tokens.batch import BATCH_PREFIX, BatchTokens
from holdfast.core.tokens.cubbyhole import cubbyhole_of
from holdfast.core.vault_mode.state import is_vault_mode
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

_PUTS = (Operation.UPDATE, Operation.CREATE)
"""Operations that resolve to a create or an update, depending on whether the target exists."""

_SESSION_BYTES = 2500
"""The approximate size of the data cached per token with a small entity, excluding the token's own entry."""


class Admission:
    """Authenticates, routes and authorizes requests. contexts: builds the context for the handler.

    For a remote call, HandOver is raised if the request needs the leader's main process.
    """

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
        on_authorized: OnAuthorized,
        rate_limiter: RateLimiter | None = None,
    ) -> None:
        self._rate_limiter = rate_limiter
        self._node_id = node_id
        self.router = router
        self._policy = policy
        self._batch = batch
        self.decision_cache = DecisionCache(batch, on_authorized)
        self.contexts = contexts
        self._network = network
        self._runtime = runtime

    def clear_caches(self) -> None:
        """Clear all caches of decrypted data."""
        self._policy.clear_caches()
        self._network.clear_caches()

    async def identify(self, call: Call, txn: Transaction) -> AuthenticatedToken:
        """Authenticate the caller and set `call.namespace_path` to the request's namespace.

        Raises Unauthenticated. Raises PermissionDenied if the token's entity is disabled or deleted, or if the target
        namespace is outside the token's namespace. Raises Unavailable while an import is incomplete.
        """
        namespaces = await self._locate(call, txn)
        state = await import_state(txn)
        if state.phase is Phase.IMPORTING and not call.unauthenticated:
            check_importer(state, await self._valid_token(call, txn), call.request.path)
        call.is_public = call.unauthenticated or _needs_no_token(call)
        if call.is_public:
            self._check_lock(namespaces, call.namespace_path)
            return tokens.NOBODY
        session = await self._session(call, txn)
        token = tokens.check(session.token, now=self._runtime.now(), remote_address=call.request.remote_address)
        if call.is_remote and token.entry.num_uses:
            raise HandOver
        call.trail.token = token.entry
        call.trail.identity_policies = session.identity_policies
        call.trail.record_caller(session.describe)
        if not token.scope.contains(call.namespace_path.scope):
            raise PermissionDenied(
                "permission denied: the requested namespace is outside the token's namespace; use a token"
                " from that namespace or from one of its parents"
            )
        self._check_lock(namespaces, call.namespace_path)
        return token

    async def _valid_token(self, call: Call, txn: Transaction) -> AuthenticatedToken | None:
        try:
            return await self.recognize(call, txn)
        except Unauthenticated:
            return None

    async def _session(self, call: Call, txn: Transaction) -> Session:
        """Return the request's token with its identity and derived data, even if the token has expired.

        Raises the same errors as `identify`.
        """
        try:
            if isinstance(call.approval, PendingRequest):  # the request's token is not the requester's
                return await self._begin_session(txn, await self.recognize(call, txn))
            token = call.request.token
            key, load = self.decision_cache.token_key(token), partial(self._load_session, token)
            return await txn.cached(key, load, extra_bytes=_SESSION_BYTES)
        except PermissionDenied:  # the entity is disabled or deleted; an invalid token is reported first
            call.trail.token = (await self.recognize(call, txn)).entry
            raise

    async def _load_session(self, token: str, txn: Transaction) -> Session:
        return await self._begin_session(txn, await self._look_up_token(token, txn))

    async def _begin_session(self, txn: Transaction, token: AuthenticatedToken) -> Session:
        token = await with_identity(txn, token)
        if isinstance(self._policy, StoredPolicies):
            return Session(token, await self._policy.decision_key(txn, token))
        return Session(token, token)  # another implementation may decide by any property of the token

    async def _locate(self, call: Call, txn: Transaction) -> Namespaces:
        """Store the request's namespace and matched path in `call`. Raises PermissionDenied if a network rule denies
        it.
        """
        call.vault_mode = await is_vault_mode(txn)
        await call.trail.prepare(txn, vault_mode=call.vault_mode)
        namespaces = await stored_namespaces(txn)
        call.namespace_path = call.trail.namespace_path = namespaces.locate(call.request.namespace, call.request.path)
        call.match = found = await self._find(txn, call)
        _check_listed(call, found, call.request.operation)
        if call.vault_mode:
            await call.trail.note_route(txn, found)
        if not call.unauthenticated:
            await self._network.check(call, txn, namespaces)
            if call.guarded and isinstance(found, MatchedPath):
                await self._check_network(call, txn, None, found)
        return namespaces

    async def _check_network(self, call: Call, txn: Transaction, path: str | None, found: MatchedPath) -> None:
        """Raise PermissionDenied if a network rule denies the client's address access to `path` or to its objects.

        path: None to check only the objects.
        found: the request's matched route. Its captures name the objects, such as `secret/app` for `secret/data/app`.
        """
        objects = self.contexts.effects.object_paths(found, found.fields.values())
        if not await self._network.allows(call, txn, path, objects, report=True):
            raise PermissionDenied(f"permission denied: {NETWORK_DENIAL}")

    async def recognize(self, call: Call, txn: Transaction) -> AuthenticatedToken:
        """Return the request's token, or the requester's token for a request that awaited approval. Policies are not
        checked.

        Raises Unauthenticated, and FailedPrecondition if the request waited too long.
        """
        if isinstance(call.approval, PendingRequest):
            return await requester_token(txn, call.approval, call.request.remote_address, self._runtime.now())
        token = call.request.token
        key = self.decision_cache.token_key(token)
        session: Session | None = txn.cache_get(key)
        if session is not None:
            known = session.token
        else:
            known = await txn.cached(("token", key), partial(self._look_up_token, token), intermediate=True)
        return tokens.check(known, now=self._runtime.now(), remote_address=call.request.remote_address)

    def has_session(self, request: Request, txn: Transaction) -> bool:
        """Return whether the request's token is cached and valid. If it is not, only `load_session` can tell."""
        return bool(request.token and self.decision_cache.find_session(request, txn.cache_peek, self._runtime.now()))

    async def load_session(self, call: Call, txn: Transaction) -> None:
        """Cache the session that the request will need. Raises Unauthenticated and PermissionDenied like `identify`."""
        session = await self._session(call, txn)
        tokens.check(session.token, now=self._runtime.now(), remote_address=call.request.remote_address)

    async def _look_up_token(self, token: str, txn: Transaction) -> AuthenticatedToken:
        """Return a stored token, expired or not. Raises Unauthenticated."""
        lookup = self._batch.authenticate if token.startswith(BATCH_PREFIX) else tokens.authenticate
        scope = (await stored_namespaces(txn)).scope_of_token(token)
        mounted = (await mount_table(txn, scope)).auth_uuids
        known = await lookup(txn.view(tokens.tokens_prefix(scope)), token, mounted=mounted, scope=scope)
        if known is None:
            raise Unauthenticated(tokens.INVALID_TOKEN_MESSAGE)  # raise, so that invalid tokens are never cached
        return known

    def _check_lock(self, namespaces: Namespaces, namespace_path: NamespacePath) -> None:
        if not api_lock.unlocks(namespace_path.path):
            namespaces.check_open(namespace_path.scope)

    async def permit(self, txn: Transaction, token: AuthenticatedToken, access: AccessRequest) -> Decision:
        """Raise PermissionDenied unless the token's policies allow the access without MFA or approval."""
        decision = await self._check_policies(txn, token, msgspec.structs.replace(access, now=self._runtime.now()))
        if not decision.allowed:
            raise PermissionDenied(f"permission denied: {decision.detail}, which this kind of request does not support")
        return decision

    async def _check_policies(self, txn: Transaction, token: AuthenticatedToken, access: AccessRequest) -> Decision:
        """Check the token's policies. Raise PermissionDenied, but return a denial that MFA or approval can resolve."""
        decision = await self._policy.decide(txn, token, access)
        if not decision.allowed and decision.reason not in RESOLVABLE:
            raise PermissionDenied(
                "permission denied: the token's policies do not allow this request. Request a policy that"
                " does; sys/why-denied shows which rule applied"
            )
        self.decision_cache.on_authorized(token, access.now or self._runtime.now())
        return decision

    async def admit(self, call: Call, txn: Transaction) -> Admitted:
        """Authenticate, route and authorize a request that may write."""
        admitted = (
            None if call.unauthenticated or call.request.authorize_only else await self.admit_cached_write(call, txn)
        )
        return admitted or await self.route(call, txn, await self.identify(call, txn))

    async def admit_cached_write(self, call: Call, txn: Transaction) -> Admitted | None:
        """Authorize a request that may write, using a cached authorization decision.

        Return None on a cache miss, or if a create has since become an update, or vice versa.
        """
        access, now = call.request.operation, self._runtime.now()
        for operation in _PUTS if access in _PUTS else (access,):
            if (cached := self.decision_cache.find(call.request, txn, now, operation)) is not None:
                admitted = self._admit_from_cache(call, txn, cached, now)
                if await self._effective_operation(txn, admitted.route, admitted.context) is operation:
                    return admitted
        return None

    async def decisions(
        self,
        call: Call,
        txn: Transaction,
        token: AuthenticatedToken,
        operation: Operation,
        *,
        sudo: bool = False,
        action: Action | None = None,
        fields: Mapping[str, Field] | None = None,
    ) -> list[Decision]:
        """Return the policy decisions for a request, which may still require MFA or approval.

        action: the requested action, if any. fields: the declared parameters. Raises PermissionDenied.
        """
        namespace_path, requested = call.namespace_path, operation
        if action is not None and action.alias_of:
            canonical = self._access_request(
                call, msgspec.structs.replace(namespace_path, path=action.alias_of), token, operation
            )
            if (await self._policy.decide(txn, token, canonical)).reason is Reason.DENIED:
                raise PermissionDenied("permission denied: a policy denies this operation under its canonical path")
        if action is not None and action.allowed_as is not None:
            operation, path = action.allowed_as
            namespace_path = msgspec.structs.replace(namespace_path, path=path)
        decision = await self._check_policies(
            txn, token, self._access_request(call, namespace_path, token, operation, sudo=sudo, fields=fields)
        )
        if call.vault_mode:
            call.trail.note_grant(requested, decision, token.scope.id)
        return [decision]

    async def action_effects(
        self, call: Call, txn: Transaction, token: AuthenticatedToken, operation: Operation, own: Decision
    ) -> list[Decision]:
        """Return the decisions for the effects of a node operation, which is not routed. Raises PermissionDenied."""
        found = call.match
        if not isinstance(found, MatchedPath) or operation not in found.spec.operations:
            return []
        route = found.route(found.spec.operations[operation], {})
        routed = RoutedRequest(call.request, call.namespace_path.scope, route, token, txn, call)
        return await self.contexts.effects.check_declared(routed, operation, own) or []

    async def route(
        self, call: Call, txn: Transaction, token: AuthenticatedToken, *, stream: bool = False, delegated: bool = False
    ) -> Admitted:
        """Route and authorize a request. An unauthorized caller learns nothing about namespaces or mounts.

        stream: the request opens a stream, so it cannot run the write that verifies MFA codes or starts an approval. If
            a policy requires either and the request has not obtained it, NeedsAuthorization is raised.
        delegated: the request is a step of another. It is checked like a stream, and its decision is not cached.
        """
        request, namespace_path = call.request, call.namespace_path
        try:
            route, context, operation = await self._resolve(call, txn, token)
        except Fatal:
            raise
        except HoldfastError:
            if not (call.is_public or await self._needs_no_grant(call, txn, token)):
                access = await self._access_of_invalid(call, txn, token)
                call.trail.note_grant(access.operation)
                call.trail.note_grant(access.operation, await self._check_policies(txn, token, access), token.scope.id)
            raise
        if route.spec.imports:
            check_import_operation(await import_state(txn), token)
            await check_not_drill(txn, "keeps the import paths closed")
            return Admitted(token, route, context)
        is_shared = (await import_state(txn)).phase is not Phase.IMPORTING  # all root tokens would share a decision
        if call.is_public:
            admitted = Admitted(token, route, context)
            if is_shared and operation is Operation.UPDATE and not (request.token or route.fields or route.spec.reads):
                self.decision_cache.put(
                    call, txn, admitted, operation, same_for_siblings=False
                )  # bounded by the number of such paths
            return admitted
        if route.path_spec.every_token or (route.spec.delegates and await self._needs_no_grant(call, txn, token)):
            return Admitted(token, route, context)
        sudo, fields = route.path_spec.sudo, route.spec.fields
        decisions = await self.decisions(
            call, txn, token, operation, sudo=sudo, action=route.spec.action, fields=fields
        )
        decision = decisions[0]
        if route.path_spec.caseless:
            lower = msgspec.structs.replace(namespace_path, path=route.mount_path + route.path.lower())
            decisions.append(
                await self._check_policies(
                    txn, token, self._access_request(call, lower, token, operation, sudo=sudo, fields=fields)
                )
            )
        routed = RoutedRequest(request, namespace_path.scope, route, token, txn, call)
        of_effects = await self.contexts.effects.check_declared(routed, operation, decision)
        decisions += of_effects or ()
        granting = [decision] if not of_effects or wildcard_match(routed, decision) is None else decisions
        if all(one.deciding is not None and Capability.SUDO in one.deciding.capabilities for one in granting):
            context = msgspec.structs.replace(context, caller=dataclasses.replace(context.caller, sudo=True))
        admitted = Admitted(token, route, context)
        if call.request.authorize_only:
            admitted = without_handler(admitted)
        if stream or delegated or call.approval is not None:
            check_authorization(call.approval, decisions, operation.value)
        if not all(one.allowed for one in decisions):
            if call.is_remote:  # MFA codes and approvals
                raise HandOver
            origin_node, random_bytes = call.request.forwarded_by or self._node_id, self._runtime.random_bytes
            return await enforce_conditions(
                call, txn, admitted, decisions, operation.value, node_id=origin_node, random_bytes=random_bytes
            )
        if call.request.authorize_only or delegated or route.spec.delegates or not is_shared:
            return admitted
        if of_effects is not None and not operation.writes:
            return admitted  # the audit entries of cached reads have no effects
        if not (route.path_spec.caseless or any(one.deciding is None or one.deciding.conditional for one in decisions)):
            same_for_siblings = (  # a list path is itself a folder
                of_effects is None
                and operation is not Operation.LIST
                and decision.same_for_siblings
                and self.router.same_for_siblings(route)
            )
            self.decision_cache.put(call, txn, admitted, operation, same_for_siblings=same_for_siblings)
        return admitted

    async def _access_of_invalid(self, call: Call, txn: Transaction, token: AuthenticatedToken) -> AccessRequest:
        """Return the access that a caller needs to learn why its request is invalid.

        In Vault mode that is the access of a valid request, so a write may need "create" instead of "update".
        """
        found, operation, sudo = call.match, call.request.operation, False
        if call.vault_mode and isinstance(found, MatchedPath) and (spec := operation_spec(found, operation)):
            route, sudo = found.route(spec, {}), found.spec.sudo
            if not found.spec.own:
                context = self.context_of(call, txn, route, token, ())
                try:
                    operation = await self._effective_operation(txn, route, context)
                except Fatal:
                    raise
                except (HoldfastError, KeyError):
                    pass  # the existence check itself failed, or needs a parameter, so the write counts as an update
        return self._access_request(call, call.namespace_path, token, operation, sudo=sudo)

    async def _needs_no_grant(self, call: Call, txn: Transaction, token: AuthenticatedToken) -> bool:
        """Return whether a request's operation declares `delegates`, and no rule grants or denies it."""
        operation = call.request.operation
        operations = call.match.spec.operations if isinstance(call.match, MatchedPath) else {}
        if operation not in operations or not operations[operation].delegates:
            return False
        access = self._access_request(call, call.namespace_path, token, operation)
        return (await self._policy.decide(txn, token, access)).reason in NOT_GRANTED

    async def _admit_delegated(self, parent: Call, token: AuthenticatedToken, call: Call, txn: Transaction) -> Admitted:
        """Route and authorize a request that the handler of `parent` makes for its caller."""
        call.trail.token, call.trail.identity_policies = parent.trail.token, parent.trail.identity_policies
        await self._locate(call, txn)
        return await self.route(call, txn, token, delegated=True)

    def _access_request(
        self,
        call: Call,
        namespace_path: NamespacePath,
        token: AuthenticatedToken,
        operation: Operation,
        *,
        sudo: bool = False,
        fields: Mapping[str, Field] | None = None,
    ) -> AccessRequest:
        """Build the policy query for a request."""
        now = self._runtime.now()
        return access_request(
            call.request,
            namespace_path,
            token,
            operation,
            sudo=sudo,
            now=now,
            settled=call.approval is not None,
            fields=fields,
        )

    async def resume(self, call: Call, txn: Transaction, waiting: PendingRequest) -> Admitted:
        """Admit an approved request as its original requester, against the current state.

        call: the request that unwraps it. Raises the same errors as `identify` and `route`, and FailedPrecondition if
            the requester's token has expired or was revoked.
        """
        request = waiting.request(call.request)
        if waiting.node not in ("", call.request.forwarded_by or self._node_id):
            raise FailedPrecondition(f"this request targets node {waiting.node}: unwrap it on that node, with -address")
        own = Call(request, call.deadline, call.trail.another(request))
        own.approval = waiting
        call.trail.approved = own.trail
        admitted = await self.route(own, txn, await self.identify(own, txn))
        await own.trail.decision()
        call.namespace_path, call.mount_type, call.ignored = own.namespace_path, own.mount_type, own.ignored
        return admitted

    def admit_cached(self, call: Call, txn: Transaction) -> Admitted | None:
        """Authorize and route a read from a cached authorization decision. Return None on a cache miss.

        Raises InvalidArgument for parameters that the operation does not accept.
        """
        now = self._runtime.now()
        cached = self.decision_cache.find(call.request, txn, now, call.request.operation)
        return None if cached is None else self._admit_from_cache(call, txn, cached, now)

    def _admit_from_cache(self, call: Call, txn: Transaction, cached: CachedDecision, now: datetime) -> Admitted:
        request = call.request
        token, route = cached.admitted.token, cached.admitted.route
        call.namespace_path, call.is_public = cached.namespace_path, route.path_spec.unauthenticated
        call.trail.resume(cached.audit_context)
        call.mount_type, call.vault_mode = route.mount_type, cached.admitted.context.vault_mode
        data, call.ignored = None if request.data else cached.defaults, ()
        if data is None:
            sent = request
            if call.vault_mode:
                sent = with_nulls_cleared(request, route.spec, route.path_spec, route.mount_path)
            data, call.ignored = parse_parameters(
                sent, route.spec.fields, route.endpoint, free_form=route.spec.free_form
            )
        compute = self.contexts.compute(call, route)
        subrequest = partial(self.subrequest, call, txn, token)
        context = self.contexts.from_cached(
            cached, request, txn, data=data, now=now, elsewhere=subrequest, compute=compute, call=call
        )
        return Admitted(token, route, context)

    async def _resolve(
        self, call: Call, txn: Transaction, token: AuthenticatedToken
    ) -> tuple[Route, HandlerContext, Operation]:
        """Return a request's route, handler context and effective operation."""
        route = self._routed(call)
        call.ignored, call.mount_type = route.ignored, route.mount_type
        if route.mount is not None and not route.spec.imports:
            config = route.mount.config
            call.trail.clear_keys = config.audit_non_hmac_request_keys, config.audit_non_hmac_response_keys
        if route.path_spec.own:
            if not token.hash:
                raise FailedPrecondition("batch tokens have no cubbyhole: use a service token")
            own = cubbyhole_of(token.scope, token.hash)
            route = msgspec.structs.replace(route, view_prefix=own, object_key=f"{own}/{route.path}")
        auth_mounts = (await mount_table(txn, call.namespace_path.scope)).auth_uuids
        if token.scope != call.namespace_path.scope:
            auth_mounts = auth_mounts | (await mount_table(txn, token.scope)).auth_uuids
        context = self.context_of(call, txn, route, token, auth_mounts)
        if route.spec.delegates:
            delegate = CallerDelegate(call, txn, partial(self._admit_delegated, call, token), self._rate_limiter)
            context = msgspec.structs.replace(context, delegate=delegate)
        operation = await self._effective_operation(txn, route, context)
        if call.vault_mode:
            call.trail.note_grant(operation)
        return route, context, operation

    async def _effective_operation(self, txn: Transaction, route: Route, context: HandlerContext) -> Operation:
        """Return the effective operation. A write is an update if its target exists and a create otherwise."""
        if context.operation not in _PUTS:
            return context.operation
        exists = route.path_spec.exists
        target_exists = exists is None or await txn.read_uncached(exists(context, view_of(txn, route)))
        return Operation.UPDATE if target_exists else Operation.CREATE

    async def _find(self, txn: Transaction, call: Call) -> MatchedPath | HoldfastError:
        """Return the matched path, or the error to report once the caller is authorized."""
        namespace_path = call.namespace_path
        if namespace_path.missing:
            return NotFound("no such namespace: see `holdfast namespace list`", details=NO_ROUTE)
        table = await mount_table(txn, namespace_path.scope)
        try:
            path, scope = namespace_path.path, namespace_path.scope
            return self.router.find(table, path, call.request.operation, scope, vault_mode=call.vault_mode)
        except (NotFound, Unimplemented) as error:
            return error

    def consumes_use(self, call: Call) -> bool:
        """Return whether a read consumes a use of its token. Call `identify` first."""
        if call.trail.token is None or not call.trail.token.num_uses:
            return False
        try:
            return not self._routed(call).path_spec.every_token
        except Fatal:
            raise
        except HoldfastError:
            return True

    def _routed(self, call: Call) -> Route:
        assert call.match is not None, "identify() must be called first"
        if isinstance(call.match, HoldfastError):
            raise call.match
        return self.router.resolve(call.match, call.request, vault_mode=call.vault_mode)

    def context_of(
        self, call: Call, txn: Transaction, route: Route, token: AuthenticatedToken, auth_mounts: Container[str]
    ) -> HandlerContext:
        """Build the context for the handler of a route."""
        subrequest = partial(self.subrequest, call, txn, token)
        return self.contexts.of(call, txn, route, token, auth_mounts=auth_mounts, elsewhere=subrequest)

    async def subrequest(
        self,
        call: Call,
        txn: Transaction,
        token: AuthenticatedToken,
        operation: Operation,
        path: str,
        data: Mapping[str, Any],
    ) -> Mapping[str, Any]:
        """Run a read-only request on another mount for a handler, with the caller's token and in the same
        transaction. This implements `HandlerContext.elsewhere`."""
        request = msgspec.structs.replace(
            call.request, operation=operation, path=path, data=dict(data), needs="", wrap_ttl_s=0, as_stored=False
        )
        namespace_path = msgspec.structs.replace(call.namespace_path, path=path)
        try:
            response = await self._run_subrequest(call, txn, token, request, namespace_path)
        except HoldfastError as error:
            await call.trail.note_subrequest(request, namespace_path, error)
            raise
        await call.trail.note_subrequest(request, namespace_path, response)
        return response.data or {}

    async def _run_subrequest(
        self, call: Call, txn: Transaction, token: AuthenticatedToken, request: Request, target: NamespacePath
    ) -> Response:
        operation = request.operation
        decision = await self.permit(txn, token, access_request(request, target, token, operation))
        try:
            found = self.router.find(await mount_table(txn, target.scope), target.path, operation, target.scope)
        except Unimplemented as error:  # a worker process loads only some engines
            _check_listed(call, error, operation)
            raise
        _check_listed(call, found, operation)
        if call.guarded:
            await self._check_network(call, txn, target.path, found)
        route = self.router.resolve(found, request, vault_mode=call.vault_mode)
        special = route.mount is None or route.path_spec.sudo or route.path_spec.caseless or route.spec.imports
        if special or (operation.writes and not route.spec.reads):
            raise FailedPrecondition(
                "an engine can call another mount only for read-only operations that need no more than a policy grant"
            )
        routed = RoutedRequest(request, target.scope, route, token, txn, call)
        if not all(
            one.allowed for one in await self.contexts.effects.check_declared(routed, operation, decision) or ()
        ):
            raise PermissionDenied(
                "permission denied: a subrequest cannot supply the MFA or approval that a rule requires"
            )
        context = msgspec.structs.replace(self.context_of(call, txn, route, token, ()), operation=operation)
        written_bytes = txn.written_bytes
        response = await route.spec.handler(context, view_of(txn, route))
        if txn.written_bytes != written_bytes:
            raise FailedPrecondition(
                "the object that this request needs from another mount does not exist yet: create it first"
            )
        return response


def _check_listed(call: Call, found: MatchedPath | HoldfastError, operation: Operation) -> None:
    """For a remote call, raise HandOver unless the route is on the allowlist."""
    if call.is_remote and not (isinstance(found, MatchedPath) and is_listed(found.endpoint, operation)):
        raise HandOver


def _needs_no_token(call: Call) -> bool:
    if not isinstance(call.match, MatchedPath):
        return False
    spec = call.match.spec
    return spec.unauthenticated or (spec.token_optional and call.vault_mode and not call.request.token)
