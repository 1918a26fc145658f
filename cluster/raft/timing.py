"""Timeouts and limits of the consensus module. Every wait and every queue is bounded by one of them.

A slow leader and a dead one are equally silent, but the kernel closes the sessions of a dead process. So a follower
campaigns after 0.3 to 0.6 s only if its session to the leader has closed, or the leader has sent a PreVote and
therefore stepped down. Otherwise it waits `silence_tolerance_s` longer (`raft.election_timeout` minus 0.3 s) and
rejects pre-votes meanwhile, so one follower with a broken session cannot depose a slow leader. A leader adds the same
tolerance to `step_down_s` while its sessions to a quorum are open. Elections themselves, including the retry after a
split vote, use the short timeout.

The tolerance only delays elections. The promise behind the lease is 0.3 s on every node and in every version, so nodes
may have different values, restart with another value, or misjudge a closed session without affecting safety. The
simulator draws a value at every start of a node. A follower's own stall needs no special accounting: it reads its
sockets before it checks the timer.
"""

from dataclasses import dataclass, replace

KIB = 1024
MIB = 1024 * KIB


@dataclass(frozen=True)
class Timing:
    """Durations in seconds, and rates.

    heartbeat_s: the heartbeat interval.
    idle_heartbeat_s: the heartbeat interval while there are no reads or writes.
    election_min_s, election_max_s: the range of the randomized election timeout. A node grants no vote within
        `election_min_s` of leader contact or of its own start. Leases depend on that promise, also across a restart, so
        no setting changes it.
    silence_tolerance_s: added to the election timeout while the session to the leader is open, and to `step_down_s`
        while sessions to a quorum are open: a silent peer with an open session is probably only slow.
    quorum_timeout_s: after a silence of this length, received messages count as stale until proved fresh.
    challenge_s: a node whose quorum contact is older challenges the members directly, at this interval.
    meeting_s: how long a waking node waits for the other members once a majority has answered. One of them may have
        been recovered from quorum loss meanwhile. It covers the end of a dead session and the next dial.
    step_down_s: a leader without quorum contact for this long steps down. It is longer than an election, so that a
        leader that is only short of CPU stays leader; reads do not depend on it.
    transfer_timeout_s: how long a leader pauses proposals for a leadership transfer before aborting it.
    transfer_backoff_s: how long an ineligible leader accepts proposals between two transfer attempts.
    transfer_retry_s: the pause between the transfer attempts of any other impaired leader, and between its tests of the
        members' audit devices.
    impairment_s: how long a leader is impaired before it transfers leadership. Disks of equal size fill up within the
        same second, so the other members may be about to report the same.
    recovery_hold_s, recovery_hold_s_max: for how long an impairment that has ended still counts against a successor:
        after its first episode, and at most after relapses.
    leader_lease: whether a leader serves reads under its lease; otherwise every read needs a quorum round (ReadIndex).
    disk_stall_s: a leader whose sync takes longer steps down, because it cannot acknowledge writes.
    slow_sync_s: a disk whose syncs usually take this long is slow.
    disk_probe_s: the longest pause between two syncs of a slow disk.
    slow_leader_s: how long a leader's disk is slow before the leader transfers leadership.
    slow_transfer_pause_s: for how long after such a transfer neither of its two nodes starts another.
    far_s: the round-trip time from which a follower is far.
    round_trip_window_s: the interval between updates of that time's estimate.
    stop_s: how long a stopping node waits for a sync in progress.
    snapshot_bytes_per_s: the rate limit of snapshot transfers, which protects write latency.
    snapshot_retry_s: a snapshot transfer that stalls for this long is offered again.
    snapshot_keep_s: how long a snapshot is retained while no member makes progress with it.
    snapshot_turn_s: a member that receives less than one window in this time yields to the next member.
    away_s: a member without contact for this long no longer holds back log compaction.
    state_compare_s: the interval between comparisons of the replicas' state digests.
    scrub_interval_s, scrub_bytes_per_s: the pause between scrub passes, and their read rate.
    server_stabilization_s: the default for how long a learner must be healthy before it is promoted.
    gather_s: how long after an entry the proposals that may wait are gathered for the next one.
    commit_lag_s: how long a new commit index waits for the next entries before it is announced separately.
    busy_commit_lag_s: replaces `commit_lag_s` while proposals overlap, so that the next entry is likely to come soon.
    tick_s: the minimum interval between runs of maintenance work.
    rest_s: how much longer maintenance may wait while the node is idle.
    """

    heartbeat_s: float = 0.06
    idle_heartbeat_s: float = 0.12
    election_min_s: float = 0.3
    election_max_s: float = 0.6
    silence_tolerance_s: float = 0.0
    quorum_timeout_s: float = 0.3
    challenge_s: float = 0.5
    meeting_s: float = 3.0
    step_down_s: float = 1.0
    transfer_timeout_s: float = 0.6
    transfer_backoff_s: float = 0.5
    transfer_retry_s: float = 10.0
    impairment_s: float = 1.0
    recovery_hold_s: float = 10.0
    recovery_hold_s_max: float = 160.0
    leader_lease: bool = True
    disk_stall_s: float = 2.0
    slow_sync_s: float = 0.1
    disk_probe_s: float = 1.0
    slow_leader_s: float = 2.0
    slow_transfer_pause_s: float = 30.0
    far_s: float = 0.02
    round_trip_window_s: float = 0.75
    stop_s: float = 10.0
    snapshot_bytes_per_s: int = 16 * MIB
    snapshot_retry_s: float = 1.0
    snapshot_keep_s: float = 20.0
    snapshot_turn_s: float = 5.0
    away_s: float = 5.0
    state_compare_s: float = 1.0
    scrub_interval_s: float = 86_400.0
    scrub_bytes_per_s: int = 4 * MIB
    server_stabilization_s: float = 0.0
    gather_s: float = 0.01
    commit_lag_s: float = 0.005
    busy_commit_lag_s: float = 0.02
    tick_s: float = 0.01
    rest_s: float = 0.25

    def with_election_timeout(self, timeout_s: float) -> Timing:
        """Return the timing of a node that tolerates `timeout_s` of silence from its leader. A stalled event loop also
        delays the completion of a sync, so the disk is given at least as long."""
        return replace(
            self,
            silence_tolerance_s=max(0.0, timeout_s - self.election_min_s),
            disk_stall_s=max(self.disk_stall_s, timeout_s),
        )


