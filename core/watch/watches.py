"""All watches of a node: reports locally applied changes to each watch for as long as it is authorized.

There are four tasks. One reports changes in apply order, and one publishes events. One runs a shared read barrier for
heartbeats. One reviews the watches that are paused because an input of their authorization changed. It starts a task
for each re-authorization, which may wait for a secret's key in an HSM.

`Core.access` authorizes the watch like a read or a list, and the engine's `Subject` describes each change. An unwatched
change costs one index lookup.

- Authorization. The records that it read are indexed too. When one changes, the watch is paused until it is
  re-authorized, so nothing is reported after a revocation. A change to the namespace table or a mount table pauses it
  only to compare its own entries. The time is checked before each message and twice a second (`inputs.py`). A change to
  a secret with a resource policy or a key re-authorizes that path alone. A denied watch ends with a read's error. There
  is no periodic authorization, so a new check of reads must read its data in the transaction, or add to `Inputs`.
- Names. A change below a watched folder is checked at delivery, like a name in a recursive list. A hidden change is
  dropped, or replaced by "resynchronize" if the client may have cached the secret: it may read it, or its authorization
  has changed.
- No silent loss. If over 1,024 messages wait for a slow client, or more than the byte budget allows, they are replaced
  by "resynchronize", as after a restore or a snapshot install. Changes applied together are reported once, with the
  final state.
- Heartbeats follow a read barrier that all watches share, and state the time up to which all acknowledged writes were
  reported. A node without a quorum sends none.
- Resuming. Revisions are the same on all nodes, so any node that has applied everything since a client's last revision
  reports what it missed. Deletions in a folder leave no trace, so folders get "resynchronize".
- Subscriptions. A subscription to Vault's event stream is a watch whose messages come from the `Publisher`. See
  DESIGN.md.
"""

import asyncio
from collections import OrderedDict, deque
from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from dataclasses import dataclass, field
from typing import Protocol

import msgspec
import structlog

from holdfast.cluster import beat
from holdfast.cluster.fail_stop import is_local_damage
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.fairness.limit import Limit
from holdfast.core.fairness.queue import FairQueue
from holdfast.core.plugin import HandlerContext
from holdfast.core.request import Consistency, Request
from holdfast.core.watch.index import WatchIndex, WatchTarget
from holdfast.core.watch.messages import Changed, Established, Heartbeat, Message, Resynchronize
from holdfast.core.watch.publisher import Publisher
from holdfast.core.watch.subject import Access, Change, Subject, Visibility
from holdfast.core.watch.watch import Watch
from holdfast.proto.errors import Conflict, Fatal, HoldfastError, Inconsistent, Overloaded, Unavailable
from holdfast.storage.barrier import Barrier
from holdfast.storage.batch import REVISION_BITS
from holdfast.storage.inconsistency import (
    TornRead,
    checked,
)
from holdfast.storage.keys import segment_at
from holdfast.storage.transaction import Transaction

WATCHED_MAX = 100
"""The maximum number of paths and folders in one watch."""

NOTIFIED_PER_ITERATION = 50
"""The number of watches notified, or compared with a changed table, between yields to the event loop."""

PULSE_S = 0.5
"""The interval between checks for due heartbeats and expired inputs, in seconds."""

_EXCESS_MAX = 64
"""The number of watches above the limit: newcomers that are being authorized, and displaced ones that are closing."""

_AUTHORIZED_PER_ITERATION = 8
"""The number of paths authorized between yields to the event loop. Each can decrypt a secret of 1 MiB."""

_BARRIER_S = 5.0
_PENDING_MAX = 10_000
_ATTEMPTS_MAX = 16

log = structlog.stdlib.get_logger(__name__)


class Gatekeeper(Protocol):
    """Authorizes a watch request."""

    async def __call__(
        self,
        request: Request,
        *,
        before: Access | None,
        check: Callable[[HandlerContext], None] | None,
    ) -> Access:
        """Return the authorization, or raise the error that an equivalent read would.

        before: the previous authorization. A successful re-authorization is not audited.
        check: validates the request once it is allowed.
        """
        ...


@dataclass(frozen=True)
class _Applied:
    before: int
    revision: int
    keys: Sequence[bytes] = field(repr=False)
    changed: Sequence[bytes] = field(repr=False)


@dataclass(frozen=True)
class _Current:
    revision: int
    asked_s: float


