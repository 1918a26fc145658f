"""What a request does outside, between the write that intends it and the one that records it. See `plugin/acting.py`.

Nothing here has to happen: where it ends halfway, the intent's lease has the act undone.
"""

from __future__ import annotations

import asyncio
import contextlib
from collections import Counter
from collections.abc import AsyncIterator, Mapping
from datetime import timedelta
from typing import Any

import msgspec
import structlog

from holdfast.cluster.peer.stats import QuietLog
from holdfast.cluster.runtime import Runtime
from holdfast.core.leases import store
from holdfast.core.leases.entries import LeaseEntry, LeaseState
from holdfast.core.leases.holders import Holders, looked_at_next
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable
from holdfast.core.pipeline.call import Admitted, Call, Intent
from holdfast.core.pipeline.committer import Committer
from holdfast.core.pipeline.contexts import view_of
from holdfast.core.pipeline.deadline import Deadline
from holdfast.core.plugin.acting import ACT_S, ActContext, NothingDone
from holdfast.core.request import Act, Response
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError, Overloaded, Unavailable
from holdfast.storage.transaction import Transaction

ACTS_MAX, ACTS_MAX_MOUNT = 256, 64
"""How many acts are under way before further requests are refused: of all mounts, and of one."""

SLOW_S = 1.0
"""An act that takes longer is logged."""

LOG_EVERY_S = 10.0
"""How often at most, for each engine and problem: while a database is down, every request fails."""

log = structlog.stdlib.get_logger(__name__)


