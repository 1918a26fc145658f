"""Builds a handler's inputs: its context (caller, parameters, time and services) and its storage view."""

from __future__ import annotations

from collections.abc import Container, Mapping
from datetime import datetime
from functools import partial
from typing import Any

import msgspec

from holdfast.cluster.runtime import Runtime
from holdfast.core.background.worker_pool import Memo, WorkerPool
from holdfast.core.mounts.router import Route
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces import NamespacePath
from holdfast.core.pipeline.call import Call
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.contract import AskElsewhere, Compute
from holdfast.core.plugin.times import LONGEST_TTL_S
from holdfast.core.policy import Policy
from holdfast.core.policy.acl import AccessRequest
from holdfast.core.policy.passwords import generate_password
from holdfast.core.reads.decision_cache import CachedDecision
from holdfast.core.request import Operation, Request
from holdfast.core.tokens import AuthenticatedToken
from holdfast.storage.transaction import Transaction


class Contexts:
    """Builds handler contexts. workers, unauthenticated, outside: the pools from which `compute` chooses."""

    def __init__(
        self,
        policy: Policy,
        *,
        workers: WorkerPool,
        outside: WorkerPool,
        unauthenticated: WorkerPool,
        runtime: Runtime,
        longest_ttl_s: int = LONGEST_TTL_S,
    ) -> None:
        self._policy = policy
        self._workers = workers
        self._outside = outside
        self._unauthenticated = unauthenticated
        self._runtime = runtime
        self._longest_ttl_s = longest_ttl_s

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
            certificates=call.request.certificates,
            compute=self.compute(call, route),
            auth_mounts=auth_mounts,
            allows=partial(self._allows, call.request, call.namespace_path.scope, txn, route, token),
            elsewhere=elsewhere,
            make_password=partial(generate_password, txn, call.namespace_path.scope, self._runtime.random_bytes),
            longest_ttl_s=self._longest_ttl_s,
            mount_ttl_s=route.mount.config.default_lease_ttl_s if route.mount else 0,
            mount_max_ttl_s=route.mount.config.max_lease_ttl_s if route.mount else 0,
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
    ) -> HandlerContext:
        """Build a handler context from a cached decision."""
        token, route, context = cached.admitted.known, cached.admitted.route, cached.admitted.context
        scope = cached.namespace_path.scope
        return msgspec.structs.replace(
            context,
            data=data,
            now=now,
            remote_address=request.remote_address,
            as_stored=request.as_stored,
            sorted_lists=request.lenient,
            vault_api=request.lenient,
            certificates=request.certificates,
            compute=compute or Memo(self._workers),
            allows=partial(self._allows, request, scope, txn, route, token),
            elsewhere=elsewhere,
            make_password=partial(generate_password, txn, scope, self._runtime.random_bytes),
        )

    def compute(self, call: Call, route: Route) -> Compute:
        """Choose the handler's worker pool: one each for external calls, unauthenticated and authenticated requests."""
        if route.spec.asks_outside:
            return call.compute(self._outside)
        return call.compute(self._unauthenticated if call.open else self._workers)

    async def _allows(
        self,
        request: Request,
        scope: Scope,
        txn: Transaction,
        route: Route,
        token: AuthenticatedToken,
        operation: Operation,
        path: str,
    ) -> bool:
        """Return whether the caller may perform another operation in the same mount (`HandlerContext.allows`)."""
        other = msgspec.structs.replace(request, operation=operation, data={}, wrap_ttl_s=0)
        namespace_path = NamespacePath(scope, route.mount_path + path)
        access = access_request(other, namespace_path, token, operation, now=self._runtime.now())
        return (await self._policy.decide(txn, token, access)).allowed


def access_request(
    request: Request,
    namespace_path: NamespacePath,
    token: AuthenticatedToken,
    operation: Operation,
    *,
    sudo: bool = False,
    now: datetime | None = None,
    settled: bool = False,
) -> AccessRequest:
    """Build a policy query. The path is relative to the token's namespace; as in Vault, a list path ends in "/"."""
    path = namespace_path.scope.path.removeprefix(token.scope.path) + namespace_path.path
    if operation is Operation.LIST:
        path = path.removesuffix("/") + "/"
    wrap_s = request.wrap_ttl_s or None
    return AccessRequest(path, operation, request.data, sudo, wrap_s, request.remote_address, now, settled)


def view_of(txn: Transaction, route: Route) -> StorageView:
    """Return the storage view for the handler of a route."""
    return txn if route.path_spec.tree else txn.view(route.view_prefix)
