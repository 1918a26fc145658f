"""Admission: resolves a request's namespace and route, authenticates it, and checks its policies.

    Call -> locate -> Target -> identify -> token -> route -> Admitted

It runs in the request's own transaction, so every record that it depends on is a precondition of the request's writes.
"""

import dataclasses
from collections.abc import Awaitable, Container, Mapping, Sequence
from contextlib import suppress
from datetime import datetime
from functools import partial
from typing import Any

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.core import tokens
from holdfast.core.binary.translation import PLUGIN_AUTH
from holdfast.core.drill import check_not_drill
from holdfast.core.identity import with_identity
from holdfast.core.imports.access import check_import_operation, check_importer
from holdfast.core.imports.state import Phase, import_state
from holdfast.core.mounts import read_forms
from holdfast.core.mounts.moved_keys import follow_moves
from holdfast.core.mounts.moved_secrets import explain_unrouted_read
from holdfast.core.mounts.router import MatchedPath, Route, Router
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import find_mount_table, mount_table
from holdfast.core.mounts.vault_rights import vault_rights
from holdfast.core.namespaces import NamespacePath, api_lock
from holdfast.core.namespaces.table import Namespaces, stored_namespaces
from holdfast.core.network.guard import NETWORK_DENIAL, NetworkGuard
from holdfast.core.pipeline.allowlist import is_listed
from holdfast.core.pipeline.call import Admitted, Call, CallKind, HandOver, Target
from holdfast.core.pipeline.contexts import Contexts, view_of
from holdfast.core.pipeline.credentials import CREDENTIAL_ROUTES, locate_credential
from holdfast.core.pipeline.delegation import CallerDelegate, count_step
from holdfast.core.pipeline.effect_guard import RoutedRequest, access_request
from holdfast.core.pipeline.failures import attribute_to_route
from holdfast.core.pipeline.filtered_lists import with_filter
from holdfast.core.pipeline.final_slash import check_final_slash
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.internal.batch_reads import BatchHandler
from holdfast.core.policy import Policy
from holdfast.core.policy.acl import AccessRequest
from holdfast.core.policy.approval_secrets import check_unchanged
from holdfast.core.policy.approvals import PendingRequest, requester_token
from holdfast.core.policy.evaluation import NOT_GRANTED, Evaluator, Outcome, access_in_vault_mode, operation_spec
from holdfast.core.policy.guard import check_authorization, enforce_conditions, without_handler
from holdfast.core.policy.store import StoredPolicies
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.reads.decision_cache import BatchRoute, DecisionCache, Session, find_decision
from holdfast.core.request import Operation, Request, Response
from holdfast.core.tokens import AuthenticatedToken, global_store
from holdfast.core.tokens.batch import BATCH_PREFIX, BatchTokens
from holdfast.core.tokens.cubbyhole import cubbyhole_of
from holdfast.core.vault_mode_setting import is_vault_mode
from holdfast.proto.errors import (
    DENIED_BY_POLICIES,
    NO_ROUTE,
    FailedPrecondition,
    Fatal,
    HoldfastError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unimplemented,
)
from holdfast.storage.transaction import Transaction

_PUTS = (Operation.UPDATE, Operation.CREATE)
"""Operations that resolve to a create or an update, depending on whether the target exists."""

_CACHEABLE = (CallKind.CLIENT, CallKind.HANDED_OVER, CallKind.FORWARDED_READ, CallKind.STREAM)

_NOT_ALLOWED = (
    "permission denied: the token's policies do not allow this request. Ask an administrator for a policy that does;"
    " sys/capabilities-self shows what the token may do at a path"
)
_GRANTED_IN_VAULT_MODE = (
    "The token has the capabilities that this path needs in Vault mode, which is off:"
    " see `holdfast operator vault-mode`"
)

_SESSION_BYTES = 2500
"""The approximate size of the data cached per token with a small entity, excluding the token's own entry."""


