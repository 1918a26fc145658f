"""How a cluster becomes a primary or a secondary, and stops being one."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import structlog
from msgspec.structs import replace

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import epochs, undo, unsent, wire
from holdfast.cluster.replication.epochs import EpochRelation, Fork
from holdfast.cluster.replication.extent import FIRST_KEYS
from holdfast.cluster.replication.fencing import promotion_delay_s
from holdfast.cluster.replication.receiver import Receiver
from holdfast.cluster.replication.records import (
    BOOKMARK_KEY,
    STANDING_KEY,
    Bookmark,
    ConsistentPoint,
    Epoch,
    Mode,
    Promotion,
    ReplicationState,
    Role,
    Secondary,
    Site,
    Superseded,
    encode,
    reserve_filters,
)
from holdfast.cluster.replication.reporter import Reporter
from holdfast.cluster.replication.secondaries import Secondaries
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import (
    FailedPrecondition,
    Sealed,
    Unavailable,
)
from holdfast.storage.batch import Batch, Put, Replicated
from holdfast.storage.feature_level import FeatureLevel

EPOCH_REVISIONS = 2**32
"""How far a promotion lifts revisions: what the old primary goes on to write, not knowing of it, never has a revision
that a record has here, by which two readings would pass for one."""

OUTWAIT_S_MAX = 25.0
"""For how long a promotion waits itself; nobody waits for an answer much longer."""

_log = structlog.stdlib.get_logger(__name__)


class Transitions(Secondaries):
    """See the module, and StandingChanges."""

    def __init__(
        self,
        raft: RaftNode,
        standings: ReplicationStateTracker,
        receiver: Receiver,
        reporter: Reporter,
        runtime: Runtime,
    ) -> None:
        super().__init__(raft, standings, runtime)
        self._receiver = receiver
        self._reporter = reporter
        self._promotion = asyncio.Lock()
        self.find_gaps: Callable[[], Awaitable[tuple[bytes, ...]]] | None = None
        """Returns the key prefixes that a filter may have excluded here. Needs the keys; raises Sealed."""

    async def disable(self, mode: Mode = Mode.DR) -> None:
        """Be no primary to secondaries of a kind, or no secondary for that. The data stays; an unfinished copy is
        rolled back."""
        following = self._standings.following
        if following is not None and following.mode is mode and not self._standings.whole:
            self._held(following, force=True)
            await self.forget_primary(mode)
        standing = self._standings.current
        part = None if standing is None else standing.part(mode)
        if standing is None or part is None:
            raise FailedPrecondition("this cluster does not replicate")
        if part.role is Role.SECONDARY:
            self.check_whole()
            left = None if part is standing else replace(standing, upstream=None)
            gone: tuple[bytes, ...] = (BOOKMARK_KEY,)
        else:
            others = tuple(one for one in standing.secondaries if one.mode is not mode)
            invited = tuple(one for one in standing.invitations if one.mode is not mode)
            kept = replace(standing, secondaries=others, invitations=invited, announce_to=())
            left, gone = kept if others or invited else standing.upstream, ()
        if left is None:
            await self._commit(Batch(deletes=(STANDING_KEY, *gone)))
        else:
            await self._store(left, Batch(deletes=gone))

    async def demote(self, mode: Mode = Mode.DR) -> ReplicationState:
        """Take no more writes, and be a secondary of a kind that waits to be given a primary. Secondaries get what is
        left."""
        standing = replace(self._primary(mode), role=Role.SECONDARY, mode=mode, announce_to=())
        state, fence = self._raft.state, self._fence(mode)
        here = Bookmark(
            epoch=standing.epoch.id,
            usable=True,
            revision=state.last_revision,
            restored_at=state.restored_at,
            requests_since_ms=standing.requests_since_ms,
        )
        return await self._store(standing, replace(fence, puts=(*fence.puts, Put(BOOKMARK_KEY, encode(here)))))

    # A secondary

    async def follow(
        self,
        site: Site,
        known: Sequence[Epoch],
        name: str,
        taken_over: Batch,
        mode: Mode = Mode.DR,
        upstream: ReplicationState | None = None,
    ) -> ReplicationState:
        """Be a secondary of another cluster. taken_over: see there; what was here is replaced. upstream: of a primary
        that is a performance secondary itself. One for performance keeps its own secondaries. A secondary first retains
        the data that the new primary's history lacks."""
        async with self._promotion:
            if taken_over.puts and self._keeps_replicas(mode):
                raise FailedPrecondition(
                    "that primary has other keys, and this cluster's own secondaries cannot follow it there: disable"
                    " dr/primary here first, and invite them again afterwards"
                )
            if (part := self._standings.following) is not None:
                await self._detach()
                await self._retain_before_following(part, known, mode)
            return await self._follow(site, known, name, taken_over, mode, upstream)

    def _keeps_replicas(self, mode: Mode) -> bool:
        """Whether this cluster remains a primary to its DR secondaries when it follows another cluster."""
        standing = self._standings.current
        if mode is not Mode.PERFORMANCE or standing is None:
            return False
        return standing.upstream is not None or bool(standing.own_replicas())

    async def _follow(
        self,
        site: Site,
        known: Sequence[Epoch],
        name: str,
        taken_over: Batch,
        mode: Mode,
        upstream: ReplicationState | None,
    ) -> ReplicationState:
        standing = ReplicationState(
            role=Role.SECONDARY,
            epochs=tuple(known),
            primary=site,
            secondary_id=name,
            mode=mode,
            requests_since_ms=self._raft.cluster_time_ms,
            upstream=upstream,
        )
        before, following = self._standings.current, self._standings.following
        if following is not None:  # until the new primary has said otherwise
            standing = replace(standing, stop_writes_after_s=following.stop_writes_after_s)
        if before is not None and self._keeps_replicas(mode):
            standing = ReplicationState(
                role=Role.PRIMARY, epochs=before.epochs, secondaries=before.own_replicas(), upstream=standing
            )
            standing = self._with_fence(standing, before.stop_writes_after_s)
        fence = self._fence(mode)
        puts = {put.key: put for put in (*fence.puts, *taken_over.puts)}
        restored_at = self._raft.state.restored_at
        bookmark = self._receiver.bookmark if self._standings.secondary else None
        usable = not taken_over.puts and (bookmark is None or bookmark.usable)
        puts[BOOKMARK_KEY] = Put(BOOKMARK_KEY, encode(Bookmark(epoch="", usable=usable, restored_at=restored_at)))
        kept = tuple(put for key, put in puts.items() if key not in taken_over.deletes)
        return await self._store(standing, Batch(puts=kept, deletes=taken_over.deletes))

    async def forget_primary(self, mode: Mode) -> ReplicationState:
        """Be a secondary that waits to be given a primary. An unfinished copy is rolled back."""
        async with self._promotion:
            self._secondary(mode)
            return await self._detach()

    async def _detach(self) -> ReplicationState:
        """Stop receiving from the primary, and roll back an unfinished copy."""
        standing, part = self._standings.current, self._standings.following
        assert standing is not None
        assert part is not None
        if part.primary is not None:
            standing = await self._store(standing.with_following(replace(part, primary=None)))
        await self._roll_back()
        return standing

    async def promote(self, mode: Mode = Mode.DR, *, force: bool) -> ReplicationState:
        """Be the primary. Where a copy is under way, the state before it is what counts. force: although that is none
        that the present primary had."""
        async with self._promotion:
            _, part = self._secondary(mode)
            self._held(part, force=force)
            synced_ms = self._synced_ms()
            await self._outwait(part)
            standing, part = self._secondary(mode)
            await self._store(standing.with_following(replace(part, promoting=True)))
            return await self._become_primary(synced_ms)

    async def go_on_promoting(self) -> None:
        """Bring a promotion to its end that another leader has begun, or this one before it failed."""
        async with self._promotion:
            if (part := self._standings.following) is not None and part.promoting:
                await self._become_primary()

    def _synced_ms(self) -> int | None:
        """When this secondary was last known to be up to date, in Unix milliseconds; None if that is unknown."""
        if self._receiver.progress.current_s == float("-inf"):
            return None
        return self._runtime.now_ms() - int(self._receiver.lag_s * 1000)

    def _held(self, part: ReplicationState, *, force: bool) -> ConsistentPoint:
        """What can be promoted here. Raises FailedPrecondition when there is nothing."""
        restored_at = self._raft.state.restored_at
        bookmark = self._receiver.bookmark or Bookmark(epoch="", usable=True, restored_at=restored_at)
        if not bookmark.usable:
            raise _not_usable()
        held = bookmark.held(restored_at)
        if held.epoch != part.epoch.id and not force:
            raise FailedPrecondition(
                "this secondary has nothing yet of what its present primary wrote: its state is an older one. Let the"
                " copy end if the primary can be reached. To go on with the older state, add force"
            )
        return held

    async def _become_primary(self, synced_ms: int | None = None) -> ReplicationState:
        """Once it is stored that this cluster is promoted: from then on nothing that was on its way counts."""
        standing = self._standings.current
        part = None if standing is None else standing.following
        assert standing is not None
        assert part is not None
        held, mode = self._held(part, force=True), part.mode
        if held.behind:
            await self._roll_back()
        now_ms = self._runtime.now_ms()
        promotion = Promotion(held.revision, now_ms, synced_ms or now_ms, await self._gaps(mode))
        former = () if part.primary is None else (_former(part.primary, now_ms, mode),)
        since_ms = held.requests_since_ms
        left = [one for one in part.siblings if mode is Mode.DR or one.mode is mode]
        secondaries = {one.id: one for one in (*left, *standing.secondaries, *former)}
        own = () if part is standing else standing.epochs  # who followed those goes on with these
        followed = {one.id for one in part.epochs}
        *earlier, new = self._next((*(one for one in own if one.id not in followed), *part.epochs), after=held.revision)
        made = ReplicationState(
            role=Role.PRIMARY,
            epochs=(*earlier, replace(new, promotion=promotion)),
            secondaries=tuple(secondaries.values()),
            invitations=reserve_filters(one for one in part.invitations if one.id not in secondaries),
            announce_to=tuple(one.id for one in (*former, *left) if secondaries[one.id] is one),
            requests_since_ms=self._raft.cluster_time_ms if since_ms is None else since_ms,
            upstream=part.upstream,
        )
        made = self._with_fence(made, part.stop_writes_after_s or standing.stop_writes_after_s)
        state = self._raft.state
        above = Replicated((), state.last_revision + EPOCH_REVISIONS, state.restored_at)
        stored = await self._store(made, Batch(deletes=(BOOKMARK_KEY,), replicated=above))
        _log.warning("replication_promoted", epoch=made.epoch.number, revision=held.revision, went_back=held.behind)
        return stored

    def _with_fence(self, primary: ReplicationState, stop_writes_after_s: int) -> ReplicationState:
        """Return a new primary's standing with the setting it inherits. A 0.2.0 leader would then accept no writes
        until a secondary follows, so this needs the feature level."""
        if not stop_writes_after_s or self._raft.state.feature_level < FeatureLevel.V0_3:
            return primary
        return replace(primary, stop_writes_after_s=stop_writes_after_s, awaiting_secondary=True)

    async def secondary_caught_up(self) -> None:
        """Require a current secondary for writes from now on."""
        await self._store(replace(self._primary(), awaiting_secondary=False))

    def promotion_wait_s(self, mode: Mode) -> float:
        """Return how long a promotion would wait for the old primary to stop. Raises FailedPrecondition unless this
        cluster is a secondary of that kind."""
        return self._reporter.wait_s(promotion_delay_s(self._secondary(mode)[1].stop_writes_after_s))

    def may_have_gaps(self, mode: Mode) -> bool:
        """Return whether a filter may have excluded data from this secondary."""
        bookmark = self._receiver.current
        return mode is Mode.PERFORMANCE and (bookmark is None or not bookmark.digest or bool(bookmark.extent))

    async def _gaps(self, mode: Mode) -> tuple[bytes, ...]:
        """The key prefixes that a filter may have excluded from this secondary."""
        if not self.may_have_gaps(mode):
            return ()
        try:
            return epochs.ALL_SHARED if self.find_gaps is None else await self.find_gaps()
        except Sealed:
            return epochs.ALL_SHARED

    async def _roll_back(self) -> None:
        """Undo a copy that will not finish."""
        await undo.roll_back(self._raft.state, self._receiver.bookmark, self._commit)

    def check_whole(self) -> None:
        """Raise Unavailable on a secondary while a copy is under way: what belongs together may not fit."""
        bookmark = self._receiver.bookmark
        if self._standings.secondary and bookmark is not None and not bookmark.whole:
            raise Unavailable(
                "this secondary is being sent a copy of its primary's state: try again in a moment. If the primary is"
                " lost, `promote`, `update-primary` and `disable` work with an operation token, without -performance"
            )

    async def _outwait(self, standing: ReplicationState) -> None:
        """Wait until the old primary takes no writes any more, where it was to stop without this secondary."""
        if standing.stop_writes_after_s:
            left_s = self._reporter.silence(promotion_delay_s(standing.stop_writes_after_s))
            if left_s > OUTWAIT_S_MAX:
                raise Unavailable(
                    f"the old primary may take writes for another {left_s:.0f} s, which would be lost: promote this"
                    " cluster again then",
                    retry_after_ms=int(left_s * 1000),
                )
            _log.info("promotion_waits", seconds=left_s)
            await asyncio.sleep(left_s)

    # Superseded

    async def superseded(self, site: Site, theirs: Sequence[Epoch], name: str, mode: Mode = Mode.DR) -> None:
        """Another cluster was promoted: stop writing, and follow it once what it has not got was put away. Raises
        FailedPrecondition when it was promoted apart from this one."""
        standing = self._standings.current
        if standing is None:
            raise FailedPrecondition("this cluster does not replicate (any more)")
        part = standing.part(mode) or standing
        verdict = epochs.compare(part.epochs, theirs)
        if verdict is EpochRelation.SAME and part.role is Role.SECONDARY:
            return
        if verdict is not EpochRelation.NEWER:
            raise FailedPrecondition(
                "the two clusters were promoted apart from each other: look which one has the data that counts, and"
                " demote the other"
            )
        after = epochs.began_after(part.epoch.id, theirs)
        ended = ReplicationState(
            role=Role.SECONDARY,
            mode=mode,
            epochs=part.epochs,
            superseded=Superseded(site=site, secondary_id=name, epochs=tuple(theirs), after=after, mode=mode),
            secondaries=part.own_replicas() if mode is Mode.PERFORMANCE else (),
            stop_writes_after_s=part.stop_writes_after_s,
            upstream=part.upstream,
        )
        made = replace(standing, upstream=ended) if part is standing.upstream else ended
        await self._store(made, self._fence(mode))
        _log.warning("replication_superseded", by=site.name, epoch=theirs[-1].number, after=after)

    async def put_away(self) -> None:
        """Retain the data that the promoted cluster lacks, then follow that cluster."""
        async with self._promotion:
            part = self._standings.following
            if part is None or (pending := part.superseded) is None:
                return
            await self._roll_back()
            await self._retain_before_following(part, pending.epochs, pending.mode)
            await self._follow(pending.site, pending.epochs, pending.secondary_id, Batch(), pending.mode, part.upstream)

    async def _retain_before_following(self, part: ReplicationState, theirs: Sequence[Epoch], mode: Mode) -> None:
        end = None if part.upstream is None else FIRST_KEYS[Mode.PERFORMANCE]  # the shared data is with its primary
        await self._retain(part.epoch, epochs.find_fork(part.epochs, theirs, mode), FIRST_KEYS[mode], end)

    async def _retain(self, epoch: Epoch, fork: Fork | None, first: bytes, end: bytes | None) -> None:
        """Retain the data between two keys that the other side of a fork lacks."""
        if fork is None:
            return

        async def write(puts: Sequence[Put]) -> None:
            await self._commit(Batch(puts=tuple(puts)))

        count = await unsent.put_away(
            self._raft.state,
            epoch=epoch.id,
            fork=fork,
            first=first,
            end=end,
            now_ms=self._runtime.now_ms(),
            write=write,
        )
        _log.warning("replication_kept_unsent", records=count)

    async def forget_unsent(self) -> None:
        """Drop what was put away."""
        await self._commit(Batch(deletes=tuple(unsent.keys(self._raft.state))))

    async def announced(self, names: Sequence[str]) -> None:
        """Secondaries know that this cluster was promoted."""
        standing = self._primary()
        now_ms = self._runtime.now_ms()
        secondaries = tuple(replace(one, since_ms=now_ms) if one.id in names else one for one in standing.secondaries)
        announce_to = tuple(one for one in standing.announce_to if one not in names)
        await self._store(replace(standing, secondaries=secondaries, announce_to=announce_to))

    async def primary_says(self, said: wire.Reported) -> None:
        """The primary has other nodes, epochs, secondaries, or another rule about writes, than was known."""
        standing = self._standings.current
        part = None if standing is None else standing.following
        if standing is None or part is None or part.primary is None or part.primary.cluster_id != said.site.cluster_id:
            return
        changed = replace(part, primary=said.site, stop_writes_after_s=said.stop_writes_after_s, siblings=said.siblings)
        changed = replace(changed, invitations=said.reserved_filters)
        if part.mode is Mode.DR:
            if said.upstream is not None and part.shared_epochs[-1].id != said.upstream.epoch.id:
                # The primary now follows a promoted cluster, and the next copy brings that cluster's shared data.
                fork = epochs.find_fork(part.shared_epochs, said.upstream.epochs, Mode.PERFORMANCE)
                await self._retain(part.shared_epochs[-1], fork, FIRST_KEYS[Mode.PERFORMANCE], None)
                if self._standings.current != standing:
                    return
            changed = replace(changed, upstream=said.upstream)
        if epochs.compare(part.epochs, said.epochs) is EpochRelation.NEWER:
            changed = replace(changed, epochs=said.epochs)
        if changed != part:
            await self._store(standing.with_following(changed))


def _not_usable() -> FailedPrecondition:
    return FailedPrecondition(
        "this secondary never had a whole copy of its primary's state: see `holdfast operator replication status`. If"
        " the primary is lost, this cluster has no data to serve: give it another primary with `update-primary`, or"
        " empty the nodes' data folders and restore a snapshot"
    )


def _former(site: Site, now_ms: int, mode: Mode) -> Secondary:
    return Secondary(id=f"{site.name or 'primary'}-{site.cluster_id[:8]}", site=site, since_ms=now_ms, mode=mode)
