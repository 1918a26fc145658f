"""All watches of a node: reports locally applied changes to each watch for as long as it is authorized.

There are three tasks. One reports changes in apply order. One re-authorizes a watch, pausing it meanwhile, when a
record that its authorization depends on changes. One runs a shared read barrier for heartbeats.

`Core.access` authorizes the watch like a read or a list, and the engine's `Subject` describes each change. An unwatched
change costs one index lookup.

- Authorization. The records that it read are indexed too. When one changes, the watch is paused until it is
  re-authorized, so nothing is reported after a revocation. It is also re-authorized when the token expires, and every
  minute. A denied watch ends with a read's error. A secret's resource policy is checked at each authorization, and a
  change to a secret that has one triggers another.
- Names. A change below a watched folder is checked at delivery, like a name in a recursive list. A hidden change is
  dropped, or replaced by "resynchronize" if the client may have cached the secret: it may read it, or its authorization
  has changed.
- No silent loss. If over 1,024 messages wait for a slow client, they are replaced by "resynchronize", as after a
  restore or a snapshot install. Changes applied together are reported once, with the final state.
- Heartbeats follow a read barrier that all watches share, and state the time up to which all acknowledged writes were
  reported. A node without a quorum sends none.
- Resuming. Revisions are the same on all nodes, so any node that has applied everything since a client's last revision
  reports what it missed. Deletions in a folder leave no trace, so folders get "resynchronize".
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Protocol

import msgspec
import structlog

from holdfast.cluster import beat
from holdfast.cluster.fail_stop import is_local_damage
from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.runtime import Runtime
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.request import Consistency, Request
from holdfast.core.shares.limit import Limit
from holdfast.core.watch.index import WatchIndex, WatchTarget
from holdfast.core.watch.messages import Changed, Established, Heartbeat, Message, Resynchronize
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
"""The number of watches notified between yields to the event loop."""

PULSE_S = 0.5
"""The interval between checks for due heartbeats and expired tokens, in seconds."""

REVIEW_S = 60.0
"""The interval at which a watch is authorized again even if no record has changed, in seconds.

