"""Builds the `ConsensusStatus` of a `Raft` instance."""

import math

from holdfast.cluster.raft.consensus import ConsensusStatus, Member, PeerProgress
from holdfast.cluster.raft.fitness import list_impairments
from holdfast.cluster.raft.raft import Raft


def status_of(machine: Raft, now_s: float) -> ConsensusStatus:
    """Return the consensus status at the monotonic time `now_s`."""
    applied = machine.machine.applied
    history = machine.log.history
    comparison = None if machine.leadership is None else machine.leadership.comparison
    return ConsensusStatus(
        node_id=machine.node_id,
        role=machine.role,
        term=machine.term,
        leader_id=machine.leader_id,
        ready=machine.ready,
        last_index=machine.log.last_index,
        commit_index=machine.commit,
        applied_index=applied.index,
        digest=applied.digest.hex(),
        quorum_contact_age_s=machine.quorum_contact_age_s(),
        majority_responds=machine.majority.is_recent(now_s),
        cluster_time_ms=applied.cluster_time_ms,
        membership_index=machine.log.configurations.index if machine.log.configurations.index > 1 else 0,
        restored_index=machine.machine.restored_at,
        revision=machine.machine.last_revision,
        state_digest=machine.machine.state_digest.hex(),
        state_compared_index=machine.compared_index,
        state_scrubbed_index=machine.scrub.scrubbed_index,
        state_differing=() if comparison is None else tuple(comparison.differing(machine.log.configurations.peers)),
        history_id=history.id.hex() if history.committed else "",
        foreign_peers=machine.history_guard.foreign_peers,
        outdated=machine.outdated.state,
        outdated_by=machine.outdated.informant,
        outdated_peers=machine.outdated.peers.names,
        recovered_apart=machine.lineages.peers.names,
        is_abandoned=machine.log.is_abandoned,
        sync_s=machine.disk.sync_s(now_s),
        slow_disk=machine.disk.slow_sync_ms(now_s) > 0,
        is_quorum_far=machine.leadership is not None and machine.leadership.pipeline_interval_s < math.inf,
        peers=tuple(_peer(machine, member, now_s) for member in machine.log.configurations.current.members),
    )


def _peer(machine: Raft, member: Member, now_s: float) -> PeerProgress:
    own = member.node_id == machine.node_id
    progress = None if machine.leadership is None else machine.leadership.progress.get(member.node_id)
    impairments = machine.fitness.current if own else 0 if progress is None else progress.impairments
    if own:
        match, contact_s, eligible = machine.log.synced, now_s, machine.eligible
    elif progress is not None:
        match, contact_s, eligible = progress.match, progress.contact_s, progress.eligible
    else:
        heard_s = machine.leader_contact_s if member.node_id == machine.leader_id else machine.started_s
        match, contact_s, eligible = 0, max(heard_s, machine.started_s), False
    return PeerProgress(
        member=member,
        leader=member.node_id == machine.leader_id,
        match_index=match,
        connected=own or machine.is_connected(member.node_id),
        last_contact_ms=max(0, int((now_s - contact_s) * 1000)),
        eligible=eligible,
        impairments=list_impairments(impairments),
    )
