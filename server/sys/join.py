"""`sys/join/redeem`: a new machine comes with a join token and leaves as a node. On the leader.

It is open to unauthenticated machines. What they may cost is bounded here: so many attempts an address and all
together.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Awaitable, Callable, Sequence

import msgspec

from holdfast.cluster.raft.consensus import Consensus, Member
from holdfast.cluster.runtime import Runtime
from holdfast.core.mounts.router import SystemMount
from holdfast.core.plugin import Operation, PathSpec, Response
from holdfast.core.plugin.contract import ActionContext, Guard, act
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
"""How many attempts may fail in a window, from one address and from all. A secret has 256 bits: this bounds what
attempts cost, not what they guess."""

UNDER_WAY_MAX = 4
"""How many attempts are served at once."""

RETRY_S = 0.2


class Attempts:
    """Failed attempts of late. clock: monotonic seconds."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        self._failed: deque[tuple[float, str]] = deque()
        self._under_way = 0

    def begin(self, host: str) -> None:
        """Raises Overloaded when too many failed of late, or too many are under way."""
        now_s = self._clock()
        while self._failed and now_s - self._failed[0][0] > WINDOW_S:
            self._failed.popleft()
        own = sum(name == host for _, name in self._failed)
        if own >= FAILURES_PER_ADDRESS or len(self._failed) >= FAILURES_TOGETHER:
            raise Overloaded("too many recent attempts to join have failed: retry in a minute", retry_after_ms=60_000)
        if self._under_way >= UNDER_WAY_MAX:
            raise Overloaded("other nodes are joining at the moment: retry")
        self._under_way += 1

    def end(self, host: str, *, failed: bool) -> None:
        """An attempt that had begun is over."""
        self._under_way -= 1
        if failed:
            self._failed.append((self._clock(), host))


class Redemption:
    """serve_unauthenticated: see Core."""

    def __init__(
        self,
        consensus: Consensus,
        serve_unauthenticated: Callable[[Request], Awaitable[Response]],
        *,
        runtime: Runtime,
    ) -> None:
        self._consensus = consensus
        self._serve_open = serve_unauthenticated
        self._attempts = Attempts(runtime.monotonic)

    def mounts(self) -> Sequence[SystemMount]:
        """What the core mounts beside `sys/`."""
        redeem = act(self._redeem, "Redeem a join token and add the node.", REDEEMED, guard=Guard.NOTHING)
        return [
            sys_mount(
                "join/redeem",
                "Adds a node that has a join token to the cluster.",
                PathSpec("", {Operation.UPDATE: redeem}, "A node that joins with a join token."),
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
        """The certificate is handed out only after the cluster has taken the node in under its id, which it does for
        one node at a time: so no two machines get one for the same id."""
        asked = msgspec.structs.replace(ctx.request, path="sys/join", namespace="", request_id=None)
        answer = (await self._serve_open(asked)).data or {}
        names = ("node_id", "cluster_address", "api_address")
        member = Member(voter=answer["voter"], **{name: ctx.data[name] for name in names})
        return Response(data={**answer, "index": await self._add(member, ctx.timeout_s)})

    async def _add(self, member: Member, timeout_s: float) -> int:
        """Add the member, after the change of members that may be under way."""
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
