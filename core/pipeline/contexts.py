"""Builds a handler's inputs: its context (caller, parameters, time and services) and its storage view."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Container, Mapping
from datetime import datetime
from functools import partial
from typing import Any

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.core.background.worker_pool import Memo, WorkerPool
from holdfast.core.mounts.router import Route
from holdfast.core.mounts.table import Kind
from holdfast.core.pipeline.call import Admitted, Call
from holdfast.core.pipeline.effect_guard import EffectGuard, RoutedRequest
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.contract import AskElsewhere, Compute
from holdfast.core.plugin.times import LONGEST_TTL_S
from holdfast.core.policy.passwords import generate_password
from holdfast.core.reads.decision_cache import CachedDecision
from holdfast.core.request import Operation, Request, Response
from holdfast.core.tokens import AuthenticatedToken
from holdfast.storage.transaction import Transaction


class Contexts:
    """Builds handler contexts.

    workers, unauthenticated, outside: the thread pools for authenticated requests, for unauthenticated requests and for
        calls to external servers.
    """

    def __init__(
        self,
        effects: EffectGuard,
        *,
        workers: WorkerPool,
        outside: WorkerPool,
        unauthenticated: WorkerPool,
        runtime: Runtime,
        longest_ttl_s: int = LONGEST_TTL_S,
        default_ttl_s: int = 0,
        api_url: str = "",
    ) -> None:
        self.effects = effects
        self._workers = workers
        self._outside = outside
        self._unauthenticated = unauthenticated
        self._runtime = runtime
        self._longest_ttl_s = longest_ttl_s
        self._default_ttl_s = default_ttl_s
        self._api_url = api_url

    def of(
        self,
        call: Call,
        txn: Transaction,
        route: Route,
        token: AuthenticatedToken,
        *,
        auth_mounts: Container[str],
        elsewhere: AskElsewhere,
    ) -> HandlerContext:
        """Build the context for the handler of a route."""
        routed = RoutedRequest(call.request, call.namespace_path.scope, route, token, txn, call)
        return HandlerContext(
            operation=call.request.operation,
            path=route.path,
            fields=route.fields,
            data=route.data,
            now=self._runtime.now(),
            random_bytes=self._runtime.random_bytes,
            options=route.options,
            caller=token.caller,
            wrap_ttl_s=call.request.wrap_ttl_s,
            scope=call.namespace_path.scope,
            remote_address=call.request.remote_address,
            as_stored=call.request.as_stored,
            sorted_lists=call.request.lenient,
            vault_api=call.request.lenient,
            vault_mode=call.vault_mode,
            certificates=_select_certificates(call.request, route),
            compute=self.compute(call, route),
            auth_mounts=auth_mounts,
            allows=partial(self.effects.allows, routed),
            effects=route.spec.effects,
            check_effect=partial(self.effects.denial, routed),
            elsewhere=elsewhere,
            make_password=partial(generate_password, txn, call.namespace_path.scope, self._runtime.random_bytes),
            longest_ttl_s=self._longest_ttl_s,
            default_ttl_s=self._default_ttl_s,
            api_url=self._api_url,
            mount_ttl_s=(route.mount.config.default_lease_ttl_s if route.mount else 0) or self._default_ttl_s,
            mount_max_ttl_s=route.mount.config.max_lease_ttl_s if route.mount else 0,
            mount_uuid=route.mount.uuid if route.mount else "",
        )

    def from_cached(
        self,
        cached: CachedDecision,
        request: Request,
        txn: Transaction,
        *,
        data: Mapping[str, Any],
        now: datetime,
        elsewhere: AskElsewhere,
        compute: Compute | None = None,
        call: Call | None = None,
        check_effect: Callable[..., Awaitable[str]] | None = None,
    ) -> HandlerContext:
        """Build a handler's context for a request whose authorization and routing came from the cache."""
        token, route, context = cached.admitted.token, cached.admitted.route, cached.admitted.context
        scope = cached.namespace_path.scope
        routed = RoutedRequest(request, scope, route, token, txn, call)
        return msgspec.structs.replace(
            context,
            data=data,
            now=now,
            remote_address=request.remote_address,
            as_stored=request.as_stored,
            sorted_lists=request.lenient,
            vault_api=request.lenient,
            certificates=_select_certificates(request, route),
            compute=compute or Memo(self._workers),
            allows=partial(self.effects.allows, routed),
            check_effect=check_effect or partial(self.effects.denial, routed),
            elsewhere=elsewhere,
            make_password=partial(generate_password, txn, scope, self._runtime.random_bytes),
        )

    def compute(self, call: Call, route: Route) -> Compute:
        """Choose the handler's worker pool: one each for external calls, unauthenticated and authenticated requests."""
        if route.spec.asks_outside:
            return call.compute(self._outside)
        return call.compute(self._unauthenticated if call.is_public else self._workers)


def view_of(txn: Transaction, route: Route) -> StorageView:
    """Return the storage view for the handler of a route."""
    return txn if route.path_spec.tree else txn.view(route.view_prefix)


def run_handler(txn: Transaction, admitted: Admitted) -> Awaitable[Response]:
    """Run the handler of an admitted request."""
    spec = admitted.route.spec
    response = spec.handler(admitted.context, view_of(txn, admitted.route))
    if admitted.context.operation is Operation.LIST and not (spec.writes or spec.reads):
        # A list is not a snapshot. Otherwise a long one would start over whenever one of its records changed, and a
        # wrapped one would have every record as a precondition. What authorized the request is still checked.
        return txn.unchecked(response)
    return response


def _select_certificates(request: Request, route: Route) -> tuple[str, ...]:
    """Return the client's certificate chain, unless the route is a secrets engine's: only auth methods verify it."""
    if request.certificates and route.mount is not None and route.mount.kind is Kind.SECRET:
        return ()
    return request.certificates