@dataclass(frozen=True)
class Limits:
    """Limits on counts and sizes.

    queue_*: proposals waiting to be appended; further proposals fail with `Overloaded`.
    group_*: proposals that share one log entry.
    groups_in_flight: entries being replicated at a time; proposals that arrive meanwhile share the next entry. A full
        group does not wait.
    groups_per_round_trip, groups_pipelined: if the quorum is far, the rate at which further entries are appended, and
        how many may then be in flight.
    uncommitted_bytes: appended but uncommitted payload; further proposals stay queued.
    reads: waiting read barriers; further reads fail with `Overloaded`.
    append_bytes: payload of one AppendEntries; a single entry may exceed it.
    window_*: data sent to a follower and not yet acknowledged.
    apply_*: entries in one write of the state machine.
    tick_bytes: payload appended per tick, so that acknowledgements are processed between ticks.
    log_tail, log_tail_bytes: the tail retained below the index that every member has, for members that restart. Both
        limits apply, because a starting node reads the whole log.
    log_memory_bytes: the payload of applied entries that stays in memory. Older entries are read from the disk.
    trim_step, trim_step_bytes: compaction waits until it can remove this many entries or this much payload.
    trim_max: the maximum number of entries removed by one compaction.
    log_lag, log_lag_bytes: a member, or a snapshot in transfer, that lags further no longer holds back compaction. The
        member is sent a snapshot.
    snapshot_chunk_bytes: the size of one snapshot message.
    snapshot_window_bytes: snapshot data sent and not yet acknowledged.
    """

    queue_count: int = 8192
    queue_bytes: int = 64 * MIB
    group_count: int = 512
    group_bytes: int = 1 * MIB
    groups_in_flight: int = 1
    groups_per_round_trip: int = 8
    groups_pipelined: int = 32
    uncommitted_bytes: int = 64 * MIB
    reads: int = 65536
    append_bytes: int = 1 * MIB
    window_bytes: int = 8 * MIB
    window_messages: int = 256
    apply_entries: int = 512
    apply_bytes: int = 4 * MIB
    tick_bytes: int = 4 * MIB
    log_tail: int = 5000
    log_tail_bytes: int = 64 * MIB
    log_memory_bytes: int = 2 * MIB
    log_lag: int = 100_000
    log_lag_bytes: int = 256 * MIB
    snapshot_chunk_bytes: int = 256 * KIB
    snapshot_window_bytes: int = 2 * MIB
    trim_step: int = 1000
    trim_step_bytes: int = 16 * MIB
    trim_max: int = 10000
