"""Compares this node's membership with its peers', and decides who is outdated. See DESIGN.md, "Outdated nodes"."""

from collections.abc import Callable

import msgspec
import structlog

from holdfast.cluster.raft.consensus import Outdated
from holdfast.cluster.raft.journal import Journal, OutdatedRecord
from holdfast.cluster.raft.membership_report import MembershipReport, is_newer
from holdfast.cluster.raft.messages import Greeting
from holdfast.cluster.raft.recent_peers import RecentPeers

_PAGE = "docs/operations/damaged-node.md#a-node-that-returns-from-an-older-image"

_CATCHING_UP = (
    "{peer} has a newer membership than this node, which serves nothing until it has caught up with a leader. If it has"
    f" not after a minute, see {_PAGE}"
)

_KEEPS_DATA = (
    " It keeps its data, and neither serves nor votes. Stop it, move its data directory aside, and start it with"
    f" initial_members: []. See {_PAGE}"
)

_ADVICE = {
    Outdated.CATCHING_UP: _CATCHING_UP,
    Outdated.UNVERIFIED: _CATCHING_UP,
    Outdated.HAS_OWN_WRITES: (
        "This node returned from an older image of its disk, and has committed writes that {peer} and the other members"
        " lack." + _KEEPS_DATA
    ),
    Outdated.UNVERIFIABLE: (
        "This node returned from an older image of its disk. The logs of {peer} and the other members no longer reach"
        " back that far, so it may have committed writes that they lack." + _KEEPS_DATA
    ),
}

_log = structlog.get_logger(__name__)


def describe_outdated(state: Outdated, peer: str) -> str:
    """Return what the operator must know about an outdated node. `peer` has reported the newer membership."""
    return _ADVICE[state].replace("{peer}", peer)


def describe_outdated_peers(node_ids: tuple[str, ...]) -> str:
    """Return what the operator must know about peers that are ignored."""
    return (
        f"This node ignores {', '.join(node_ids)}, whose log lacks this node's membership: a disk was restored from an"
        f" older image. Send no clients there, run `holdfast status` there, and see {_PAGE}"
    )


