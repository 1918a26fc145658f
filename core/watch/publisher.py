"""Queues events for the watches that are subscriptions, in the order of their commits."""

import asyncio
from collections import deque
from collections.abc import Iterable, Sequence

from holdfast.cluster.raft.consensus import Transition
from holdfast.core.plugin import HandlerContext
from holdfast.core.watch.event_source import EventSource, Gap
from holdfast.core.watch.events import Event, matches_type
from holdfast.core.watch.messages import Changed, Resynchronize
from holdfast.core.watch.subscribers import Subscribers
from holdfast.core.watch.watch import Watch
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument
from holdfast.storage.inconsistency import TornRead
from holdfast.storage.keyring import UnknownTerm

PENDING_BYTES_MAX = 64 * 1024 * 1024
"""The size of the writes that may wait to be published. Beyond it, all subscribers are interrupted."""

_TRANSITION_BYTES = 200
"""The memory of a transition, without its key and its records."""

_STEPS_PER_ITERATION = 50
"""The number of records read, or subscribers notified, between yields to the event loop."""


class Publisher:
    """Queues `Changed` with each event, and `Resynchronize` where one may be missing. `Watches` runs it."""

    def __init__(self, source: EventSource) -> None:
        self.subscribers = Subscribers()
        self._source = source
        self._pending: deque[Transition] = deque()
        self._pending_bytes = 0
        self._has_pending = asyncio.Event()
        self._steps = 0

    def check_event_type(self, ctx: HandlerContext) -> None:
        """Raise InvalidArgument if a subscription would never get an event."""
        known = self._source.event_types
        if not any(matches_type(event_type, ctx.fields["path"]) for event_type in known):
            raise InvalidArgument(f"no event has this type: use `kv*`, or one of {', '.join(known)}", field="path")

    def note(self, transitions: Sequence[Transition]) -> None:
        """Accept the writes of an apply. This runs for every apply, and does nothing without subscribers."""
        if not self.subscribers:
            return
        self._pending += transitions
        self._pending_bytes += sum(map(_estimate_bytes, transitions))
        if self._pending_bytes > PENDING_BYTES_MAX:
            self.interrupt_all()
        self._has_pending.set()

    def interrupt_all(self) -> None:
        """Drop the waiting writes, and tell every subscriber that events may be missing."""
        self._pending.clear()
        self._pending_bytes = 0
        _interrupt(self.subscribers)

    async def publish(self) -> None:
        """Wait for writes, and publish them."""
        await self._has_pending.wait()
        self._has_pending.clear()
        while self._pending:
            transition = self._pending.popleft()
            self._pending_bytes -= _estimate_bytes(transition)
            for item in await self._read(transition):
                if isinstance(item, Gap):
                    self._report_gap(item)
                else:
                    await self._deliver(item)
                await self._pace()
            await self._pace()

    async def _read(self, transition: Transition) -> Sequence[Event | Gap]:
        try:
            return await self._source.read(transition)
        except TornRead, UnknownTerm:  # the earlier record may belong to a keyring that was replaced
            self.interrupt_all()
        except Fatal:
            raise
        except HoldfastError:
            self.interrupt_all()
        return ()

    async def _deliver(self, event: Event) -> None:
        message = Changed(0, event)
        for watch, selection in self.subscribers.matching(event.namespace + event.path).items():
            if selection.includes(event):
                watch.put(message)
            await self._pace()

    def _report_gap(self, gap: Gap) -> None:
        candidates = self.subscribers.overlapping(gap.namespace + gap.mount_path)
        _interrupt(
            watch
            for watch, selection in candidates.items()
            if selection.includes_namespace(gap.namespace) and gap.concerns(selection.includes_type)
        )

    async def _pace(self) -> None:
        self._steps += 1
        if not self._steps % _STEPS_PER_ITERATION:
            await asyncio.sleep(0)


def _interrupt(watches: Iterable[Watch]) -> None:
    for watch in watches:
        watch.put(Resynchronize(0))


def _estimate_bytes(transition: Transition) -> int:
    return _TRANSITION_BYTES + len(transition.key) + len(transition.before or b"") + len(transition.after or b"")
