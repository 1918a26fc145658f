"""What a node of a primary answers the nodes of its secondaries. It holds no key and works while it is sealed."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

import structlog
from msgspec.structs import replace

from holdfast.cluster.peer.tls import fingerprints
from holdfast.cluster.raft.consensus import Outcome
from holdfast.cluster.raft.entries import Entry
from holdfast.cluster.raft.node import RaftNode
from holdfast.cluster.replication import wire
from holdfast.cluster.replication.backlog import Backlog, BacklogPart, InconsistentState
from holdfast.cluster.replication.canary import Canaries
from holdfast.cluster.replication.extent import Extent, extent_of
from holdfast.cluster.replication.ranges import Range, Stored, ranges
from holdfast.cluster.replication.records import ReplicationState, Secondary, Site, reserve_filters
from holdfast.cluster.replication.state_tracker import ReplicationStateTracker
from holdfast.cluster.replication.total import ReplicatedTotal
from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal import retained_keyrings
from holdfast.cluster.seal.records import KEYRING_KEY
from holdfast.proto.errors import FailedPrecondition, Unavailable
from holdfast.storage.feature_level import FeatureLevel
from holdfast.storage.keyring import split_link

PAGE_BYTES = 1024 * 1024
"""How many bytes of records are read for one answer, less the last one."""

PACE_S = 0.01
"""How soon after its last answer a secondary is sent more, while there is little: an answer costs as much as the writes
that it brings. A write that comes alone waits for nothing."""

PACED_ENTRIES = 64
"""Who is further behind than this does not wait."""

TOTALS_EVERY_S = 5.0
"""How often what all records amount to is sent along."""

_log = structlog.stdlib.get_logger(__name__)


@dataclass(frozen=True)
class SecondaryReport:
    """The latest report of a secondary. at_s: when it came. safe_s: what had been written by then is known to be there,
    and to stay there if it is promoted. contact_s: the time of the latest response that it has confirmed."""

    report: wire.Report
    at_s: float
    safe_s: float
    contact_s: float


class Source:
    """See the module. site: this cluster, as others are to know it."""

    def __init__(
        self,
        raft: RaftNode,
        standings: ReplicationStateTracker,
        canaries: Canaries,
        total: ReplicatedTotal,
        site: Callable[[], Site],
        runtime: Runtime,
    ) -> None:
        self._raft = raft
        self._standings = standings
        self._canaries = canaries
        self._all = total
        self._site = site
        self._runtime = runtime
        self._backlog: Backlog | None = None
        self._news = asyncio.Event()
        self._totalled_s = float("-inf")
        self._answered_s: dict[str, float] = {}
        self.heard: dict[str, SecondaryReport] = {}
        """The latest report of each secondary."""
        self.sent_bytes = 0

    @property
    def calls(self) -> dict[str, Callable[[str, bytes], Awaitable[bytes]]]:
        """What it answers, by name."""
        return {wire.PULL: self._pull, wire.COMPARE: self._compare, wire.READ: self._read, wire.REPORT: self._report}

    def begin(self) -> None:
        """Keep what is applied from now on. Also when the state was replaced."""
        self._backlog = Backlog(self._raft.state.applied, ahead=self._raft.state.ahead)
        self._raft.on_entries(self._applied)
        self._wake()

    def end(self) -> None:
        """Keep nothing."""
        self._raft.on_entries(None)
        self._backlog = None
        self.heard.clear()
        self._wake()

    def _applied(self, entries: Sequence[Entry], outcomes: Sequence[Sequence[Outcome]]) -> None:
        assert self._backlog is not None
        self._backlog.add(entries, outcomes)
        self._wake()

    def _wake(self) -> None:
        self._news.set()
        self._news = asyncio.Event()

    async def _pull(self, caller: str, payload: bytes) -> bytes:
        asked = wire.decode(payload, wire.Pull)
        self.check(asked, caller)
        await self._pace(asked)
        extent, news = self.check(asked, caller), self._news
        part = self._after(asked, extent)
        if part is None and asked.wait_ms:
            try:
                async with asyncio.timeout(asked.wait_ms / 1000):
                    await news.wait()
            except TimeoutError:
                pass
            extent = self.check(asked, caller)
            part = self._after(asked, extent)
        if isinstance(part, bool):
            return self._sent(wire.Pulled(at=self._place(asked.index, asked.digest), head=self._head, unknown=True))
        at = self._place(asked.index, asked.digest)
        if part is not None:
            self._answered_s[asked.secondary] = self._runtime.monotonic()
            at = replace(at, index=part.at.index, digest=part.at.digest, revision=part.at.index + part.ahead)
        return self._sent(
            wire.Pulled(
                changes=() if part is None else part.changes,
                at=at,
                head=self._head,
                leads=self._leads,
                total=self._total(at.index) if extent.whole else b"",
                extent=extent.name,
                sent_ms=self._runtime.now_ms(),
                filter_change=self._filter_change(asked, caller, extent),
            )
        )

    def _filter_change(self, asked: wire.Pull, caller: str, extent: Extent) -> wire.FilterChange | None:
        if asked.extent in (None, extent.name):
            return None
        chosen = self._known(asked.secondary, caller)[1].filter
        # The added records may need retained keyrings, which only a full copy brings.
        if asked.extent != chosen.base or self._raft.state.revision(retained_keyrings.MARKER_KEY):
            return None
        return wire.FilterChange(chosen.added, extent.excluded_ranges())

    async def _pace(self, asked: wire.Pull) -> None:
        """Wait a little, if the last answer was just now and the secondary keeps up."""
        early_s = self._answered_s.get(asked.secondary, float("-inf")) + PACE_S - self._runtime.monotonic()
        if early_s > 0 and asked.wait_ms and self._head - asked.index < PACED_ENTRIES:
            await asyncio.sleep(early_s)

    def _after(self, asked: wire.Pull, extent: Extent) -> BacklogPart | bool | None:
        """What follows a place; None for nothing yet, False when the place is not known."""
        backlog = self._backlog
        if backlog is None:
            raise _no_primary()
        if backlog.knows(asked.index, asked.digest):
            try:
                return backlog.after(asked.index, extent, bytes_max=min(asked.bytes_max, PAGE_BYTES))
            except InconsistentState:
                return False
        if asked.index > backlog.last and not self._leads:
            raise Unavailable("this node has not come as far yet: ask another one")
        return False

    def _total(self, index: int) -> bytes:
        now_s = self._runtime.monotonic()
        if index != self._raft.state.applied.index or now_s - self._totalled_s < TOTALS_EVERY_S:
            return b""
        self._totalled_s = now_s
        return self._all.now()

    async def _compare(self, caller: str, payload: bytes) -> bytes:
        asked = wire.decode(payload, wire.Compare)
        extent = self.check(asked, caller, asked.index)
        found: list[Range] = []
        size, end = 0, True
        for one, length in ranges(extent.records(self._raft.state, asked.after)):
            found.append(one)
            size += length
            if size >= PAGE_BYTES:
                end = False
                break
        keyring = self._raft.state.get(KEYRING_KEY)
        if keyring is None:
            raise FailedPrecondition("this cluster has no keys yet")
        cursor = asked.retained_after
        retained, cursor = ((), None) if cursor is None else retained_keyrings.read_page(self._raft.state, cursor)
        return self._sent(
            wire.Compared(
                at=self._here,
                ranges=tuple(found),
                end=end,
                keyring=(keyring.revision, split_link(keyring.value)[1]),
                retained=retained,
                retained_next=cursor,
                leads=self._leads,
                extent=extent.name,
            )
        )

    async def _read(self, caller: str, payload: bytes) -> bytes:
        asked = wire.decode(payload, wire.Read)
        extent = self.check(asked, caller, asked.index)
        found: list[Stored] = []
        size, complete = 0, True
        for key, stored in extent.records(self._raft.state, asked.after, asked.until or None):
            if found and size + len(key) + len(stored) > PAGE_BYTES:
                complete = False
                break
            found.append((key, stored))
            size += len(key) + len(stored)
        return self._sent(wire.Records(at=self._here, records=tuple(found), complete=complete))

    async def _report(self, caller: str, payload: bytes) -> bytes:
        asked = wire.decode(payload, wire.Report)
        standing, _ = self._known(asked.secondary, caller)
        now_s = self._runtime.monotonic()
        before = self.heard.get(asked.secondary)
        safe_s = float("-inf") if before is None else before.safe_s
        if asked.index and asked.lag_ms >= 0:
            safe_s = max(safe_s, min(asked.echo, now_s) - asked.lag_ms / 1000)
        self._canaries.reported(asked.secondary, asked.canary)
        contact_s = float("-inf") if before is None else before.contact_s
        if asked.echo:
            contact_s = max(contact_s, min(asked.echo, now_s))
        self.heard[asked.secondary] = SecondaryReport(asked, now_s, safe_s, contact_s)
        return wire.encode(
            wire.Reported(
                stamp=now_s,
                epochs=standing.epochs,
                site=self._site(),
                head=self._head,
                stop_writes_after_s=standing.stop_writes_after_s,
                upstream=standing.upstream,
                replicated=self.replicated_revision(),
                reserved_filters=reserve_filters(standing.invitations),
                siblings=tuple(one for one in standing.secondaries if one.id != asked.secondary),
            )
        )

    def replicated_revision(self) -> int:
        """The revision that all secondaries are known to have reached."""
        standing = self._standings.current
        reports = [self.heard.get(one.id) for one in (() if standing is None else standing.secondaries)]
        revisions = (0 if heard is None else heard.report.revision for heard in reports)
        return min(revisions, default=self._raft.state.last_revision)

    def _known(self, name: str, caller: str) -> tuple[ReplicationState, Secondary]:
        standing = self._standings.current
        if standing is None or not standing.feeds:
            raise _no_primary()
        secondary = next((known for known in standing.secondaries if known.id == name), None)
        if secondary is None:
            raise FailedPrecondition("this cluster has no such secondary (any more): see its status")
        _, proven, authority = caller.rpartition("@")
        sites = (secondary.site, *secondary.heirs)
        if proven and not any(authority in fingerprints(site.authority) for site in sites):
            raise FailedPrecondition("the secondary of this id is another cluster: see the status")
        return standing, secondary

    def check(self, asked: wire.Pull | wire.Compare | wire.Read | wire.Propose, caller: str, index: int = 0) -> Extent:
        """What the secondary gets that asks. caller: the node that does. Raises what it is refused with."""
        standing, secondary = self._known(asked.secondary, caller)
        check_secondary_level(asked.supported_level, self._raft.state.feature_level)
        if standing.epoch.id != asked.epoch:
            raise FailedPrecondition("another cluster was promoted since: this secondary belongs to another epoch")
        if isinstance(asked, wire.Compare | wire.Read) and asked.shared_epoch not in (
            "",
            standing.shared_epochs[-1].id,
        ):
            # The secondary learns of the promotion with its next report, and retains its data before it copies.
            raise Unavailable("this cluster now follows a promoted cluster: the copy starts after the next report")
        if standing.stop_writes_after_s and secondary.id in standing.announce_to:
            # With this epoch's data it could be promoted, and the fence does not count it yet.
            raise Unavailable("the primary has not yet recorded that this secondary follows it: wait a few seconds")
        if self._raft.state.applied.index < index:
            raise Unavailable("this node has not come as far yet: ask another one")
        if not self._standings.whole:
            raise Unavailable("this cluster is being sent a copy of its own primary's state: wait for that")
        return extent_of(secondary.mode, secondary.filter)

    @property
    def _head(self) -> int:
        return self._raft.state.applied.index

    @property
    def _here(self) -> wire.LogPosition:
        at = self._raft.state.applied
        return self._place(at.index, at.digest)

    def _place(self, index: int, digest: bytes) -> wire.LogPosition:
        state = self._raft.state
        return wire.LogPosition(
            index, digest, index + state.ahead, state.restored_at, self._raft.lineage, state.feature_level
        )

    @property
    def _leads(self) -> bool:
        return self._raft.leader_id() == self._raft.status().node_id

    def _sent(self, answer: wire.Pulled | wire.Compared | wire.Records) -> bytes:
        encoded = wire.encode(answer)
        self.sent_bytes += len(encoded)
        return encoded


def check_secondary_level(supported_level: int, level: FeatureLevel) -> None:
    """Raise FailedPrecondition if a secondary does not support the primary's feature level."""
    if supported_level < level:
        raise FailedPrecondition(
            f"the primary is at feature level {level:d}, and the secondary supports only level {supported_level}:"
            " upgrade all nodes of the secondary"
        )


def _no_primary() -> FailedPrecondition:
    return FailedPrecondition("this cluster is no primary (any more): see `sys/replication/status` there")
