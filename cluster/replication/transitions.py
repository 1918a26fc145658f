"""Role transitions: how a cluster becomes, and stops being, a primary or a secondary.

`announce_to` lists the clusters that have not acknowledged a promotion, and survives a demotion. A detached secondary
keeps its former primary as a sibling. A primary also repeats the announcement to every former primary that does not
report, so one that returns from an old snapshot or disk is superseded again. The siblings arrive with the activation or
the announcement, so a secondary that is promoted before its first report has them too.
"""

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import structlog
from msgspec.structs import replace

from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import drills, epochs, forks, timelines, top_position, undo, unsent, wire
from holdfast.cluster.replication.epochs import EpochRelation, Fork
from holdfast.cluster.replication.extent import FIRST_KEYS
from holdfast.cluster.replication.fencing import promotion_delay_s
from holdfast.cluster.replication.promotion_wait import PromotionWait
from holdfast.cluster.replication.receiver import Receiver
from holdfast.cluster.replication.records import (
    BOOKMARK_KEY,
    REPLICATION_STATE_KEY,
    Bookmark,
    ConsistentPoint,
    Divergence,
    Epoch,
    Invitation,
    Mode,
    Promotion,
    ReplicationState,
    Role,
    Secondary,
    Site,
    Superseded,
    Timeline,
    encode,
    former_primary_id,
    reserve_filters,
)
from holdfast.cluster.replication.reporter import Reporter
from holdfast.cluster.replication.secondaries import Secondaries
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.replication.state_writer import COMMIT_S, reevaluated
from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import (
    Conflict,
    FailedPrecondition,
    OutcomeUnknown,
    Sealed,
    Unavailable,
)
from holdfast.storage import restore_id
from holdfast.storage.batch import Batch, Put, Replicated

EPOCH_REVISIONS = 2**32
"""How far a promotion advances the revision, so that later writes at the old primary never share a revision with a
different record here.
"""

_log = structlog.stdlib.get_logger(__name__)


