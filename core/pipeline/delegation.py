"""Authorizes and audits the requests that a delegating handler makes for its caller.

See `plugin/internal/delegation.py`.
"""

from collections.abc import Awaitable, Callable, Hashable, Iterator, Mapping
from contextlib import contextmanager
from typing import Any

import msgspec

from holdfast.core.audit import AuditTrail
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MountTable, mark_used, mount_table
from holdfast.core.pipeline.call import Admitted, Call, CallKind, Target
from holdfast.core.pipeline.contexts import view_of
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.internal.delegation import AuthorizedRequest, Discard
from holdfast.core.policy.guard import NeedsAuthorization
from holdfast.core.quotas.limiter import RateLimiter
from holdfast.core.request import Operation, Request
from holdfast.proto.errors import HoldfastError, InvalidArgument, PermissionDenied
from holdfast.storage.transaction import Transaction


async def count_step(limiter: RateLimiter | None, call: Call, txn: Transaction, step: Request, index: int = 0) -> None:
    """Apply the rate limits that have not yet counted one of a request's objects. Raises Overloaded."""
    if limiter is None or await limiter.idle(txn, step):
        return
    if call.counted_steps is None:
        call.counted_steps = {0: {quota.bucket for quota in await limiter.quotas_of(call.request, txn)}}
    counted: set[Hashable] = call.counted_steps.setdefault(index, set())
    if (rejection := await limiter.admit(step, txn, counted)) is not None:
        raise rejection.error


class CallerDelegate:
    """Implements `Delegate` for one evaluation of a request.

    admit: routes and authorizes a request of the same caller. Raises NeedsAuthorization if it needs MFA or an approval.
    """

    def __init__(
        self, target: Target, admit: Callable[[Call, Transaction], Awaitable[Admitted]], limiter: RateLimiter | None
    ) -> None:
        self._call = target.call
        self._txn = target.txn
        self._scope = target.namespace_path.scope
        self._admit = admit
        self._limiter = limiter
        self._object = 0
        self.requests = 0
        self.reached_shared = False
        """Whether the handler has authorized a request to a replicated mount."""
        self._last: tuple[Operation, str, AuditTrail] | None = None
        self._audited = self._call.trail.delegated = {}  # those of an earlier evaluation were not committed

    @property
    def written_bytes(self) -> int:
        return self._txn.written_bytes

    async def mounts(self) -> MountTable:
        return await mount_table(self._txn, self._scope)

    def view(self, prefix: str) -> StorageView:
        return self._txn.view(prefix)

    async def authorize(
        self, operation: Operation, path: str, data: Mapping[str, Any] | None = None
    ) -> AuthorizedRequest:
        parent = self._call
        scope = self._scope
        request = msgspec.structs.replace(
            parent.request,
            operation=operation,
            namespace=scope.path.removesuffix("/"),
            path=path,
            data=dict(data or {}),
            needs="",
            wrap_ttl_s=0,
            as_stored=False,
            vault_api=False,
            ignore_unknown=False,
        )
        call = Call(request, parent.deadline, parent.trail.another(request), CallKind.DELEGATED)
        call.trail.token = parent.trail.token
        call.trail.identity_policies = parent.trail.identity_policies
        self.requests += 1
        self._last = None  # a step that a rate limit rejects is not audited
        await self._apply_rate_limit(request)
        self._last = operation, path, call.trail
        try:
            admitted = await self._admit(call, self._txn)
        except NeedsAuthorization:
            raise PermissionDenied(
                "permission denied: the rule requires MFA or an approval, which only a direct request can provide"
            ) from None
        if admitted.target.namespace_path.scope != scope:
            raise InvalidArgument("the path is in another namespace: send the request to that namespace", field="path")
        route = admitted.route
        if route.mount is not None and route.view_prefix.startswith("shared/"):
            self.reached_shared = True
        if operation.writes and route.mount is not None and route.mount.unused:
            await mark_used(self._txn, ROOT, route.mount_path)
        self._audited.setdefault((operation, path, ""), (call.trail, None))
        return AuthorizedRequest(route.spec.handler, admitted.context, view_of(self._txn, route))

    def next_object(self) -> None:
        self._object += 1

    async def _apply_rate_limit(self, request: Request) -> None:
        """Count the current object once in each bucket that applies to one of its steps. Raises Overloaded.

        One token for each step would starve a client, which retries as soon as a single token is available. For the
        same reason, the token that the delegating request took covers its first object.
        """
        await count_step(self._limiter, self._call, self._txn, request, self._object)

    @contextmanager
    def attempt(self) -> Iterator[Discard]:
        writes = self._txn.savepoint()
        reads = self._txn.read_mark()
        audited = len(self._audited)

        def undo(error: HoldfastError | None) -> None:
            self._txn.roll_back(writes)
            for key in list(self._audited)[audited:]:
                if self._audited[key][1] is None:  # failures stay in the audit log
                    del self._audited[key]
            if error is not None and self._last is not None:
                operation, path, trail = self._last
                self._audited.setdefault((operation, path, error.reason), (trail, error))
            self._last = None

        def discard(error: HoldfastError | None = None) -> None:
            undo(error)
            self._txn.discard_reads(reads)

        self._last = None
        try:
            yield discard
        except HoldfastError as error:
            undo(error)  # the reads are kept, so that an error from a torn read leads to another evaluation
            raise