@dataclasses.dataclass(kw_only=True, eq=False, repr=False)
class Admission:
    """Authenticates, routes and authorizes requests. Raises HandOver for a remote call that needs the leader."""

    node_id: str
    router: Router
    policy: Policy
    batch: BatchTokens
    decision_cache: DecisionCache
    contexts: Contexts
    network: NetworkGuard
    runtime: Runtime
    rate_limiter: RateLimiter | None = None

    async def admit(self, call: Call, txn: Transaction) -> Admitted:
        """Run all stages of admission, unless their decision is cached."""
        is_cacheable = call.kind in _CACHEABLE
        if is_cacheable and (admitted := await self.admit_cached(call, txn, self.runtime.now())) is not None:
            return admitted
        target = await self.locate(call, txn)
        token = await self.identify(target)
        if is_cacheable and (admitted := await self.admit_cached(call, txn, self.runtime.now())) is not None:
            return admitted  # only the token was not cached, as after each renewal
        return await self.route(target, token)

    async def admit_cached(self, call: Call, txn: Transaction, now: datetime) -> Admitted | None:
        """Admit a request by a cached decision. Raises InvalidArgument for invalid parameters.

        Return None on a cache miss, if a create has since become an update or vice versa, and if the request's spelling
        must be checked.
        """
        request = call.request
        if request.has_final_slash:
            return None
        if (session := self.decision_cache.find_session(request, txn.cache_get, now)) is None:
            return None
        if call.is_remote and _renews_by_plugin(request, session.token):
            raise HandOver
        for operation in _PUTS if request.operation in _PUTS else (request.operation,):
            if (decision := find_decision(request, txn.cache_get, session, operation)) is None:
                continue
            self.decision_cache.on_authorized(session.token, now)
            place, match = decision.locate(request.path)
            target = Target(call, txn, place, match, decision.vault_mode)
            defaults = decision.defaults
            call.trail.resume(decision.audit_context_for(session, request, place))
            is_bare = defaults is not None and not request.data
            call.route = route = match.route(decision.spec, defaults or {}) if is_bare else self._routed(target)
            context = self.context_of(RoutedRequest(request, target, route, session.token), decision.auth_mounts, now)
            if operation not in _PUTS or await self._effective_operation(txn, route, context) is operation:
                return Admitted(target, session.token, route, _with_sudo(context) if decision.has_sudo else context)
        return None

    async def locate(self, call: Call, txn: Transaction) -> Target:
        """Find the request's namespace and path. Raises PermissionDenied if a network rule denies it."""
        vault_mode = await is_vault_mode(txn)
        await call.trail.prepare(txn)
        namespaces = await stored_namespaces(txn)
        place = namespaces.locate_request(call.request)
        return await self._target_at(call, txn, namespaces, place, vault_mode=vault_mode)

    async def relocate(self, target: Target, txn: Transaction) -> Target:
        """Find a request's namespace and path in another state, whose audit devices must not be used."""
        namespaces = await stored_namespaces(txn)
        place = namespaces.locate_request(target.call.request)
        return await self._target_at(target.call, txn, namespaces, place, vault_mode=target.vault_mode)

    async def _target_at(
        self, call: Call, txn: Transaction, namespaces: Namespaces, place: NamespacePath, *, vault_mode: bool
    ) -> Target:
        call.trail.namespace_path = place
        found = await self._find(call, txn, place, call.request.operation, vault_mode=vault_mode)
        await call.trail.note_route(txn, found)
        is_guarded = call.kind is not CallKind.INTERNAL and await self.network.has_rules(txn, namespaces, place.scope)
        target = Target(call, txn, place, found, vault_mode, is_guarded)
        if is_guarded:
            await self._check_network(target, place.path, found)
        return target

    async def _find(
        self, call: Call, txn: Transaction, place: NamespacePath, operation: Operation, *, vault_mode: bool = False
    ) -> MatchedPath | HoldfastError:
        """Return the matched path or the routing error. A remote call must match a route on the allowlist."""
        try:
            if place.missing:
                raise NotFound("no such namespace: see `holdfast namespace list`", details=NO_ROUTE)
            table = await mount_table(txn, place.scope)
            found = self.router.find(table, place.path, operation, place.scope, vault_mode=vault_mode)
        except (NotFound, Unimplemented) as error:  # a worker process loads only some engines
            if call.is_remote:
                raise HandOver from None
            if operation.writes or place.missing or isinstance(error, Unimplemented):
                return error
            return explain_unrouted_read(await find_mount_table(txn, place.scope), place.path, error)
        if call.is_remote and not is_listed(found.endpoint, operation):
            raise HandOver
        return found

    async def _check_network(self, target: Target, path: str, found: MatchedPath | HoldfastError) -> None:
        """Raise PermissionDenied if a network rule denies the client's address access to a path or to its objects.

        found: its captures name the objects, such as `secret/app` for `secret/data/app`.
        """
        effects = self.contexts.effects
        objects = effects.object_paths(found, found.fields.values()) if isinstance(found, MatchedPath) else ()
        if not await self.network.allows(target, path, objects, report=True):
            raise PermissionDenied(f"permission denied: {NETWORK_DENIAL}")

    async def authenticate(self, call: Call, txn: Transaction) -> AuthenticatedToken:
        """Run `locate` and `identify`."""
        return await self.identify(await self.locate(call, txn))

    async def identify(self, target: Target) -> AuthenticatedToken:
        """Return the caller's token, or NOBODY on a path that requires none.

        Raises Unauthenticated. Raises PermissionDenied if the token's entity is disabled or deleted, or if the target
        namespace is outside the token's namespace. Raises Unavailable while an import is incomplete.
        """
        call = target.call
        txn = target.txn
        place = target.namespace_path
        token = tokens.NOBODY
        state = await import_state(txn)
        if state.phase is Phase.IMPORTING and call.kind is not CallKind.INTERNAL:
            importer = None
            with suppress(Unauthenticated):
                importer = await self.recognize(call, txn)
            check_importer(state, importer, call.request.path)
        if not (call.kind is CallKind.INTERNAL or _needs_no_token(target)):
            session = await self._session(call, txn)
            token = tokens.check(session.token, now=self.runtime.now(), remote_address=call.request.remote_address)
            if call.is_remote and (token.entry.num_uses or _renews_by_plugin(call.request, token)):
                raise HandOver
            call.trail.token = token.entry
            call.trail.identity_policies = session.identity_policies
            call.trail.record_caller(session.describe)
            if not token.scope.contains(place.scope):
                raise PermissionDenied(
                    "permission denied: the requested namespace is outside the token's namespace; use a token"
                    " from that namespace or from one of its parents"
                )
        if not api_lock.unlocks(place.path):
            (await stored_namespaces(txn)).check_open(place.scope)
        return token

    async def _session(self, call: Call, txn: Transaction) -> Session:
        try:
            if isinstance(call.approval, PendingRequest):  # the request's token is not the requester's
                return await self._begin_session(txn, await self.recognize(call, txn))
            return await self.session_of(call.request.token, txn)
        except PermissionDenied:  # the entity is disabled or deleted; an invalid token is reported first
            call.trail.token = (await self.recognize(call, txn)).entry
            raise

    def session_of(self, token: str, txn: Transaction) -> Awaitable[Session]:
        """Return a token with its identity, even if it has expired. Raises Unauthenticated and PermissionDenied."""
        key = self.decision_cache.token_key(token)
        return txn.cached(key, partial(self._load_session, token), extra_bytes=_SESSION_BYTES)

    async def _load_session(self, token: str, txn: Transaction) -> Session:
        return await self._begin_session(txn, await self._look_up_token(token, txn))

    async def _begin_session(self, txn: Transaction, token: AuthenticatedToken) -> Session:
        token = await with_identity(txn, token)
        if isinstance(self.policy, StoredPolicies):
            return Session(token, await self.policy.decision_key(txn, token))
        return Session(token, token)  # another implementation may decide by any property of the token

    async def recognize(self, call: Call, txn: Transaction) -> AuthenticatedToken:
        """Return the request's token, or the requester's token for a request that awaited approval. Policies are not
        checked.

        Raises Unauthenticated, and FailedPrecondition if the request waited too long.
        """
        request = call.request
        if isinstance(call.approval, PendingRequest):
            return await requester_token(txn, call.approval, request.remote_address, self.runtime.now())
        key = self.decision_cache.token_key(request.token)
        if (session := txn.cache_get(key)) is not None:
            token = session.token
        else:
            token = await txn.cached(("token", key), partial(self._look_up_token, request.token), intermediate=True)
        return tokens.check(token, now=self.runtime.now(), remote_address=request.remote_address)

    async def _look_up_token(self, token: str, txn: Transaction) -> AuthenticatedToken:
        """Return a stored token, expired or not. Raises Unauthenticated."""
        lookup = self.batch.authenticate if token.startswith(BATCH_PREFIX) else tokens.authenticate
        scope = (await stored_namespaces(txn)).scope_of_token(token)
        mounted = (await mount_table(txn, scope)).auth_uuids
        found = await lookup(await global_store.find_store(txn, scope, token), token, mounted=mounted, scope=scope)
        if found is None:
            raise Unauthenticated(tokens.INVALID_TOKEN_MESSAGE)  # raise, so that invalid tokens are never cached
        return found

    async def _follow_credential(self, target: Target, token: AuthenticatedToken) -> Target:
        """Move a request to the namespace of the token or lease that it names, under that namespace's restrictions."""
        call = target.call
        txn = target.txn
        if not isinstance(target.match, MatchedPath) or target.match.endpoint not in CREDENTIAL_ROUTES:
            return target
        if call.kind is CallKind.DELEGATED:  # a dry run has placeholders instead of credentials
            return target
        try:
            route = self._routed(target)
        except HoldfastError:
            return target  # `route` reports it, if the caller is authorized
        place = await locate_credential(txn, route, target.namespace_path, token, self.policy, self.runtime.now())
        if place.scope == target.namespace_path.scope:
            return target
        namespaces = await stored_namespaces(txn)
        moved = await self._target_at(call, txn, namespaces, place, vault_mode=target.vault_mode)
        namespaces.check_open(place.scope)
        request = msgspec.structs.replace(call.request, namespace=place.scope.path, path=place.path)
        await count_step(self.rate_limiter, call, txn, request)
        return msgspec.structs.replace(moved, moved_from=target.namespace_path.scope)

    async def route(self, target: Target, token: AuthenticatedToken) -> Admitted:
        """Route and authorize a request. An unauthorized caller learns nothing about namespaces or mounts."""
        target = await self._follow_credential(target, token)
        call = target.call
        txn = target.txn
        request = target.call.request
        try:
            admitted, operation = await self._resolve(target, token)
        except Fatal:
            raise
        except HoldfastError as error:
            attribute_to_route(error, target)
            if token is not tokens.NOBODY:
                await self._authorize_invalid(target, token)
            raise
        route = admitted.route
        state = await import_state(txn)
        if route.spec.imports:
            check_import_operation(state, token)
            await check_not_drill(txn, "keeps the import paths closed")
            return admitted
        # During an import, all root tokens would share a decision. Only the leader may ask a plugin what exists.
        is_shared = state.phase is not Phase.IMPORTING and not route.is_binary
        if admitted.is_public:
            if is_shared and operation is Operation.UPDATE and not (request.token or route.fields or route.spec.reads):
                self.decision_cache.put(admitted, operation, same_for_siblings=False)  # there are few such paths
            return admitted
        if route.path_spec.every_token:
            return admitted
        outcome = await self.authorize(target, token, operation)
        if not (decisions := outcome.decisions):
            return admitted
        if outcome.has_sudo:
            admitted = Admitted(target, token, route, _with_sudo(admitted.context))
        if outcome.list_filters:
            shows = self.contexts.effects.entry_filter(target, token, outcome.list_filters)
            admitted = msgspec.structs.replace(admitted, route=with_filter(route, shows), is_filtered=True)
        if call.kind is CallKind.AUTHORIZATION:
            admitted = without_handler(admitted)
        if call.kind in (CallKind.STREAM, CallKind.DELEGATED) or call.approval is not None:
            check_authorization(call.approval, decisions, operation.value)
        if not all(one.allowed for one in decisions):
            if call.is_remote:  # MFA codes and approvals
                raise HandOver
            node_id = request.forwarded_by or self.node_id
            random = self.runtime.random_bytes
            return await enforce_conditions(admitted, decisions, operation.value, node_id=node_id, random_bytes=random)
        if call.kind not in _CACHEABLE or route.spec.delegates or not is_shared or admitted.is_filtered:
            return admitted
        if outcome.effects and not operation.writes:
            return admitted  # the audit entries of cached reads have no effects
        if not (route.path_spec.caseless or any(one.deciding is None or one.deciding.conditional for one in decisions)):
            is_plain = not outcome.effects and operation is not Operation.LIST  # a list path is itself a folder
            is_uniform = is_plain and all(decision.same_for_siblings for decision in decisions)
            same_for_siblings = is_uniform and self.router.same_for_siblings(route)
            if route.spec.read_batch is not None:
                await self._cache_for_batches(admitted, route.spec.read_batch, same_for_siblings=same_for_siblings)
            else:
                self.decision_cache.put(admitted, operation, same_for_siblings=same_for_siblings)
        return admitted

    async def _cache_for_batches(self, admitted: Admitted, handler: BatchHandler, *, same_for_siblings: bool) -> None:
        """Cache the decision of a read together with its network rules, and with whether rate limits apply."""
        target = admitted.target
        if target.is_guarded:
            if target.call.network_rule_counted or self.network.open_until:
                return  # each read that a rule would deny is reported
            same_for_siblings &= not await self.network.has_rules_within(target, admitted.route.mount_path)
        limiter = self.rate_limiter
        has_rate_limits = limiter is not None and not await limiter.idle(target.txn, target.call.request)
        batch = BatchRoute.of(admitted, handler, has_rate_limits=has_rate_limits)
        self.decision_cache.put(admitted, Operation.READ, same_for_siblings=same_for_siblings, batch=batch)

    async def _resolve(self, target: Target, token: AuthenticatedToken) -> tuple[Admitted, Operation]:
        """Return a request as it is admitted if its policies allow it, and its effective operation."""
        call = target.call
        txn = target.txn
        scope = target.namespace_path.scope
        call.route = route = self._routed(target)
        if route.mount is not None and not route.spec.imports:
            config = route.mount.config
            call.trail.clear_keys = config.audit_non_hmac_request_keys, config.audit_non_hmac_response_keys
        if call.request.has_final_slash:
            await check_final_slash(self.router, txn, call.request)
        if route.path_spec.own:
            if not token.hash:
                raise FailedPrecondition("batch tokens have no cubbyhole: use a service token")
            own = cubbyhole_of(token.scope, token.hash)
            route = msgspec.structs.replace(route, view_prefix=own, object_key=f"{own}/{route.path}")
        auth_mounts = (await mount_table(txn, scope)).auth_uuids
        if token.scope != scope:
            auth_mounts = auth_mounts | (await mount_table(txn, token.scope)).auth_uuids
        context = self.context_of(RoutedRequest(call.request, target, route, token), auth_mounts)
        if route.spec.delegates:
            delegate = CallerDelegate(target, partial(self._admit_delegated, token), self.rate_limiter)
            context = msgspec.structs.replace(context, delegate=delegate)
        operation = await self._effective_operation(txn, route, context)
        if route.is_binary:
            context = msgspec.structs.replace(context, operation=operation)
        call.trail.note_grant(operation)
        return Admitted(target, token, route, context), operation

    def _routed(self, target: Target) -> Route:
        if isinstance(target.match, HoldfastError):
            raise target.match
        return self.router.resolve(target.match, target.call.request)

    def context_of(
        self, routed: RoutedRequest, auth_mounts: Container[str] = (), now: datetime | None = None
    ) -> HandlerContext:
        """Build the context for the handler of a route."""
        return self.contexts.build(routed, auth_mounts, now or self.runtime.now(), partial(self._subrequest, routed))

    async def _effective_operation(self, txn: Transaction, route: Route, context: HandlerContext) -> Operation:
        """Return the effective operation. A write is an update if its target exists and a create otherwise."""
        if context.operation not in _PUTS:
            return context.operation
        exists = route.path_spec.exists
        target_exists = exists is None or await txn.read_uncached(exists(context, view_of(txn, route)))
        return Operation.UPDATE if target_exists else Operation.CREATE

    async def authorize(
        self, target: Target, token: AuthenticatedToken, operation: Operation, *, sudo: bool = False
    ) -> Outcome:
        """Evaluate a request's policies. Raises PermissionDenied, unless MFA or an approval can resolve the denial.

        sudo: require that capability, even if the route does not declare it.
        """
        found = target.match if isinstance(target.match, MatchedPath) else None
        access = self._access(target, operation, sudo=sudo)
        evaluator = await self.contexts.effects.evaluator(target, token)
        outcome = await evaluator.evaluate(found, access, target.call.request.operation)
        if outcome.is_denied and not outcome.is_denied_elsewhere:
            if await self._vault_mode_would_grant(evaluator, found, access):
                raise PermissionDenied(f"{_NOT_ALLOWED}. {_GRANTED_IN_VAULT_MODE}", details=DENIED_BY_POLICIES)
            raise PermissionDenied(_NOT_ALLOWED, details=DENIED_BY_POLICIES)
        if outcome.decisions:
            self.decision_cache.on_authorized(token, self.runtime.now())
            target.call.trail.note_grant(operation, outcome.decisions[0], token.scope.id)
        if found is not None:
            await self.contexts.effects.enforce(target, found, outcome)
        return outcome

    async def _vault_mode_would_grant(
        self, evaluator: Evaluator, found: MatchedPath | None, access: AccessRequest
    ) -> bool:
        """Return whether a denied token has the capabilities that Vault requires on the route."""
        if evaluator.vault_mode or found is None:
            return False
        if vault_rights(found.endpoint) is None and not found.spec.caseless:
            return False
        in_vault = msgspec.structs.replace(evaluator, vault_mode=True)
        return (await in_vault.evaluate(found, access_in_vault_mode(found, access))).decision.allowed

    async def _authorize_invalid(self, target: Target, token: AuthenticatedToken) -> None:
        """Raise PermissionDenied unless the caller may learn why its request is invalid."""
        evaluator = await self.contexts.effects.evaluator(target, token)
        found = target.match if isinstance(target.match, MatchedPath) else None
        spec = operation_spec(found, target.call.request.operation)
        access = await self._access_of_invalid(target, token)
        outcome = await evaluator.evaluate(found if spec is not None and spec.delegates else None, access)
        target.call.trail.note_grant(access.operation)
        if outcome.is_denied:
            raise PermissionDenied(_NOT_ALLOWED, details=DENIED_BY_POLICIES)
        if outcome.decisions:
            self.decision_cache.on_authorized(token, self.runtime.now())
            target.call.trail.note_grant(access.operation, outcome.decision, token.scope.id)

    def _access(self, target: Target, operation: Operation, path: str = "", *, sudo: bool = False) -> AccessRequest:
        """Build the policy query for a request. path: replaces its own."""
        call = target.call
        access = access_request(call.request, path or target.namespace_path.path, operation, self.runtime.now())
        return msgspec.structs.replace(access, sudo=sudo, is_approved=call.approval is not None)

    async def _access_of_invalid(self, target: Target, token: AuthenticatedToken) -> AccessRequest:
        """Return the access that a caller needs to learn why its request is invalid.

        In Vault mode that is the access of a valid request, so a write may need "create" instead of "update".
        """
        found = target.match
        request = target.call.request
        operation = target.call.request.operation
        sudo = False
        if request.needs == read_forms.HEAD and tokens.ROOT_POLICY not in token.policies:
            raise PermissionDenied("permission denied: no capability allows a HEAD request: use GET")
        if isinstance(found, MatchedPath) and read_forms.names_folder(request.needs, found):
            return self._access(target, operation, f"{target.namespace_path.path}/")
        if target.vault_mode and isinstance(found, MatchedPath) and (spec := operation_spec(found, operation)):
            route = found.route(spec, {})
            sudo = found.spec.sudo
            if not found.spec.own:
                context = self.context_of(RoutedRequest(request, target, route, token))
                try:
                    operation = await self._effective_operation(target.txn, route, context)
                except Fatal:
                    raise
                except HoldfastError, KeyError:
                    pass  # the existence check itself failed, or needs a parameter, so the write counts as an update
        return self._access(target, operation, sudo=sudo)

    def consumes_use(self, target: Target) -> bool:
        """Return whether a read consumes a use of its token. Call `identify` first."""
        if (entry := target.call.trail.token) is None or not entry.num_uses:
            return False
        try:
            return not self._routed(target).path_spec.every_token
        except HoldfastError:
            return True

    async def _admit_delegated(self, token: AuthenticatedToken, call: Call, txn: Transaction) -> Admitted:
        """Route and authorize a request that a handler makes for its caller."""
        target = await self.locate(call, txn)
        record_caller(call, token)
        return await self.route(target, token)

    async def resume(self, call: Call, txn: Transaction, waiting: PendingRequest) -> Admitted:
        """Admit an approved request as its original requester, against the current state.

        call: the request that unwraps it. Raises the same errors as `identify` and `route`, and FailedPrecondition if
            the requester's token has expired or was revoked, or if the request's secret has changed.
        """
        request = waiting.request(call.request)
        if waiting.node not in ("", call.request.forwarded_by or self.node_id):
            raise FailedPrecondition(f"this request targets node {waiting.node}: unwrap it on that node, with -address")
        # An earlier evaluation may have recorded the request's entry already.
        call.trail.approved = trail = call.trail.approved or call.trail.another(request)
        target = await self.locate(Call(request, call.deadline, trail, approval=waiting), txn)
        admitted = await self.route(target, await self.identify(target))
        await trail.decision()
        is_reserved = call.wrapping_token is not None and bool(call.wrapping_token.entry.pending_use)
        await check_unchanged(txn, waiting.secret, admitted.route, waiting.operation, is_reserved=is_reserved)
        call.route = admitted.route
        return admitted

    async def _subrequest(
        self, parent: RoutedRequest, operation: Operation, path: str, data: Mapping[str, Any]
    ) -> Mapping[str, Any]:
        """Run a read-only request on another mount for a handler, with the caller's token and in the same
        transaction. This implements `HandlerContext.subrequest`."""
        request = msgspec.structs.replace(
            parent.request, operation=operation, path=path, data=dict(data), needs="", wrap_ttl_s=0, as_stored=False
        )
        trail = parent.target.call.trail
        place = NamespacePath(parent.target.namespace_path.scope, path)
        try:
            response = await self.run_subrequest(parent.target, parent.token, request, place)
        except HoldfastError as error:
            await trail.note_subrequest(request, place, error)
            raise
        await trail.note_subrequest(request, place, response)
        return response.data or {}

    async def run_subrequest(
        self, target: Target, token: AuthenticatedToken, request: Request, place: NamespacePath
    ) -> Response:
        """Authorize and run a read-only request in the transaction of `target`. The caller audits it.

        It follows a moved transit mount, if the token is allowed both the named path and the current one.
        """
        try:
            return await self._run_at(target, token, request, place)
        except (InvalidArgument, NotFound) as failure:
            send = partial(self._run_moved, target, token, request, place.scope)
            return await follow_moves(await mount_table(target.txn, place.scope), place.path, failure, send)

    async def _run_moved(
        self,
        target: Target,
        token: AuthenticatedToken,
        request: Request,
        scope: Scope,
        mount_path: str,
        inner: str,
        former_paths: Sequence[str],
    ) -> Response:
        """Run and audit a subrequest at a mount's current path, unless a rule for a former path denies it."""
        place = NamespacePath(scope, mount_path + inner)
        moved = msgspec.structs.replace(request, path=place.path)
        try:
            if isinstance(found := await self._find(target.call, target.txn, place, request.operation), HoldfastError):
                raise found
            for former in former_paths:
                await self._check_former_policies(target, token, request, NamespacePath(scope, former + inner))
                if target.is_guarded:
                    await self._check_network(target, former + inner, msgspec.structs.replace(found, mount_path=former))
            response = await self._run_at(target, token, moved, place)
        except HoldfastError as error:
            await target.call.trail.note_subrequest(moved, place, error)
            raise
        await target.call.trail.note_subrequest(moved, place, response)
        return response

    async def _check_former_policies(
        self, target: Target, token: AuthenticatedToken, request: Request, place: NamespacePath
    ) -> None:
        evaluator = await self._evaluator_at(target, token, place)
        decision = await evaluator.decide(access_request(request, place.path, request.operation, self.runtime.now()))
        if not decision.allowed and (place.path == request.path or decision.reason not in NOT_GRANTED):
            raise PermissionDenied("permission denied: a policy restricts a former path of the key's mount")

    async def _evaluator_at(self, target: Target, token: AuthenticatedToken, place: NamespacePath) -> Evaluator:
        return await self.contexts.effects.evaluator(msgspec.structs.replace(target, namespace_path=place), token)

    async def _run_at(
        self, target: Target, token: AuthenticatedToken, request: Request, place: NamespacePath
    ) -> Response:
        txn = target.txn
        operation = request.operation
        found = await self._find(target.call, txn, place, operation)
        evaluator = await self._evaluator_at(target, token, place)
        access = access_request(request, place.path, operation, self.runtime.now())
        outcome = await evaluator.evaluate(found if isinstance(found, MatchedPath) else None, access)
        if not outcome.decisions or (outcome.is_denied and not outcome.is_denied_elsewhere):
            raise PermissionDenied(_NOT_ALLOWED, details=DENIED_BY_POLICIES)
        if isinstance(found, HoldfastError):
            raise found
        await self.contexts.effects.enforce(target, found, outcome)
        if not outcome.decision.allowed:
            detail = outcome.decision.detail
            raise PermissionDenied(f"permission denied: {detail}, which this kind of request does not support")
        self.decision_cache.on_authorized(token, self.runtime.now())
        if target.is_guarded:
            await self._check_network(target, place.path, found)
        route = self.router.resolve(found, request)
        special = route.mount is None or route.path_spec.sudo or route.path_spec.caseless or route.spec.imports
        if special or route.is_binary or (operation.writes and not route.spec.reads):
            raise FailedPrecondition(
                "an engine can call another mount only for read-only operations that need no more than a policy grant"
            )
        if outcome.list_filters:
            route = with_filter(route, self.contexts.effects.entry_filter(target, token, outcome.list_filters))
        routed = RoutedRequest(request, target, route, token)
        savepoint = txn.savepoint()
        response = await route.spec.handler(self.context_of(routed), view_of(txn, route))
        if txn.written_bytes != savepoint.written_bytes:
            txn.roll_back(savepoint)  # the calling handler may catch the error and commit
            raise FailedPrecondition(
                "the object that this request needs from another mount does not exist yet: create it first"
            )
        return response


def _with_sudo(context: HandlerContext) -> HandlerContext:
    return msgspec.structs.replace(context, caller=dataclasses.replace(context.caller, sudo=True))


def _renews_by_plugin(request: Request, token: AuthenticatedToken) -> bool:
    return PLUGIN_AUTH in token.entry.renewal_data and request.path.endswith("token/renew-self")


def record_caller(call: Call, token: AuthenticatedToken) -> None:
    """Describe the caller in the audit entries of a located request that is made on its behalf."""
    call.trail.record_caller(Session(token, None).describe)


def _needs_no_token(target: Target) -> bool:
    if not isinstance(target.match, MatchedPath):
        return False
    spec = target.match.spec
    return spec.unauthenticated or (spec.token_optional and target.vault_mode and not target.call.request.token)