class Transitions(Secondaries):
    """Demotes, promotes and disables this cluster, and changes its primary. Runs on the leader."""

    def __init__(
        self,
        raft: RaftNode,
        state_tracker: ReplicationStateTracker,
        receiver: Receiver,
        reporter: Reporter,
        runtime: Runtime,
    ) -> None:
        super().__init__(raft, state_tracker, runtime)
        self._receiver = receiver
        self._reporter = reporter
        self._promotion = asyncio.Lock()
        self.promotion_wait = PromotionWait(raft, state_tracker, reporter)
        self.find_gaps: Callable[[], Awaitable[tuple[bytes, ...]]] | None = None
        """Returns the key prefixes that a paths filter may have withheld from this cluster. Raises Sealed."""

    async def disable(self, mode: Mode = Mode.DR) -> None:
        """Disable DR or performance replication, in either role. The data is kept; an unfinished full
        copy is undone.
        """
        following = self._state_tracker.following
        if following is not None and following.mode is mode and not self._state_tracker.whole:
            self._held(following, force=True)
            await self.detach_from_primary(mode)
        replication_state = self._state_tracker.current
        part = None if replication_state is None else replication_state.part(mode)
        if replication_state is None or part is None:
            raise FailedPrecondition("replication of this mode is not enabled on this cluster")
        if part.role is Role.SECONDARY:
            self.check_whole()
            remaining = None if part is replication_state else replace(replication_state, upstream=None)
            deletes: tuple[bytes, ...] = (BOOKMARK_KEY,)
        else:
            others = tuple(entry for entry in replication_state.secondaries if entry.mode is not mode)
            invited = tuple(entry for entry in replication_state.invitations if entry.mode is not mode)
            unaware = tuple(entry.id for entry in others if entry.id in replication_state.announce_to)
            reduced = replace(replication_state, secondaries=others, invitations=invited, announce_to=unaware)
            remaining, deletes = reduced if others or invited else replication_state.upstream, ()
        if remaining is None:
            await self._commit(Batch(deletes=(REPLICATION_STATE_KEY, *deletes)))
        else:
            await self._store(remaining, Batch(deletes=deletes))

    @reevaluated
    async def demote(self, mode: Mode = Mode.DR) -> ReplicationState:
        """Stop accepting writes and become a secondary without a primary. Secondaries still receive the last writes."""
        return await self._demote(mode)

    @reevaluated
    async def step_down(self, site: Site, theirs: Sequence[Epoch]) -> None:
        """Demote this cluster if it is still a primary, although `site` was promoted after it.

        Raise FailedPrecondition if the two were promoted independently.
        """
        replication_state = self._state_tracker.current
        if replication_state is None or replication_state.following is not None:
            return
        relation = epochs.compare(replication_state.epochs, theirs)
        if relation is EpochRelation.NEWER:
            await self._demote(Mode.DR)
            _log.warning("replication_stepped_down", by=site.name, epoch=theirs[-1].number)
        elif relation is not EpochRelation.SAME:
            raise _promoted_independently()

    async def _demote(self, mode: Mode) -> ReplicationState:
        replication_state = replace(self._primary(mode), role=Role.SECONDARY, mode=mode)
        state, fence = self._raft.state, self._fence_for_demotion()
        here = Bookmark(
            epoch=replication_state.epoch.id,
            usable=True,
            revision=state.last_revision,
            restored_at=state.restored_at,
            requests_since_ms=replication_state.requests_since_ms,
            traced=state.last_revision,
        )
        position = Put(BOOKMARK_KEY, encode(here)), timelines.put(timelines.RECEIVED_KEY, timelines.own(state))
        return await self._store(replication_state, replace(fence, puts=(*fence.puts, *position)))

    def _fence_for_demotion(self) -> Batch:
        """Return `_fence`, with the position at the top primary that a performance secondary's bookmark has so far."""
        state, fence = self._raft.state, self._fence()
        position = top_position.current(state, self._state_tracker.current)
        return replace(fence, puts=(*fence.puts, *top_position.puts(state, position)))

    # Secondary

    @reevaluated
    async def follow(
        self,
        site: Site,
        known: Sequence[Epoch],
        name: str,
        adopt_keys: Callable[[], Awaitable[Batch]] | None = None,
        mode: Mode = Mode.DR,
        upstream: ReplicationState | None = None,
        timeline: Timeline = (),
        check_data: Callable[[], Awaitable[None]] | None = None,
        siblings: tuple[Secondary, ...] = (),
    ) -> ReplicationState:
        """Become a secondary of the cluster `site`, whose data replaces this cluster's.

        An existing secondary first saves the data that the new primary lacks. A performance secondary keeps its DR
        secondaries.

        known: the new primary's history of promotions.
        name: this cluster's secondary ID at the new primary.
        adopt_keys: returns the batch that adopts the primary's keys, given the current state.
        upstream: set if the primary is itself a performance secondary.
        timeline: the new primary's.
        check_data: raises if an unrelated primary may not replace this cluster's data. No write commits between it and
            the change.
        siblings: the new primary's other secondaries.
        """
        wanted = ReplicationState(
            role=Role.SECONDARY,
            epochs=tuple(known),
            primary=site,
            secondary_id=name,
            mode=mode,
            siblings=siblings,
            upstream=upstream,
        )
        async with self._promotion:
            if self._state_tracker.current is not None and self._state_tracker.following is None:
                raise FailedPrecondition("this cluster has become a primary meanwhile: demote it first")
            await self._follow_successor()  # only the announcement knows where the two logs diverged
            keys_differ = adopt_keys is not None and bool((await adopt_keys()).puts)
            if keys_differ and self._keeps_replicas(mode):
                raise FailedPrecondition(
                    "the new primary has different keys, so this cluster's DR secondaries cannot follow:"
                    " disable dr/primary here first, and activate them again afterwards"
                )
            shared: Timeline = ()
            if (part := self._state_tracker.following) is not None:
                await self._detach()
                if epochs.are_related(part.epochs, [epoch.id for epoch in known]):
                    divergence = self._divergence(part, known, timeline)
                    await self._retain_before_following(part, wanted, divergence)
                    shared, check_data = divergence.shared, None
                    wanted = replace(wanted, invitations=_carry_filters(part, siblings))
            if check_data is None and not keys_differ:
                return await self._follow(wanted, Batch(), shared)
            # A write between the scan and the batch would be undone, or remain under keys that nobody has any more.
            async with self._raft.exclusive(timeout_s=COMMIT_S):
                if check_data is not None:
                    await check_data()
                if adopt_keys is None or not keys_differ:
                    return await self._follow(wanted, Batch(), shared)
                return await self._follow(wanted, await adopt_keys(), ())

    def _divergence(self, part: ReplicationState, known: Sequence[Epoch], timeline: Timeline) -> Divergence:
        """Compare the timeline of this cluster's data with that of a cluster that it is about to follow."""
        state, bookmark = self._raft.state, self._receiver.bookmark
        # A superseded primary still has the data of its own log, and may be sent another announcement.
        leads = part.role is Role.PRIMARY or (part.superseded is not None and bookmark is None)
        if not leads and bookmark is not None and forks.is_restored(state, bookmark):
            return Divergence(after=0)  # restored from a secondary's snapshot: all records have the restore's revision
        ours = timelines.own(state) if leads else timelines.received(state, bookmark)
        divergence = timelines.compare(ours, timeline, same_epoch=part.epoch.id == known[-1].id)
        if not leads and self._receiver.forked and not divergence.shared and part.epoch.id == known[-1].id:
            return Divergence(after=0)
        return divergence

    def _keeps_replicas(self, mode: Mode) -> bool:
        """Whether this cluster remains a primary to its DR secondaries when it follows another cluster."""
        replication_state = self._state_tracker.current
        if mode is not Mode.PERFORMANCE or replication_state is None:
            return False
        return replication_state.upstream is not None or bool(replication_state.own_replicas())

    async def _follow(self, wanted: ReplicationState, taken_over: Batch, shared: Timeline) -> ReplicationState:
        """Store the secondary's state `wanted`, and a bookmark that starts a full copy."""
        replication_state = replace(wanted, requests_since_ms=self._raft.cluster_time_ms)
        before, following = self._state_tracker.current, self._state_tracker.following
        if following is not None:  # until the new primary reports its own setting
            replication_state = replace(replication_state, stop_writes_after_s=following.stop_writes_after_s)
        if before is not None and self._keeps_replicas(wanted.mode):
            replication_state = self._with_fence(_with_replicas(replication_state, before), before.stop_writes_after_s)
        fence = self._fence()
        puts = {put.key: put for put in (*fence.puts, *taken_over.puts)}
        restored_at = self._raft.state.restored_at
        bookmark = self._receiver.bookmark if self._state_tracker.secondary else None
        usable = not taken_over.puts and (bookmark is None or bookmark.usable)
        traced = (shared[-1].end or 0) if shared else 0  # the rest has been retained
        start = Bookmark(epoch="", usable=usable, restored_at=restored_at, traced=traced)
        puts[BOOKMARK_KEY] = Put(BOOKMARK_KEY, encode(start))
        puts[timelines.RECEIVED_KEY] = timelines.put(timelines.RECEIVED_KEY, shared)
        if replication_state.role is Role.SECONDARY:
            puts[timelines.OWN_KEY] = timelines.put(timelines.OWN_KEY, ())
        final_puts = tuple(put for key, put in puts.items() if key not in taken_over.deletes)
        deletes = (*taken_over.deletes, *drills.obsolete_after_following(self._raft.state))
        return await self._store(replication_state, replace(fence, puts=final_puts, deletes=deletes))

    @reevaluated
    async def detach_from_primary(self, mode: Mode) -> ReplicationState:
        """Detach this secondary from its primary. An unfinished full copy from the primary is undone."""
        async with self._promotion:
            self._secondary(mode)
            return await self._detach()

    @reevaluated
    async def reattach(self, before: ReplicationState) -> None:
        """Return to the primary in `before`, if a command that failed has detached this secondary from it."""
        current, part = self._state_tracker.current, self._state_tracker.following
        if current is None or part is None or before.primary is None or part.superseded or part.promoting:
            return
        if part.primary is None and part.epoch == before.epoch:
            await self._store(current.with_following(replace(part, primary=before.primary, siblings=before.siblings)))

    async def _detach(self) -> ReplicationState:
        """Stop receiving from the primary, and undo an unfinished full copy of its data."""
        replication_state, part = self._state_tracker.current, self._state_tracker.following
        assert replication_state is not None
        assert part is not None
        if part.primary is not None:
            former = _old_primary_as_secondary(part.primary, self._runtime.now_ms(), part.mode)
            detached = replace(part, primary=None, siblings=(*part.siblings, former))  # a promotion must still reach it
            replication_state = await self._store(replication_state.with_following(detached))
        await self._roll_back()
        return replication_state

    async def promote(self, mode: Mode = Mode.DR, *, force: bool, drill: bool = False) -> ReplicationState:
        """Promote this secondary. An unfinished full copy from the primary is undone.

        force: promote even if the data is from an earlier primary.
        drill: begin a drill, in the batch that commits this cluster to the promotion.
        """
        _, part = self._secondary(mode)
        self._held(part, force=force)  # fail before the primary is affected
        synced_ms = self._synced_ms()
        async with self.promotion_wait.primary_stopped(part), self._promotion:
            await self._begin_promotion(mode, force=force, drill=drill)
            try:
                return await self._become_primary(synced_ms)
            except (Unavailable, Conflict) as error:
                self._promoting()
                raise OutcomeUnknown(
                    f"the promotion has begun and was interrupted ({error.reason}). The leader finishes it: see"
                    " `holdfast operator replication status`"
                ) from error

    @reevaluated
    async def _begin_promotion(self, mode: Mode, *, force: bool, drill: bool) -> None:
        """Store the `promoting` flag, which commits this cluster to the promotion."""
        replication_state, part = self._secondary(mode)
        self.promotion_wait.check()
        self._held(part, force=force)
        more = drills.promotion_batch(mode) if drill else None
        await self._store(replication_state.with_following(replace(part, promoting=True)), more)

    async def resume_promotion(self) -> None:
        """Finish a promotion that was interrupted, on this or another leader."""
        async with self._promotion:
            if (part := self._state_tracker.following) is not None and part.promoting:
                await self._become_primary()

    def _synced_ms(self) -> int | None:
        """When this secondary was last known to be up to date, in Unix milliseconds; None if that is unknown."""
        if self._receiver.progress.current_s == float("-inf"):
            return None
        return self._runtime.now_ms() - int(self._receiver.lag_s * 1000)

    def _held(self, part: ReplicationState, *, force: bool) -> ConsistentPoint:
        """Return the last consistent state of this secondary's data, which a promotion would use.

        Raise FailedPrecondition if there is none.
        """
        restored_at = self._raft.state.restored_at
        bookmark = self._receiver.bookmark or Bookmark(epoch="", usable=True, restored_at=restored_at)
        if not bookmark.usable:
            raise _not_usable()
        held = bookmark.held(restored_at)
        if held.epoch != part.epoch.id and not force and not bookmark.forked:  # after a fork, no copy will finish
            raise FailedPrecondition(
                "this secondary has not finished a copy from its current primary, so its data is from an earlier"
                " primary, a snapshot or the cluster that it replaced. If the current primary is reachable, let the"
                " copy finish. If it is lost, add force"
            )
        return held

    @reevaluated
    async def _become_primary(self, synced_ms: int | None = None) -> ReplicationState:
        """Complete a promotion by storing the replication state of a primary.

        The state's `promoting` flag must already be stored. That write makes any batch from the old primary that is
        still in flight conflict.
        """
        _, part = self._promoting()
        held, mode = self._held(part, force=True), part.mode
        if held.behind:
            await self._roll_back()
        now_ms = self._runtime.now_ms()
        promotion = Promotion(held.revision, now_ms, synced_ms or now_ms, await self._gaps(mode))
        if part.upstream is not None and held.epoch:
            newest = await unsent.newest_revision(self._raft.state, FIRST_KEYS[Mode.PERFORMANCE])
            promotion = replace(promotion, shared_after=newest)
        replication_state, part = self._promoting()  # a report may have been stored meanwhile
        former = [] if part.primary is None else [_old_primary_as_secondary(part.primary, now_ms, mode)]
        since_ms = held.requests_since_ms
        siblings = self._inherited_siblings(part)
        # A demoted primary that then enabled dr/primary has its earlier secondaries in `part`.
        listed = {entry.site.cluster_id for entry in replication_state.secondaries}
        kept = [entry for entry in part.secondaries if entry.site.cluster_id not in listed]
        # The old primary may have become this cluster's DR secondary under the same ID, and then stays one.
        own_ids = {entry.id for entry in replication_state.secondaries}
        former = [entry for entry in former if entry.id not in own_ids]
        secondaries = {entry.id: entry for entry in (*siblings, *kept, *replication_state.secondaries, *former)}
        informed = {entry.id for entry in replication_state.secondaries if secondaries[entry.id] is entry}
        informed.difference_update(replication_state.announce_to)
        own = (
            () if part is replication_state else replication_state.epochs
        )  # so that its own secondaries see a successor
        followed = {entry.id for entry in part.epochs}
        *earlier, new = self._next(
            (*(entry for entry in own if entry.id not in followed), *part.epochs), after=held.revision
        )
        # A DR secondary has no filter, so one that takes a performance secondary's ID or place leaves it reserved.
        performance_ids = {entry.id for entry in secondaries.values() if entry.mode is Mode.PERFORMANCE}
        holders: tuple[Secondary | Invitation, ...] = (*part.invitations, *siblings, *part.secondaries)
        promoted = ReplicationState(
            role=Role.PRIMARY,
            epochs=(*earlier, replace(new, promotion=promotion)),
            secondaries=tuple(secondaries.values()),
            invitations=reserve_filters(entry for entry in holders if entry.id not in performance_ids),
            announce_to=tuple(name for name in secondaries if name not in informed),
            requests_since_ms=self._raft.cluster_time_ms if since_ms is None else since_ms,
            upstream=part.upstream,
        )
        promoted = self._with_fence(promoted, part.stop_writes_after_s or replication_state.stop_writes_after_s)
        state = self._raft.state
        above = Replicated((), state.last_revision + EPOCH_REVISIONS, state.restored_at)
        timeline = timelines.promoted(timelines.own(state), timelines.received(state, self._receiver.bookmark))
        at_top = top_position.promotion_puts(state, part)
        puts, deletes = (timelines.put(timelines.OWN_KEY, timeline), *at_top), () if at_top else (BOOKMARK_KEY,)
        if held.epoch:  # otherwise the data is from this cluster's own restore, or from before it was a secondary
            puts += restore_id.promotion_puts(state.get(restore_id.KEY), state.restored_at)
        stored = await self._store(promoted, Batch(puts=puts, deletes=deletes, replicated=above))
        self._reporter.resume()
        _log.warning("replication_promoted", epoch=promoted.epoch.number, revision=held.revision, went_back=held.behind)
        return stored

    def _inherited_siblings(self, part: ReplicationState) -> list[Secondary]:
        """Return the old primary's other secondaries that a promotion is announced to.

        When a performance secondary is promoted, the DR secondaries stay with the old primary. A former primary among
        them may have missed that cluster's promotion, and would keep serving if that cluster is lost.

        It is listed as `demote_only` and sent `StepDown`, until it acknowledges or a secondary
        reports that it replicates there. Its own primary can still supersede it; if that one is lost, `update-primary`
        retains its changes. It is not superseded from here: as a DR secondary it would lose its tokens and leases, as a
        performance secondary it would serve revoked ones, and either would take it from a primary that may be running.
        """
        siblings = [entry for entry in part.siblings if part.mode is Mode.DR or entry.mode is part.mode]
        former = (entry for entry in part.siblings if entry not in siblings and entry.is_former_primary)
        return [*siblings, *(replace(entry, mode=part.mode, demote_only=True) for entry in former)]

    def _promoting(self) -> tuple[ReplicationState, ReplicationState]:
        """Return the state and its secondary part, or raise Conflict if the `promoting` flag is gone."""
        replication_state, part = self._state_tracker.current, self._state_tracker.following
        if replication_state is None or part is None or not part.promoting:
            raise Conflict("another change of this cluster's role ended the promotion: check the status")
        return replication_state, part

    def _with_fence(self, primary: ReplicationState, stop_writes_after_s: int) -> ReplicationState:
        """Return a new primary's replication state with the old primary's `stop-writes-after` limit."""
        if not stop_writes_after_s:
            return primary
        return replace(primary, stop_writes_after_s=stop_writes_after_s, awaiting_secondary=True)

    async def secondary_caught_up(self) -> None:
        """Record that a secondary has caught up since the promotion, so that writes again require an up-to-date
        secondary.
        """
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
        """Undo a full copy from the primary that will not finish."""
        await undo.roll_back(self._raft.state, self._receiver.bookmark, self._commit)

    def check_whole(self) -> None:
        """Raise Unavailable on a secondary during a full copy from its primary, when records may be inconsistent."""
        bookmark = self._receiver.bookmark
        if self._state_tracker.secondary and bookmark is not None and not bookmark.whole:
            raise Unavailable(
                "this secondary is receiving a copy of its primary's data: retry shortly. If the primary is"
                " lost, `promote`, `update-primary` and `disable` work with an operation token, without"
                " -performance"
            )

    # Superseded

    async def superseded(
        self,
        site: Site,
        theirs: Sequence[Epoch],
        name: str,
        mode: Mode = Mode.DR,
        timeline: Timeline = (),
        siblings: tuple[Secondary, ...] = (),
    ) -> None:
        """Stop accepting writes because another cluster was promoted in place of this one.

        This cluster saves its unreplicated changes, and then becomes that cluster's secondary. Raise FailedPrecondition
        if the two were promoted independently, and Unavailable if it is already that cluster's secondary of the other
        mode.

        siblings: that cluster's other secondaries.
        """
        replication_state = self._state_tracker.current
        if replication_state is None:
            raise FailedPrecondition("replication is not enabled on this cluster")
        part = replication_state.part(mode) or replication_state
        follows_sender = part.primary is not None and part.primary.cluster_id == site.cluster_id
        if follows_sender and part.mode is not mode:  # the sender drops its outdated entry after the next report
            raise Unavailable(f"this cluster is already a {part.mode.value} secondary of the promoted cluster")
        relation = epochs.compare(part.epochs, theirs)
        if relation is EpochRelation.SAME and part.role is Role.SECONDARY:
            return
        if relation is not EpochRelation.NEWER:
            raise _promoted_independently()
        after, divergence = epochs.began_after(part.epoch.id, theirs), self._divergence(part, theirs, timeline)
        ended = ReplicationState(
            role=Role.SECONDARY,
            mode=mode,
            epochs=part.epochs,
            superseded=Superseded(
                site=site, secondary_id=name, epochs=tuple(theirs), after=after, mode=mode, divergence=divergence
            ),
            secondaries=part.own_replicas() if mode is Mode.PERFORMANCE else (),
            announce_to=part.announce_to if mode is Mode.PERFORMANCE else (),
            siblings=siblings,
            invitations=_carry_filters(part, siblings),
            stop_writes_after_s=part.stop_writes_after_s,
            upstream=part.upstream,
        )
        updated = replace(replication_state, upstream=ended) if part is replication_state.upstream else ended
        await self._store(updated, self._fence_for_demotion())
        _log.warning("replication_superseded", by=site.name, epoch=theirs[-1].number, after=after)

    async def retain_unsent(self) -> None:
        """Save the data that the promoted cluster lacks, so that an operator can re-apply it, then become its
        secondary.
        """
        async with self._promotion:
            await self._follow_successor()

    async def _follow_successor(self) -> None:
        part = self._state_tracker.following
        if part is None or (pending := part.superseded) is None:
            return
        await self._roll_back()
        wanted = ReplicationState(
            role=Role.SECONDARY,
            epochs=pending.epochs,
            primary=pending.site,
            secondary_id=pending.secondary_id,
            mode=pending.mode,
            siblings=part.siblings,
            invitations=part.invitations,
            upstream=part.upstream,
        )
        await self._retain_before_following(part, wanted, pending.divergence)
        await self._follow(wanted, Batch(), pending.divergence.shared)

    async def _retain_before_following(
        self, part: ReplicationState, wanted: ReplicationState, divergence: Divergence
    ) -> None:
        """Save the data that the primary of `wanted` lacks.

        In a chain, shared records have the top primary's revisions, so a fork between a performance secondary and its
        DR secondary does not locate them. `update-primary` at such a DR secondary therefore retains all shared data,
        unless the new primary follows the same top epoch and lacks nothing of its log. A promoted DR secondary records
        the revision of its newest shared record in its epoch (`Promotion.shared_after`). The clusters that it
        supersedes retain the shared changes after that, because the top primary may be lost as well. They retain all
        shared data if that revision is unknown, or if they finished a copy after the fork (`Bookmark.copied_at`), since
        a copy brings records of any revision.
        """
        theirs, end = wanted.epochs, None
        fork = epochs.with_divergence(epochs.find_fork(part.epochs, theirs, wanted.mode), divergence, theirs)
        if part.upstream is not None:  # the shared data has the top primary's revisions, not those of the fork
            same_source = wanted.upstream is not None and wanted.upstream.epoch.id == part.upstream.epoch.id
            became_top = any(epoch.id == part.upstream.epoch.id for epoch in theirs)
            if same_source and (fork is None or (part.superseded is not None and not became_top)):
                end = FIRST_KEYS[Mode.PERFORMANCE]
                if fork is not None:
                    await self._retain(part.epoch, self._shared_fork(part, theirs, fork), end, None)
            else:
                fork = replace(fork or Fork(wanted.epoch.id, self._raft.state.last_revision), gaps=epochs.ALL_SHARED)
        await self._retain(part.epoch, fork, FIRST_KEYS[wanted.mode], end)

    def _shared_fork(self, part: ReplicationState, theirs: Sequence[Epoch], fork: Fork) -> Fork:
        """Return a fork between a performance secondary and its successor in the top primary's revisions."""
        bookmark = self._receiver.current
        # A copy brings records of any revision, so it helps to know the successor's newest only if it has that copy.
        has_copy = bookmark is not None and 0 < bookmark.copied_at < fork.after
        return replace(fork, after=epochs.shared_after(part.epochs, theirs) if has_copy else 0)

    async def _retain(self, epoch: Epoch, fork: Fork | None, first: bytes, end: bytes | None) -> None:
        """Save the data between two keys that the promoted cluster never received, so that an operator
        can re-apply it.

        Nothing is saved during a first copy. The records are then a part of the primary's data, mixed with remains of
        the replaced data whose keys this cluster no longer has. The safety copy has the earlier data.
        """
        bookmark = self._receiver.bookmark
        if fork is None or (bookmark is not None and not bookmark.usable):
            return

        async def write(puts: Sequence[Put]) -> None:
            await self._commit(Batch(puts=tuple(puts)))

        count = await unsent.retain_unsent(
            self._raft.state,
            epoch=epoch.id,
            fork=fork,
            first=first,
            end=end,
            now_ms=self._runtime.now_ms(),
            write=write,
        )
        _log.warning("replication_kept_unsent", records=count)

    async def discard_unsent(self) -> None:
        """Delete the unreplicated changes that this cluster saved when another cluster was promoted."""
        await self._commit(Batch(deletes=tuple(unsent.keys(self._raft.state))))

    async def announced(self, names: Sequence[str]) -> None:
        """Record that these secondaries know of this cluster's promotion."""
        replication_state = self._primary()
        now_ms = self._runtime.now_ms()
        secondaries = tuple(
            replace(entry, since_ms=now_ms) if entry.id in names else entry
            for entry in replication_state.secondaries
            if not (entry.demote_only and entry.id in names)
        )
        announce_to = tuple(entry for entry in replication_state.announce_to if entry not in names)
        await self._store(replace(replication_state, secondaries=secondaries, announce_to=announce_to))

    async def apply_primary_report(self, report: wire.Reported) -> None:
        """Store what the primary reports about itself: its nodes, promotions, secondaries and `stop-writes-after`
        limit.
        """
        replication_state = self._state_tracker.current
        part = None if replication_state is None else replication_state.following
        if (
            replication_state is None
            or part is None
            or part.primary is None
            or part.primary.cluster_id != report.site.cluster_id
        ):
            return
        changed = replace(part, primary=report.site, stop_writes_after_s=report.stop_writes_after_s)
        has_current_peers = report.head >= self._receiver.progress.peers_head
        if has_current_peers:
            changed = replace(changed, siblings=report.siblings, invitations=report.reserved_filters)
        if part.mode is Mode.DR:
            if report.upstream is not None and part.shared_epochs[-1].id != report.upstream.epoch.id:
                # The primary now follows a promoted cluster, and the next copy brings that cluster's shared data.
                fork = epochs.find_fork(part.shared_epochs, report.upstream.epochs, Mode.PERFORMANCE)
                await self._retain(part.shared_epochs[-1], fork, FIRST_KEYS[Mode.PERFORMANCE], None)
                if self._state_tracker.current != replication_state:
                    return
                changed = replace(changed, upstream=report.upstream)
            elif has_current_peers:
                changed = replace(changed, upstream=report.upstream)
        if epochs.compare(part.epochs, report.epochs) is EpochRelation.NEWER:
            changed = replace(changed, epochs=report.epochs)
        if changed != part:
            await self._store(replication_state.with_following(changed))