class Watches:
    """Manages the watches of a node.

    access: `Core.access`.
    publisher: the source of events. Its `note` must receive every committed write.
    barrier: returns the open barrier; raises Sealed.
    watches_max: the maximum number of concurrent watches. At the limit, an authorized newcomer displaces the newest
        watch of the tenant that has the most.
    position_at: converts a storage revision to the stream position that clients see. Positions whose bits above
        REVISION_BITS differ belong to different histories and cannot be compared.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        access: Gatekeeper,
        subject: Subject,
        publisher: Publisher,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        watches_max: int,
        position_at: Callable[[int], int] = lambda revision: revision,
    ) -> None:
        self._consensus = consensus
        self._access = access
        self._subject = subject
        self._publisher = publisher
        self._barrier = barrier
        self._runtime = runtime
        self._watches_max = watches_max
        self._index = WatchIndex()
        self._watches: dict[Watch, None] = {}
        self._was_opened = asyncio.Event()
        self._shares = FairQueue[Watch]()
        self.limit = Limit("watches", watches_max, lambda: len(self._shares))
        self._pending: deque[_Applied | _Current] = deque()
        self._has_pending = asyncio.Event()
        self._to_reauthorize: OrderedDict[Watch, set[int]] = OrderedDict()
        """The paused watches, each with the indexes of the requests whose authorization is known to be outdated."""
        self._to_review = asyncio.Event()
        self._reviewed: dict[Watch, set[int] | None] = {}
        """The watches under review, each with its next entry in `_to_reauthorize` if it was paused again meanwhile."""
        self._reauthorizations = BackgroundTasks()
        self._turn = asyncio.Lock()
        self._position_at = position_at
        self._state_changes = 0
        """Counts the applies and the replacements of the state."""
        self._revision = 0
        self._applied_to = 0
        self._known_from: int | None = None
        """The storage revision since which this node has seen every change; None until it is next needed."""
        self._tasks: list[asyncio.Task[None]] = []
        self._unsubscribe: Callable[[], None] = lambda: None

    def __len__(self) -> int:
        return len(self._watches)

    def start(self) -> None:
        """Start the tasks. Call this once, after consensus has started."""
        status = self._consensus.status()
        self._revision = max(status.revision, status.applied_index)
        self._known_from = self._applied_to = self._position_at(self._revision)
        self._unsubscribe = self._consensus.subscribe(self._applied)
        tasks = {"tell": self._notify, "publish": self._publisher.publish, "review": self._review, "pulse": self._pulse}
        for name, work in tasks.items():
            self._tasks.append(asyncio.create_task(self._repeat(work), name=f"watches {name}"))

    async def stop(self) -> None:
        """End all watches. Idempotent, and safe without `start`."""
        tasks = [*self._tasks, *self._reauthorizations]
        self._tasks = []
        self._reauthorizations.clear()
        self._end_all(_stopping())
        if tasks:
            self._unsubscribe()
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def on_sealed(self, _reason: str) -> None:
        """End all watches, whose next authorization fails."""
        self.disturbed()

    def on_state_replaced(self) -> None:
        """Have all watches read the new state."""
        self.disturbed()

    def disturbed(self) -> None:
        """Resynchronize and re-authorize all watches."""
        self._state_changes += 1
        self._known_from = None
        self._publisher.interrupt_all()
        if self._tasks:
            self._applied_to = self._position_at(self._revision)
        self._resynchronize_all()

    def _resynchronize_all(self) -> None:
        for watch in self._watches:
            watch.put(Resynchronize(self._applied_to))
            self._schedule_review(watch)

    def open(
        self, requests: Sequence[Request], *, since: int = 0, heartbeat_s: float
    ) -> AbstractAsyncContextManager[Watch]:
        """Open a watch. A read request watches one object, and a list request watches a folder.

        since: the revision up to which the client has seen all changes; 0 for a new client. Raises Overloaded and the
            errors that the requests would raise.
        """
        return self._run(self._create(requests, heartbeat_s, is_subscription=False), since)

    def subscribe(self, request: Request, *, heartbeat_s: float) -> AbstractAsyncContextManager[Watch]:
        """Open a watch for a read of `sys/events/subscribe`. Each `Changed` has an `Event`. Raises like `open`.

        There is no way to resume, so the caller must end the stream at the first `Resynchronize`.
        """
        return self._run(self._create((request,), heartbeat_s, is_subscription=True), 0)

    def _create(self, requests: Sequence[Request], heartbeat_s: float, *, is_subscription: bool) -> Watch:
        # One read barrier covers all the authorizations, so they can use the local state.
        return Watch(
            [msgspec.structs.replace(request, consistency=Consistency.STALE) for request in requests],
            began_s=self._runtime.monotonic(),
            heartbeat_s=heartbeat_s,
            is_subscription=is_subscription,
            screen=self._screen,
        )

    @asynccontextmanager
    async def _run(self, watch: Watch, since: int) -> AsyncIterator[Watch]:
        if not self._tasks:
            raise _stopping()
        if len(self._watches) >= self._watches_max + _EXCESS_MAX:
            raise self._report_limit()
        self._watches[watch] = None
        self._was_opened.set()
        try:
            self._shares.push(await watch.reserve_memory(), watch)
            needs_room = len(self._shares) > self._watches_max
            if needs_room and self._shares.next_to_evict() is watch:
                raise self._report_limit()
            await self._begin(watch, since)
            if needs_room and len(self._shares) > self._watches_max:
                self._shares.evict().end(self._report_limit())
            yield watch
        finally:
            del self._watches[watch]
            if watch in self._shares:
                self._shares.remove(watch)
            self._to_reauthorize.pop(watch, None)
            self._unregister(watch)

    def _report_limit(self) -> Overloaded:
        self.limit.note_reached()
        return Overloaded(f"this node has reached its limit of {self._watches_max} watches: use another node")

    async def _begin(self, watch: Watch, since: int) -> None:
        asked_s = self._runtime.monotonic()
        await self._consensus.read_barrier(timeout_s=watch.requests[0].timeout_s)
        if self._known_from is None:
            self._known_from = self._applied_to
        await self._admit(watch, range(len(watch.requests)), since)
        if (subscription := watch.accesses[0].subscription) is not None:
            watch.reserve_patterns(subscription.patterns)
        if since:
            await self._notify_missed(watch, since)
        self._beat(watch, _Current(self._applied_to, asked_s))
        if watch not in self._to_reauthorize and watch not in self._reviewed:
            watch.release()

    # --- authorization

    async def _admit(self, watch: Watch, indexes: Collection[int], since: int = 0) -> None:
        """Authorize some requests of a watch, and index it. Raises the error that denies it."""
        check = self._publisher.check_event_type if watch.is_subscription else None
        for _ in range(_ATTEMPTS_MAX):
            began_at = self._state_changes
            accesses = dict(enumerate(watch.accesses))
            for count, index in enumerate(sorted(indexes), 1):
                if not count % _AUTHORIZED_PER_ITERATION:
                    await (self._wait_for_turn() if watch in self._reviewed else asyncio.sleep(0))
                request = watch.requests[index]
                access = await self._access(request, before=accesses.get(index), check=check)
                accesses[index] = access.share_with(accesses.values())  # now, since a whole fleet may be connecting
            has_new_targets = self._register(watch, list(accesses.values()), since)
            # The index reports changes only from now on.
            if self._state_changes == began_at:
                return
            if await self._still_valid(watch):
                indexes = await self._find_restricted(watch) if has_new_targets and not watch.is_subscription else ()
            else:
                indexes = range(len(watch.requests))
            if not indexes:
                return
        raise Conflict("the watch's token or policies kept changing during authorization: retry the request")

    def _register(self, watch: Watch, accesses: Sequence[Access], since: int) -> bool:
        """Index an authorized watch without yielding, and return whether its targets are new."""
        barrier = self._barrier()
        before = watch.inputs
        watch.set_accesses(accesses)
        if (subscription := accesses[0].subscription) is None:
            has_new_targets = self._index.put(watch, [self._key(barrier, access) for access in accesses])
        else:
            self._index.put(watch, ())
            has_new_targets = self._publisher.subscribers.put(watch, subscription)
        if not before:
            watch.put(Established(since or self._applied_to))
        elif has_new_targets:
            watch.put(Resynchronize(self._applied_to))
        elif watch.inputs != before:
            watch.may_have_lost_access = True
        return has_new_targets

    def _unregister(self, watch: Watch) -> None:
        self._index.remove(watch)
        self._publisher.subscribers.remove(watch)

    async def _still_valid(self, watch: Watch) -> bool:
        return all([await inputs.match_records() and await inputs.match_tables() for inputs in watch.inputs])

    async def _find_restricted(self, watch: Watch) -> list[int]:
        """Return the indexes of the watched objects that may have a policy or a key of their own."""
        indexes = []
        for index, access in enumerate(watch.accesses):
            try:
                if not access.folder and (await self._describe(access.view_prefix, access.path, None)).is_restricted:
                    indexes.append(index)
            except Inconsistent, TornRead:
                indexes.append(index)
        return indexes

    def _schedule_review(self, watch: Watch, indexes: Iterable[int] | None = None) -> None:
        """Pause a watch until its table entries are compared and some requests, by default all, are re-authorized."""
        watch.hold()
        outdated = set(range(len(watch.requests)) if indexes is None else indexes)
        if watch in self._reviewed:
            self._reviewed[watch] = outdated.union(self._reviewed[watch] or ())
        else:
            self._to_reauthorize.setdefault(watch, set()).update(outdated)
            self._to_review.set()

    def _check_expiry(self, watch: Watch) -> None:
        for inputs in watch.inputs:
            if inputs.have_expired() and not watch.ended:
                self._schedule_review(watch)

    async def _review(self) -> None:
        await self._to_review.wait()
        self._to_review.clear()
        count = 0
        while self._to_reauthorize:
            watch, outdated = self._to_reauthorize.popitem(last=False)
            self._reviewed[watch] = None
            try:
                if not all([await inputs.match_tables() for inputs in watch.inputs]):
                    outdated.update(range(len(watch.requests)))
            except BaseException:
                del self._reviewed[watch]
                raise
            if outdated and not watch.ended:
                self._reauthorizations.spawn(self._reauthorize(watch, outdated), name="watches reauthorize")
            else:
                self._finish_review(watch)
            count += 1
            if outdated or not count % NOTIFIED_PER_ITERATION:
                await self._wait_for_turn()

    async def _wait_for_turn(self) -> None:
        """Yield to the event loop. All reviews take turns, so together they block it no longer than one does."""
        async with self._turn:
            await asyncio.sleep(0)

    async def _reauthorize(self, watch: Watch, outdated: set[int]) -> None:
        try:
            await self._admit(watch, outdated)
        except Exception as error:  # noqa: BLE001  no failure may resume the watch
            if isinstance(error, HoldfastError) and not isinstance(error, Fatal):
                watch.end(error)
            else:
                self._fail(error)
        self._finish_review(watch)

    def _finish_review(self, watch: Watch) -> None:
        outdated = self._reviewed.pop(watch)
        if watch not in self._watches:
            self._unregister(watch)
        elif outdated is None:
            watch.release()
        else:
            self._schedule_review(watch, outdated)

    # --- notifications

    def _applied(self, revision: int, changed: Sequence[bytes]) -> None:
        """Handle applied changes. This runs for every apply, so it looks up keys instead of scanning watches."""
        self._state_changes += 1
        self._revision, revision = revision, self._position_at(revision)
        before, self._applied_to = self._applied_to, revision
        if before >> REVISION_BITS != revision >> REVISION_BITS:
            self._known_from = revision
            self._publisher.interrupt_all()  # in a copy, a secret can arrive before its mount
        if not self._watches:
            return
        watched = []
        for key in changed:
            for watch in self._index.decided_by(key):
                is_table = not any(key in inputs.records for inputs in watch.inputs)
                self._schedule_review(watch, () if is_table else None)
            if self._index.places(key):
                watched.append(key)
        if watched:
            if len(self._pending) >= _PENDING_MAX:
                self._pending.clear()
                self._resynchronize_all()  # a dropped change may have been that of a resource policy
                return
            self._pending.append(_Applied(before, revision, watched, changed))
            self._has_pending.set()

    async def _notify(self) -> None:
        await self._has_pending.wait()
        self._has_pending.clear()
        while self._pending:
            item = self._pending.popleft()
            if isinstance(item, _Current):
                for watch in self._watches:
                    if watch.next_heartbeat_s <= item.asked_s:
                        self._beat(watch, item)
                continue
            try:
                for key in item.keys:
                    await self._notify_of(key, item)
            except Fatal:
                raise
            except HoldfastError as error:  # most likely Sealed
                self._end_all(error)

    async def _notify_of(self, key: bytes, applied: _Applied) -> None:
        places = self._index.places(key)
        if not places:
            return
        path = self._path(places[0], key)
        message: Message
        try:
            what = await self._describe(places[0].view_prefix, path, applied.changed)
            message = Changed(applied.before, what)
            is_restricted = what.is_restricted
        except Inconsistent, TornRead:  # the watchers read it again, and other watches continue
            message = Resynchronize(applied.before)
            is_restricted = True
        watches = dict.fromkeys(watch for target in places for watch in target.watches)
        for count, watch in enumerate(watches, 1):
            if is_restricted and (indexes := watch.indexes_of(path)):
                self._schedule_review(watch, indexes)
            watch.put(message)
            if not count % NOTIFIED_PER_ITERATION:
                await asyncio.sleep(0)

    async def _screen(self, watch: Watch, message: Message) -> Message | None:
        """Return what a watch may learn from a message. A folder's watch must not reveal names that a list hides."""
        self._check_expiry(watch)
        if not isinstance(message, Changed):
            return message
        if (subscription := watch.accesses[0].subscription) is not None:
            try:
                return message if await subscription.allows(message.what) else None
            except TornRead:
                return Resynchronize(message.revision)
        path = message.what.path
        below: list[tuple[Callable[[], HandlerContext], str]] = []
        for access in watch.accesses:
            folder = f"{access.path}/" if access.path else ""
            may_be_hidden = access.is_filtered or "/" in path[len(folder) :]
            if access.context is not None and path.startswith(folder) and may_be_hidden:
                below.append((access.context, path[len(folder) :]))
            elif path == access.path or (access.folder and path.startswith(folder)):
                return message
        visibilities = {await self._subject.visibility(context(), name) for context, name in below}
        if Visibility.NAMED in visibilities:
            return message
        may_be_cached = Visibility.UNNAMED in visibilities or watch.may_have_lost_access
        return Resynchronize(message.revision) if may_be_cached else None

    async def _notify_missed(self, watch: Watch, since: int) -> None:
        """Report the changes since a revision. A folder's deleted records leave no trace, so folders are
        resynchronized.
        """
        revision = self._applied_to
        known = self._known_from is not None and self._known_from <= since <= revision
        if not known or any(access.folder for access in watch.accesses):
            watch.put(Resynchronize(revision))
            return
        for access in watch.accesses:
            record = await self._consensus.get(self._key(self._barrier(), access))
            if record is None or record.revision > since % 2**REVISION_BITS:
                watch.put(Changed(since, await self._describe(access.view_prefix, access.path, None)))

    def _key(self, barrier: Barrier, access: Access) -> bytes:
        return barrier.physical(f"{access.view_prefix}/{self._subject.record(access.path)}")

    async def _describe(self, view_prefix: str, path: str, changed: Sequence[bytes] | None) -> Change:
        barrier = self._barrier()

        def changed_below(folder: str) -> Sequence[str]:
            parent = barrier.physical(f"{view_prefix}/{folder}")
            below = [key for key in changed or () if len(key) > len(parent) and key.startswith(parent)]
            return [barrier.open_segment(parent, segment_at(key, len(parent))) for key in below]

        txn = Transaction(self._consensus, barrier)
        now = self._runtime.now()
        change = self._subject.describe(txn.view(view_prefix), path, None if changed is None else changed_below, now)
        return await checked(txn, change, self._runtime.on_inconsistent)

    def _path(self, target: WatchTarget, key: bytes) -> str:
        """Return the logical path of a record at or below a watched target."""
        barrier, names = self._barrier(), [target.path] if target.path else []
        end = len(target.key)
        while end < len(key):
            segment = segment_at(key, end)
            names.append(barrier.open_segment(key[:end], segment))
            end += len(segment)
        return "/".join(names)

    # --- heartbeats

    def _beat(self, watch: Watch, current: _Current) -> None:
        watch.next_heartbeat_s = current.asked_s + watch.heartbeat_s
        watch.put(Heartbeat(current.revision, max(0, int((current.asked_s - watch.began_s) * 1000))))

    async def _pulse(self) -> None:
        if not self._watches:
            self._was_opened.clear()
            await self._was_opened.wait()
        await beat.rest(PULSE_S)
        for watch in self._watches:
            self._check_expiry(watch)
        asked_s = self._runtime.monotonic()
        is_due = any(watch.next_heartbeat_s <= asked_s for watch in self._watches)
        if not is_due and not self._publisher.subscribers:
            return
        try:
            revision = await self._consensus.read_barrier(timeout_s=_BARRIER_S)
        except Fatal:
            raise
        except HoldfastError as error:  # this node may be stale, so send no heartbeat
            if isinstance(error, Unavailable):  # subscribers do not notice that heartbeats stop
                self._publisher.interrupt_all()
            return
        if is_due:
            self._pending.append(_Current(self._position_at(revision), asked_s))
            self._has_pending.set()

    # --- the tasks

    async def _repeat(self, work: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await work()
            except Exception as error:  # noqa: BLE001  `_fail` reports it
                self._fail(error)
                if is_local_damage(error):
                    return

    def _fail(self, error: Exception) -> None:
        if is_local_damage(error):
            self._runtime.on_fatal(error)
        else:
            log.error("watches_failed", exc_info=error)
        self._end_all(Unavailable("this node lost track of the changes to report: start the watch again"))

    def _end_all(self, error: HoldfastError) -> None:
        for watch in self._watches:
            watch.end(error)


def _stopping() -> Unavailable:
    return Unavailable("this node is stopping: start the watch on another node")
