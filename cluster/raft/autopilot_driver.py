"""Feeds the leader's view of its members to `autopilot.py` and carries out the resulting decisions."""

from collections.abc import Callable

from holdfast.cluster.raft.autopilot import AutopilotConfig, AutopilotState, ServerState, ServerView
from holdfast.cluster.raft.journal import Journal
from holdfast.cluster.raft.leader import Leadership
from holdfast.cluster.raft.membership_changes import MemberChanges
from holdfast.cluster.raft.timing import Timing

PERIOD_S = 0.25
"""Interval between health checks of the members."""


class AutopilotDriver:
    """Runs autopilot while the node `self_id` is the leader. `clock` returns monotonic seconds."""

    def __init__(
        self, self_id: str, journal: Journal, changes: MemberChanges, timing: Timing, clock: Callable[[], float]
    ) -> None:
        self._self_id = self_id
        self._journal = journal
        self._changes = changes
        self._timing = timing
        self._default = AutopilotConfig(server_stabilization_time_s=timing.server_stabilization_s)
        self._clock = clock
        self._due_s = float("-inf")

    @property
    def config(self) -> AutopilotConfig:
        """The autopilot configuration in effect."""
        return self._journal.configurations.current.autopilot or self._default

    def observe(self, leadership: Leadership, now_s: float) -> dict[str, ServerView]:
        """Update autopilot with the members' current progress, and return the views that it was given."""
        views = self._views(leadership, now_s)
        leadership.autopilot.observe(now_s, self.config, views, self._journal.last_index)
        return views

    def step(self, leadership: Leadership, now_s: float) -> None:
        """Promote an eligible learner; periodically check the members' health and remove a dead member."""
        config, pilot = self.config, leadership.autopilot
        if now_s >= self._due_s:
            self._due_s = now_s + PERIOD_S
            views = self.observe(leadership, now_s)
            if self._may_remove(leadership, now_s):
                dead = pilot.to_remove(now_s, config, views)
                if dead is not None:
                    self._changes.remove_dead(leadership, dead, silent_s=now_s - views[dead].contact_s)
        self._changes.promote_learners(
            leadership, now_s, may_vote=lambda node_id: pilot.may_vote(node_id, now_s, config)
        )

    def _may_remove(self, leadership: Leadership, now_s: float) -> bool:
        """Return whether this leader is a voter, has recent quorum contact and is not transferring leadership."""
        in_contact = now_s - leadership.quorum_contact_s(now_s) <= self._timing.election_min_s
        return in_contact and not leadership.transferring and self._self_id in self._journal.configurations.voters

    def _views(self, leadership: Leadership, now_s: float) -> dict[str, ServerView]:
        views: dict[str, ServerView] = {}
        for member in self._journal.configurations.current.members:
            progress = leadership.progress.get(member.node_id)
            if progress is not None:
                views[member.node_id] = ServerView(
                    member.voter,
                    progress.connected,
                    progress.contact_s,
                    progress.match,
                    progress.needs_snapshot or not progress.has_acknowledged_entries,
                )
            elif member.node_id == self._self_id:
                views[member.node_id] = ServerView(member.voter, True, now_s, self._journal.synced)
        return views

    def state(self, leadership: Leadership) -> AutopilotState:
        """Return the cluster's current autopilot state."""
        now_s, pilot = self._clock(), leadership.autopilot
        views = self.observe(leadership, now_s)
        members = self._journal.configurations.current.members
        servers = [
            ServerState(
                node_id=member.node_id,
                address=member.cluster_address,
                leader=member.node_id == self._self_id,
                voter=member.voter,
                healthy=pilot.healthy(member.node_id),
                stable_s=pilot.stable_s(member.node_id, now_s),
                last_contact_s=max(0.0, now_s - views[member.node_id].contact_s),
                last_index=views[member.node_id].last_index,
                last_term=self._term_at(views[member.node_id].last_index),
            )
            for member in members
            if member.node_id in views
        ]
        voters = self._journal.configurations.voters
        return AutopilotState(
            healthy=all(server.healthy for server in servers),
            failure_tolerance=pilot.failure_tolerance(voters),
            leader=self._self_id,
            voters=voters,
            servers=tuple(servers),
        )

    def _term_at(self, index: int) -> int:
        entry = self._journal.at(index)
        return 0 if entry is None else entry.term