def _promoted_independently() -> FailedPrecondition:
    return FailedPrecondition(
        "the two clusters were promoted independently: decide which has the authoritative data, and demote the other"
    )


def _not_usable() -> FailedPrecondition:
    return FailedPrecondition(
        "this secondary never had a complete copy of its primary's data: see `holdfast operator replication"
        " status`. If the primary is lost, this cluster has no data to serve: give it another primary with"
        " `update-primary`, or move the nodes' data directories aside and restore a snapshot"
    )


def _with_replicas(following: ReplicationState, before: ReplicationState) -> ReplicationState:
    """Return the state of a performance secondary that remains the primary of the DR secondaries in `before`.

    Its new primary cannot be one of them. Those that have not been told of its own promotion are kept only if the new
    primary continues that promotion. Otherwise an announcement would take them away from the primary that they have.
    """
    assert following.primary is not None
    continued = before.upstream is not None or any(epoch.id == before.epoch.id for epoch in following.epochs)
    replicas = tuple(
        entry
        for entry in before.own_replicas()
        if entry.site.cluster_id != following.primary.cluster_id and (continued or entry.id not in before.announce_to)
    )
    return ReplicationState(
        role=Role.PRIMARY,
        epochs=before.epochs,
        secondaries=replicas,
        announce_to=tuple(entry.id for entry in replicas if entry.id in before.announce_to),
        upstream=following,
    )


def _carry_filters(part: ReplicationState, siblings: Sequence[Secondary]) -> tuple[Invitation, ...]:
    """Return the paths filters that a cluster keeps until its new primary sends its own, in case that one is lost.

    siblings: the new primary's other secondaries, whose filters are known already.
    """
    known = {entry.id for entry in siblings if entry.mode is Mode.PERFORMANCE}
    holders: tuple[Secondary | Invitation, ...] = (*part.invitations, *part.siblings, *part.secondaries)
    return reserve_filters(entry for entry in holders if entry.id not in known)


def _old_primary_as_secondary(site: Site, now_ms: int, mode: Mode) -> Secondary:
    return Secondary(id=former_primary_id(site), site=site, since_ms=now_ms, mode=mode)