This is needed because break-glass access, which suspends the network rules, expires without a write.
"""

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
        check: Callable[[HandlerContext, StorageView], Awaitable[None]],
    ) -> Access:
        """Return the authorization, or raise the error that an equivalent read would.

        before: the previous authorization. A successful re-authorization is not audited.
        check: the engine's own check of the request.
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
    barrier: returns the open barrier; raises Sealed.
    watches_max: the maximum number of concurrent watches.
    position_at: converts a storage revision to the stream position that clients see. Positions whose bits above
        REVISION_BITS differ belong to different histories and cannot be compared.
    """

    def __init__(
        self,
        consensus: Consensus,
        *,
        access: Gatekeeper,
        subject: Subject,
        barrier: Callable[[], Barrier],
        runtime: Runtime,
        watches_max: int,
        position_at: Callable[[int], int] = lambda revision: revision,
    ) -> None:
        self._consensus = consensus
        self._access = access
        self._subject = subject
        self._barrier = barrier
        self._runtime = runtime
        self._watches_max = watches_max
        self._index = WatchIndex()
        self._watches: dict[Watch, None] = {}
        self.limit = Limit("watches", watches_max, lambda: len(self._watches))
        self._pending: deque[_Applied | _Current] = deque()
        self._has_pending = asyncio.Event()
        self._to_reauthorize: dict[Watch, None] = {}
        self._to_review = asyncio.Event()
        self._reviewed: Watch | None = None
        self._position_at = position_at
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
        for work, name in ((self._notify, "tell"), (self._review, "review"), (self._pulse, "pulse")):
            self._tasks.append(asyncio.create_task(self._repeat(work), name=f"watches {name}"))

    async def stop(self) -> None:
        """End all watches. Idempotent, and safe without `start`."""
        tasks, self._tasks = self._tasks, []
        self._end_all(_stopping())
        if tasks:
            self._unsubscribe()
            for task in tasks:
                task.cancel()
            await asyncio.wait(tasks)

    def disturbed(self) -> None:
        """Resynchronize and re-authorize all watches, after the node was sealed or its state was replaced."""
        self._known_from = None
        if self._tasks:
            self._applied_to = self._position_at(self._revision)
        for watch in self._watches:
            watch.put(Resynchronize(self._applied_to))
            self._schedule_review(watch)

    @asynccontextmanager
    async def open(self, requests: Sequence[Request], *, since: int = 0, heartbeat_s: float) -> AsyncIterator[Watch]:
        """Open a watch. A read request watches one object, and a list request watches a folder.

        since: the revision up to which the client has seen all changes; 0 for a new client. Raises Overloaded and the
            errors that the requests would raise.
        """
        if not self._tasks:
            raise _stopping()
        if len(self._watches) >= self._watches_max:
            self.limit.note_reached()
            raise Overloaded(f"this node has reached its limit of {self._watches_max} watches: use another node")
        # One read barrier covers all the authorizations, so they can use the local state.
        requests = [msgspec.structs.replace(request, consistency=Consistency.STALE) for request in requests]
        watch = Watch(requests, began_s=self._runtime.monotonic(), heartbeat_s=heartbeat_s, screen=self._screen)
        self._watches[watch] = None
        try:
            await self._begin(watch, since)
            yield watch
        finally:
            del self._watches[watch]
            self._to_reauthorize.pop(watch, None)
            self._index.remove(watch)

    async def _begin(self, watch: Watch, since: int) -> None:
        asked_s = self._runtime.monotonic()
        await self._consensus.read_barrier(timeout_s=watch.requests[0].timeout_s)
        if self._known_from is None:
            self._known_from = self._applied_to
        await self._admit(watch, since)
        if since:
            await self._notify_missed(watch, since)
        self._beat(watch, _Current(self._applied_to, asked_s))
        if watch not in self._to_reauthorize and watch is not self._reviewed:
            watch.release()

    # --- authorization

    async def _admit(self, watch: Watch, since: int = 0) -> None:
        """Authorize a watch and index it. Raises the error that denies it."""
        for _ in range(_ATTEMPTS_MAX):
            before: Sequence[Access | None] = watch.accesses or [None] * len(watch.requests)
            accesses = [
                await self._access(request, before=previous, check=self._subject.authorize)
                for request, previous in zip(watch.requests, before, strict=True)
            ]
            self._register(watch, accesses, since)
            if await self._still_valid(accesses):
                return
        raise Conflict("the watch's token or policies kept changing during authorization: retry the request")

    def _register(self, watch: Watch, accesses: Sequence[Access], since: int) -> None:
        """Index an authorized watch. This does not yield, so every later change is reported."""
        barrier = self._barrier()
        targets_changed = self._index.put(watch, [(self._key(barrier, access), access) for access in accesses])
        revision = self._applied_to
        if not watch.accesses:
            watch.put(Established(since or revision))
        elif targets_changed:
            watch.put(Resynchronize(revision))
        elif [access.decided_by for access in accesses] != [access.decided_by for access in watch.accesses]:
            watch.may_have_lost_access = True
        expirations = [access.expires_at.timestamp() for access in accesses]
        watch.accesses, watch.review_at = accesses, min([self._runtime.wall_clock() + REVIEW_S, *expirations])

    async def _still_valid(self, accesses: Sequence[Access]) -> bool:
        """Return whether all records that the authorizations depend on are unchanged."""
        # A record that changed between two decisions appears with two revisions, one of which fails the check.
        revisions = {decided for access in accesses for decided in access.decided_by.items()}
        for key, revision in revisions:
            record = await self._consensus.get(key)
            if revision != (0 if record is None else record.revision):
                return False
        return True

    def _schedule_review(self, watch: Watch) -> None:
        watch.hold()
        self._to_reauthorize[watch] = None
        self._to_review.set()

    async def _review(self) -> None:
        await self._to_review.wait()
        self._to_review.clear()
        while self._to_reauthorize:
            self._reviewed = watch = next(iter(self._to_reauthorize))
            del self._to_reauthorize[watch]
            try:
                await self._admit(watch)
            except Fatal:
                raise
            except HoldfastError as error:
                watch.end(error)
            finally:
                self._reviewed = None
            if watch not in self._watches:
                self._index.remove(watch)
            elif watch not in self._to_reauthorize:
                watch.release()
            await asyncio.sleep(0)  # there may be thousands

    # --- notifications

    def _applied(self, revision: int, changed: Sequence[bytes]) -> None:
        """Handle applied changes. This runs for every apply, so it looks up keys instead of scanning watches."""
        self._revision, revision = revision, self._position_at(revision)
        before, self._applied_to = self._applied_to, revision
        if before >> REVISION_BITS != revision >> REVISION_BITS:
            self._known_from = revision
        if not self._watches:
            return
        watched = []
        for key in changed:
            for watch in self._index.decided_by(key):
                self._schedule_review(watch)
            if self._index.places(key):
                watched.append(key)
        if watched:
            if len(self._pending) >= _PENDING_MAX:
                self._pending.clear()
                for watch in self._watches:
                    watch.put(Resynchronize(revision))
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
            has_policy = what.has_policy
        except (Inconsistent, TornRead):  # the watchers read it again, and other watches continue
            message = Resynchronize(applied.before)
            has_policy = True
        watches = dict.fromkeys(watch for target in places for watch in target.watches)
        for count, watch in enumerate(watches, 1):
            if has_policy and any(not access.folder and access.path == path for access in watch.accesses):
                self._schedule_review(watch)
            watch.put(message)
            if not count % NOTIFIED_PER_ITERATION:
                await asyncio.sleep(0)

    async def _screen(self, watch: Watch, message: Changed) -> Message | None:
        """Return what a watch may learn about a change. A folder's watch must not reveal names that a list hides."""
        path = message.what.path
        below: list[tuple[Access, str]] = []
        for access in watch.accesses:
            folder = f"{access.path}/" if access.path else ""
            if access.folder and path.startswith(folder) and "/" in path[len(folder) :]:
                below.append((access, path[len(folder) :]))
            elif path == access.path or (access.folder and path.startswith(folder)):
                return message
        visibilities = {await self._subject.visibility(access.context(), name) for access, name in below}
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
        await beat.rest(PULSE_S)
        now = self._runtime.wall_clock()
        for watch in self._watches:
            if watch.review_at <= now:
                self._schedule_review(watch)
        asked_s = self._runtime.monotonic()
        if not any(watch.next_heartbeat_s <= asked_s for watch in self._watches):
            return
        try:
            revision = await self._consensus.read_barrier(timeout_s=_BARRIER_S)
        except Fatal:
            raise
        except HoldfastError:
            return  # this node may be stale, so send no heartbeat
        self._pending.append(_Current(self._position_at(revision), asked_s))
        self._has_pending.set()

    # --- the tasks

    async def _repeat(self, work: Callable[[], Awaitable[None]]) -> None:
        while True:
            try:
                await work()
            except Exception as error:
                if is_local_damage(error):
                    self._runtime.on_fatal(error)
                    return
                log.exception("watches_failed")
                self._end_all(Unavailable("this node lost track of the changes to report: start the watch again"))

    def _end_all(self, error: HoldfastError) -> None:
        for watch in self._watches:
            watch.end(error)


def _stopping() -> Unavailable:
    return Unavailable("this node is stopping: start the watch on another node")
