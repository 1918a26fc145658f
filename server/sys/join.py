"""`sys/join/redeem`: redeems a join token and adds the new node as a member. Runs on the leader.

The path is unauthenticated, so failed attempts are rate-limited per address and in total.
"""

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from holdfast.cluster.raft.consensus import Consensus, Member
from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Operation, PathSpec, Response
from holdfast.core.plugin.internal.contract import ActionContext, Guard, node_operation
from holdfast.core.request import Request
from holdfast.proto.errors import (
    AlreadyExists,
    Conflict,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    Overloaded,
    PermissionDenied,
)
from holdfast.server.join.engine import REDEEMED
from holdfast.server.sys import sys_mount

FAILURES_PER_ADDRESS, FAILURES_TOGETHER, WINDOW_S = 30, 120, 60.0
"""The maximum failed attempts per window, per address and in total. This limits load; a 256-bit secret cannot be
guessed.
"""

UNDER_WAY_MAX = 4
"""The maximum number of concurrent attempts to join the cluster with a token."""

RETRY_S = 0.2


class Attempts:
    """Limits failed and concurrent join attempts. clock: returns monotonic seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._failed: deque[tuple[float, str]] = deque()
        self._in_flight = 0

    def begin(self, host: str) -> None:
        """Start an attempt. Raises Overloaded if too many failed recently or are in progress."""
        now_s = self._clock()
        while self._failed and now_s - self._failed[0][0] > WINDOW_S:
            self._failed.popleft()
        own = sum(name == host for _, name in self._failed)
        if own >= FAILURES_PER_ADDRESS or len(self._failed) >= FAILURES_TOGETHER:
            raise Overloaded("too many recent attempts to join have failed: retry in a minute", retry_after_ms=60_000)
        if self._in_flight >= UNDER_WAY_MAX:
            raise Overloaded("other nodes are joining at the moment: retry")
        self._in_flight += 1

    def end(self, host: str, *, failed: bool) -> None:
        """Finish an attempt that `begin` started."""
        self._in_flight -= 1
        if failed:
            self._failed.append((self._clock(), host))


class Redemption:
    """Serves `sys/join/redeem`, where a new node exchanges a join token for its certificate and membership.

    serve_unauthenticated: sends core a request that has no token.
    settings: the result of `export_settings`.
    """

    def __init__(
        self,
        consensus: Consensus,
        serve_unauthenticated: Callable[[Request], Awaitable[Response]],
        *,
        settings: str,
        runtime: Runtime,
    ) -> None:
        self._settings = settings
        self._consensus = consensus
        self._serve_open = serve_unauthenticated
        self._attempts = Attempts(runtime.monotonic)

    def mounts(self) -> Sequence[SystemMount]:
        """Return the system mounts for redeeming a join token."""
        redeem = node_operation(self._redeem, "Redeem a join token and add the node.", REDEEMED, guard=Guard.NOTHING)
        return [
            sys_mount(
                "join/redeem",
                "Adds a node that has a join token to the cluster.",
                PathSpec(
                    "",
                    {Operation.UPDATE: redeem},
                    "Exchanges a join token for a new node's certificate and membership.",
                ),
            )
        ]

    async def _redeem(self, ctx: ActionContext) -> Response:
        host = ctx.request.remote_address.rpartition(":")[0]
        self._attempts.begin(host)
        failed = True
        try:
            response = await self._join(ctx)
            failed = False
        except HoldfastError as error:
            failed = isinstance(error, PermissionDenied | FailedPrecondition | InvalidArgument)
            raise
        finally:
            self._attempts.end(host, failed=failed)
        return response

    async def _join(self, ctx: ActionContext) -> Response:
        """Redeem a join token, add the node as a member, and return the node's certificate.

        The certificate is returned only after the node was added, so that two machines never get one for the same node
        id.
        """
        request = msgspec.structs.replace(ctx.request, path="sys/join", namespace="", request_id=None)
        data = (await self._serve_open(request)).data or {}
        names = ("node_id", "cluster_address", "api_address")
        member = Member(voter=data["voter"], **{name: ctx.data[name] for name in names})
        return Response(data={**data, "settings": self._settings, "index": await self._add(member, ctx.timeout_s)})

    async def _add(self, member: Member, timeout_s: float) -> int:
        """Add the member, retrying while another membership change is in progress."""
        deadline = asyncio.get_running_loop().time() + timeout_s
        while True:
            remaining_s = deadline - asyncio.get_running_loop().time()
            try:
                return await self._consensus.add_member(member, timeout_s=max(0.1, remaining_s))
            except Conflict:
                if remaining_s <= RETRY_S:
                    raise
            except AlreadyExists:
                raise FailedPrecondition(
                    f"{member.node_id} became a member by another request in the meantime: create a new token"
                    " and choose another id"
                ) from None
            await asyncio.sleep(RETRY_S)