class OutdatedGuard:
    """Records whether this node is outdated, and decides which leaders it ignores.

    address: the configured cluster address, which a sole voter may not have recorded in its log yet.
    commit: returns the commit index.
    is_working: returns whether this node is in a working majority that has several voters.
    on_change: called after `state` has changed.
    """

    def __init__(
        self,
        self_id: str,
        journal: Journal,
        *,
        address: str,
        commit: Callable[[], int],
        is_working: Callable[[], bool],
        clock: Callable[[], float],
        on_change: Callable[[], None],
    ) -> None:
        self._self_id = self_id
        self._journal = journal
        self._address = address
        self._commit = commit
        self._is_working = is_working
        self._on_change = on_change
        self.peers = RecentPeers(clock)
        """The members that this node ignores, because their log lacks its committed membership."""
        record = journal.outdated
        if record is not None and not record.newer.configuration.lineage.startswith(self._lineage):
            journal.record_outdated(None)  # a recovery from quorum loss has chosen this node's data
        self.state = Outdated.NO if journal.outdated is None else journal.outdated.state

    @property
    def _lineage(self) -> bytes:
        return self._journal.configurations.current.lineage

    @property
    def informant(self) -> str:
        """The peer that reported the newer membership; empty unless this node is outdated."""
        return "" if self._journal.outdated is None else self._journal.outdated.peer

    @property
    def keeps_data(self) -> bool:
        """Whether this node takes no part in consensus until an operator has acted."""
        return self.state is Outdated.HAS_OWN_WRITES or self.state is Outdated.UNVERIFIABLE

    @property
    def may_lead(self) -> bool:
        """False while the log lacks the newer membership. Once it has that, it may be the only one that can win."""
        record = self._journal.outdated
        if record is None:
            return True
        return record.state is Outdated.CATCHING_UP and not is_newer(record.newer, self.report(), self_id=self._self_id)

    def report(self) -> MembershipReport:
        """Describe this node's memberships."""
        configurations = self._journal.configurations
        return MembershipReport(
            marks=configurations.marks,
            commit=self._commit(),
            configuration=configurations.at(self._commit()).configuration,
            is_working=self._is_working(),
        )

    # Learning of a newer membership

    def compare(self, peer: str, report: MembershipReport) -> bool:
        """Become outdated if a peer of the same history has a newer membership, and return whether it has."""
        own = self.report()
        if own.is_working or not self._concerns(peer, report) or not is_newer(report, own, self_id=self._self_id):
            return False
        record = self._journal.outdated
        if record is not None:
            if record.newer.lacks_committed(report):
                self._journal.record_outdated(OutdatedRecord(record.state, peer, report))
        elif self._is_sole_voter:
            self._journal.mark_log_incomplete()
            first_lacked = next(filter(own.lacks, report.committed))
            has_own_writes = self._journal.find_last_change().index >= first_lacked.index
            state = Outdated.HAS_OWN_WRITES if has_own_writes else Outdated.UNVERIFIED
            self._enter(OutdatedRecord(state, peer, report))
        elif self._journal.log_complete:  # otherwise the node is joining, or its leader is already repairing it
            self._enter(OutdatedRecord(Outdated.CATCHING_UP, peer, report))
        return True

    @property
    def _is_sole_voter(self) -> bool:
        """Whether nothing can be committed without this disk. An incomplete log may only be replaying such a time."""
        return self._journal.configurations.voters == (self._self_id,) and self._journal.log_complete

    def _concerns(self, peer: str, report: MembershipReport) -> bool:
        """Return whether a membership is of this cluster, and lists both the peer and this node, not a copy of it."""
        configuration = report.configuration
        listed = configuration.member(self._self_id)
        if listed is None or configuration.member(peer) is None:
            return False
        recorded = self._journal.configurations.current.member(self._self_id)
        if listed.cluster_address not in (self._address, recorded and recorded.cluster_address):
            return False
        if configuration.lineage == self._lineage:
            return True
        if not (self._is_sole_voter and configuration.lineage.startswith(self._lineage)):
            return False
        # A recovery can be a mistake, so it proves nothing. A change before it, or a vote after it, needed this node.
        earlier = [mark for mark in report.committed if mark.lineage_bytes == len(self._lineage)]
        return listed.voter or any(map(self.report().lacks, earlier))

    def _enter(self, record: OutdatedRecord) -> None:
        self._journal.record_outdated(record)
        self.state = record.state
        log = _log.info if record.state is Outdated.CATCHING_UP else _log.error
        advice = describe_outdated(record.state, record.peer)
        log("node_outdated", state=record.state.value, peer=record.peer, advice=advice)
        self._on_change()

    # Catching up

    def conclude(self, state: Outdated) -> None:
        """Record the result of comparing a former sole voter's last change with the leader's log."""
        record = self._journal.outdated
        assert record is not None, "only an outdated node is verified"
        self._enter(msgspec.structs.replace(record, state=state))

    def end_if_caught_up(self, applied: int, *, is_level_with_leader: bool) -> None:
        """Stop being outdated once the state is as new as the peer's was, or as that of a working majority is."""
        record = self._journal.outdated
        if record is None or record.state is not Outdated.CATCHING_UP:
            return
        if self.may_lead:
            has_caught_up = applied >= record.newer.commit or is_level_with_leader
        else:
            has_caught_up = is_level_with_leader and self._is_working()  # the report came from a copy of the cluster
        if has_caught_up:
            self._journal.record_outdated(None)
            self.state = Outdated.NO
            _log.info("node_no_longer_outdated", applied_index=applied)
            self._on_change()

    # Outdated peers

    def note_greeting(self, peer: str, greeting: Greeting) -> None:
        """Report a peer that waits for an operator, or is a sole voter without this node's committed membership."""
        report = greeting.memberships
        is_sole_voter = greeting.is_log_complete and any(mark.sole_voter == peer for mark in report.marks[-1:])
        is_older = report.configuration.lineage == self._lineage and report.lacks_committed(self.report())
        if self.state is Outdated.NO and (greeting.keeps_data or (is_sole_voter and is_older)):
            self._note_peer(peer)
        else:
            self.peers.discard(peer)

    def ignores_leader(self, peer: str, leader: MembershipReport) -> bool:
        """Return whether to drop a probe. No rightly elected leader lacks a committed membership."""
        own = self.report()
        if len(leader.configuration.lineage) > len(self._lineage):
            return self._journal.log_complete  # a recovery has excluded this node, which can only rejoin empty
        if not is_newer(leader, own, self_id=self._self_id) and leader.lacks_committed(own):
            self._note_peer(peer)
            return True
        self.peers.discard(peer)
        return self._doubts(leader, own)

    def _doubts(self, leader: MembershipReport, own: MembershipReport) -> bool:
        """Return whether this node knows better than a leader that may well have its committed membership."""
        if own.is_working:
            return not leader.has_committed(own)
        record = self._journal.outdated
        if record is None or self.may_lead or leader.is_working:
            return False
        return leader.lacks_committed(record.newer)

    def _note_peer(self, peer: str) -> None:
        if peer in self._journal.configurations.peers and self.peers.add(peer):
            _log.error("peer_outdated", peer=peer, advice=describe_outdated_peers((peer,)))
