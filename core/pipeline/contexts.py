"""Builds a handler's inputs: its context (caller, parameters, time and services) and its storage view."""

from collections.abc import Awaitable, Callable, Container, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from functools import partial

from holdfast.cluster.raft.consensus import Member
from holdfast.cluster.runtime import Runtime
from holdfast.core.fairness.queue import Tenant
from holdfast.core.identity.engine import IDENTITY_PATH
from holdfast.core.identity.names import find_names
from holdfast.core.mounts.router import Route
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Kind
from holdfast.core.outbound.caller import calling_for
from holdfast.core.outbound.threads import RequestThreads
from holdfast.core.pipeline.call import Admitted
from holdfast.core.pipeline.effect_guard import EffectGuard, RoutedRequest
from holdfast.core.pipeline.key_versions import find_key_version
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.times import LONGEST_TTL_S
from holdfast.core.plugin.internal.context import nobody
from holdfast.core.plugin.internal.contract import Subrequest
from holdfast.core.policy.passwords import generate_password
from holdfast.core.request import Operation, Response
from holdfast.core.scheduling.worker_pool import (
    UNAUTHENTICATED_NICE,
    Jobs,
    Memo,
    Runner,
    WorkerPool,
)
from holdfast.core.tokens import NOBODY, AuthenticatedToken
from holdfast.storage.transaction import Transaction


@dataclass(eq=False, repr=False)
class Contexts:
    """Builds handler contexts. It has a thread pool for each kind of request, so that no kind can delay another."""

    effects: EffectGuard
    runtime: Runtime
    longest_ttl_s: int = LONGEST_TTL_S
    default_ttl_s: int = 0
    api_url: str = ""
    members: Callable[[], Sequence[Member]] = tuple
    authenticated: WorkerPool = field(default_factory=WorkerPool)
    public: WorkerPool = field(default_factory=lambda: WorkerPool(name="password", nice=UNAUTHENTICATED_NICE))

    @property
    def ttls_s(self) -> tuple[int, int]:
        """The system's default and maximum TTL."""
        return self.default_ttl_s, self.longest_ttl_s

    def build(
        self, routed: RoutedRequest, auth_mounts: Container[str], now: datetime, subrequest: Subrequest
    ) -> HandlerContext:
        """Build the context for the handler of a route."""
        request = routed.request
        target = routed.target
        route = routed.route
        mount = routed.route.mount
        scope = target.namespace_path.scope
        random_bytes = self.runtime.random_bytes
        memo = self.memo(routed)
        return HandlerContext(
            operation=request.operation,
            path=route.path,
            fields=route.fields,
            data=route.data,
            now=now,
            random_bytes=random_bytes,
            options=route.options,
            caller=routed.token.caller,
            wrap_ttl_s=request.wrap_ttl_s,
            scope=scope,
            remote_address=request.remote_address,
            as_stored=request.as_stored,
            sorted_lists=request.vault_api,
            vault_api=request.vault_api,
            has_final_slash=request.has_final_slash,
            vault_mode=target.vault_mode,
            certificates=() if mount and mount.kind is Kind.SECRET else request.certificates,  # for auth methods
            compute=partial(memo.compute, request.path),
            generate=partial(memo.generate, target.txn),
            auth_mounts=auth_mounts,
            allows=partial(self.effects.allows, routed),
            allows_in_namespace=partial(self.effects.allows_in_namespace, routed),
            find_list_filter=partial(self.effects.find_list_filter, routed),
            effects=route.spec.effects,
            check_effect=partial(self.effects.denial, routed),
            elsewhere=subrequest,
            make_password=partial(generate_password, target.txn, scope, random_bytes),
            longest_ttl_s=self.longest_ttl_s,
            default_ttl_s=self.default_ttl_s or self.longest_ttl_s,
            token_ttl_s=self.default_ttl_s or min(self.longest_ttl_s, LONGEST_TTL_S),
            api_url=self._receiver_url(request.forwarded_by) if route.mount_path == IDENTITY_PATH else self.api_url,
            mount_ttl_s=(mount.config.default_lease_ttl_s if mount else 0) or self.default_ttl_s,
            mount_max_ttl_s=mount.config.max_lease_ttl_s if mount else 0,
            mount_uuid=mount.uuid if mount else "",
            moved_from=target.moved_from,
            explain_purge_hold=self.runtime.explain_purge_hold,
            check_substitution=partial(self.effects.substitution_denial, routed),
            find_key_version=partial(self._find_key_version, routed, now),
            find_names=partial(find_names, target.txn, routed.token.scope, scope),
        )

    async def _find_key_version(self, routed: RoutedRequest, now: datetime, key: str) -> int | None:
        context_of = partial(self.build, auth_mounts=(), now=now, subrequest=nobody)
        return await find_key_version(self.effects.router, context_of, routed, key)

    def _receiver_url(self, forwarded_by: str) -> str:
        """Return the URL of the node that the client called, so that forwarding does not change an OIDC issuer."""
        for member in self.members() if forwarded_by and self.api_url else ():
            if member.node_id == forwarded_by:
                return f"{self.api_url.partition('://')[0]}://{member.api_address}"
        return self.api_url

    def memo(self, routed: RoutedRequest) -> Memo:
        """Return the runner and the results of a request's expensive calls."""
        call = routed.target.call
        if call.memo is None:
            tenant = tenant_of(routed.target.namespace_path.scope, routed.route.mount_path, routed.token)
            call.memo = Memo(Jobs(self._runner(routed), tenant, call.deadline.at))
        return call.memo

    def _runner(self, routed: RoutedRequest) -> Runner:
        route = routed.route
        if route.spec.calls_external:
            return RequestThreads("" if route.mount is None else route.mount.uuid)
        return self.public if routed.token is NOBODY else self.authenticated


def tenant_of(scope: Scope, mount_path: str, token: AuthenticatedToken) -> Tenant:
    """Return whose share a request uses."""
    return Tenant(scope.path, mount_path, token.client, token.scope.path)


def view_of(txn: Transaction, route: Route) -> StorageView:
    """Return the storage view for the handler of a route."""
    return txn if route.path_spec.tree else txn.view(route.view_prefix)


def run_handler(admitted: Admitted) -> Awaitable[Response]:
    """Run the handler of an admitted request, in the transaction that admitted it."""
    spec = admitted.route.spec
    txn = admitted.target.txn
    response: Awaitable[Response]
    if spec.calls_external and admitted.route.mount is not None:
        response = _run_as_caller(admitted)
    else:
        response = spec.handler(admitted.context, view_of(txn, admitted.route))
    if admitted.context.operation is Operation.LIST and not (spec.writes or spec.reads):
        # A list is not a snapshot. Otherwise a long one would start over whenever one of its records changed, and a
        # wrapped one would have every record as a precondition. What authorized the request is still checked.
        return txn.unchecked(response)
    return response


async def _run_as_caller(admitted: Admitted) -> Response:
    """Run a handler, and attribute its shared fetches and fallbacks to its mount."""
    context = admitted.context
    route = admitted.route
    with calling_for(context.mount_uuid, tenant_of(context.scope, route.mount_path, admitted.token)):
        return await route.spec.handler(context, view_of(admitted.target.txn, route))