class Acting:
    """See the module."""

    def __init__(self, committer: Committer, runtime: Runtime) -> None:
        self._committer = committer
        self._runtime = runtime
        self._log = QuietLog(structlog.get_logger(__name__), clock=runtime.monotonic, interval_s=LOG_EVERY_S)
        self._running = Counter[str]()
        self._under_way: dict[tuple[bytes, int], asyncio.Task[Response]] = {}

    def intended(self, act: Act, admitted: Admitted, lease: LeaseEntry | None) -> Intent:
        """An act that an answer asks for, and its lease. Raises FailedPrecondition for an engine that is always
        mounted, and Overloaded."""
        mount = admitted.route.mount
        if mount is None:
            raise FailedPrecondition("only engines that can be enabled and disabled act outside")
        if self._running[mount.uuid] >= ACTS_MAX_MOUNT or self._running.total() >= ACTS_MAX:
            raise Overloaded("too many requests wait for the system that this mount manages: try again in a moment")
        until = Deadline(ACT_S)
        if lease is None:
            return Intent(act, admitted, "", ActContext(until))
        ends = lease.issued + timedelta(seconds=lease.first_ttl_s)
        return Intent(act, admitted, lease.id, ActContext(until, ends))

    async def earlier(self, call: Call) -> None:
        """Wait for the act of a request that is sent again because nobody answered yet: what came of it is the answer
        to this one, too. Raises Unavailable when the other system did not do it: its client would never learn why."""
        given = call.request.request_id
        under_way = self._under_way.get((given.client, given.sequence)) if given is not None else None
        if under_way is None:
            return
        await asyncio.wait([under_way], timeout=call.deadline.remaining_s())
        failed = under_way.exception() if under_way.done() and not under_way.cancelled() else None
        if isinstance(failed, Unavailable):
            raise type(failed)(failed.message, details=dict(failed.details))

    async def act(self, call: Call, intent: Intent, response: Response) -> Response:
        """Act as was intended, and have that recorded: the answer, which nobody is given before. Raises what refuses;
        the act is being undone then, or was never done.

        An act of a request with an id goes on when nobody waits for it any more: its client asks again in a moment.
        Without an id of the client's, nobody could be given what it makes."""
        given = call.request.request_id
        if given is None or call.own_id:
            return await self._act(call, intent, response)
        call.deadline.sent = True
        own = Call(call.request, Deadline(2 * ACT_S), call.trail)
        task = asyncio.create_task(self._act(own, intent, response))
        key = (given.client, given.sequence)
        self._under_way[key] = task

        def over(task: asyncio.Task[Response]) -> None:
            if self._under_way.get(key) is task:
                del self._under_way[key]
            if not task.cancelled():
                task.exception()  # nobody may be there to look at it

        task.add_done_callback(over)
        return await asyncio.shield(task)

    async def _act(self, call: Call, intent: Intent, response: Response) -> Response:
        call.intent = None  # what is committed from here on is the answer
        call.deadline.sent = True  # whoever stops waiting does not know what becomes of it
        try:
            async with self._counted(intent):
                added = await self._do(intent)
        except NothingDone as nothing:
            await self._ended(call, intent, undo=False)
            raise nothing.error from None
        except HoldfastError:
            await self._ended(call, intent, undo=True)
            raise

        async def record(call: Call, txn: Transaction) -> Response:  # noqa: ARG001  (the form of a Step)
            await self._record(intent, txn)
            answer = msgspec.structs.replace(response, data={**(response.data or {}), **added}) if added else response
            return answer if intent.wrap is None else await intent.wrap(txn, answer)

        return await self._committer.commit(call, record)

    @contextlib.asynccontextmanager
    async def _counted(self, intent: Intent) -> AsyncIterator[None]:
        mount = intent.admitted.route.mount
        assert mount is not None, "see `intended`"
        self._running[mount.uuid] += 1
        try:
            yield
        finally:
            self._running[mount.uuid] -= 1
            self._running += Counter()  # those that are 0 are forgotten

    async def _do(self, intent: Intent) -> Mapping[str, Any] | None:
        """What the act adds to the answer. Raises NothingDone, and a HoldfastError for everything else.

        The log says when the other system is slow or does not answer: the node is blamed otherwise."""
        began_s, problem = self._runtime.monotonic(), ""
        try:
            async with asyncio.timeout(intent.context.until.remaining_s()):
                return await intent.act.do(intent.context)
        except (NothingDone, HoldfastError) as error:
            met = error.error if isinstance(error, NothingDone) else error
            problem = met.reason if isinstance(met, Unavailable) else ""
            raise
        except TimeoutError:
            problem = "TimeoutError"
            raise Unavailable("the system that this mount manages took too long: see that it answers") from None
        except Exception as error:  # noqa: BLE001  (whatever it is, it is the engine's failure)
            # Neither the message nor the traceback: both may hold what the engine works with.
            problem = type(error).__name__
            raise Unavailable(
                f"the system that this mount manages did not do it ({problem}): see that it works"
            ) from None
        finally:
            took_s = self._runtime.monotonic() - began_s
            if problem or took_s > SLOW_S:
                cause = f"{intent.admitted.route.mount_type} {problem}".rstrip()
                self._log.warning("act_failed" if problem else "act_slow", cause=cause, took_s=round(took_s, 1))

    async def _record(self, intent: Intent, txn: Transaction) -> None:
        if not await _mounted(intent, txn):
            raise FailedPrecondition("the mount was disabled or changed meanwhile: try again")
        if intent.lease:
            await self._confirm(intent, txn)
        if intent.act.record is not None:
            await intent.act.record(view_of(txn, intent.admitted.route))

    async def _confirm(self, intent: Intent, txn: Transaction) -> None:
        """Give the lease its own terms."""
        view, now = txn.view(LEASES_PREFIX), self._runtime.now()
        entry = await _unconfirmed(txn, intent)
        if entry is not None:
            confirmed = msgspec.structs.replace(entry, ttl_s=entry.first_ttl_s, acting_until=None)
            ended, ends = await Holders(txn, now).ends(entry)
            if not ended:
                store.change(view, entry, looked_at_next(confirmed, ends))
                return
        raise Unavailable("the lease ended before what it is for was made, which is taken back: try again")

    async def _ended(self, call: Call, intent: Intent, *, undo: bool) -> None:
        """Have a lease taken back at once, or forget it when there is nothing to undo. What fails here is no loss: the
        lease ends by itself."""
        call.deadline.sent = False

        async def end(call: Call, txn: Transaction) -> None:  # noqa: ARG001  (the form of a Step)
            view, entry = txn.view(LEASES_PREFIX), await _unconfirmed(txn, intent)
            if entry is not None and undo:
                store.to_revoke(view, entry, self._runtime.now())
            elif entry is not None:
                store.remove(view, entry)
            if not undo and intent.act.forget is not None and await _mounted(intent, txn):
                await intent.act.forget(view_of(txn, intent.admitted.route))

        if not intent.lease and (undo or intent.act.forget is None):
            return
        try:
            await self._committer.commit_change(call, end)
        except Fatal:
            raise
        except HoldfastError as error:
            log.info("act_is_undone_later", problem=error.reason)


async def _mounted(intent: Intent, txn: Transaction) -> bool:
    """Whether the mount is there as it was. Makes the table a precondition."""
    record = await txn.get(intent.admitted.context.scope.shared(MOUNTS_NAME))
    return record is not None and intent.admitted.route.mount in MountTable.decode(record).mounts.values()


async def _unconfirmed(txn: Transaction, intent: Intent) -> LeaseEntry | None:
    if not intent.lease:
        return None
    entry = await store.load(txn.view(LEASES_PREFIX), intent.lease)
    held = entry is not None and entry.state is LeaseState.HELD and entry.acting_until is not None
    return entry if held else None
