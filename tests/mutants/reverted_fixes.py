"""Reverted fixes that the simulations of whole nodes must find. Reverting one may take several edits."""

from mutants.clocks import NEVER_HOLD, TRUST_OWN_CLOCK
from mutants.edit import Edit
from mutants.outdated import NO_NEWER_MEMBERSHIP, NO_OUTDATED_LEADER
from mutants.succession import ANY_VOTER_IS_FITTER, RANK_IGNORES_FITNESS

_TRANSITIONS = "cluster/replication/transitions.py"

REVERTED_FIXES: dict[str, tuple[Edit, ...]] = {
    # The leader's fast clock purges protected objects, tidies the CRL and prunes the backups.
    "one_clock_destroys": (TRUST_OWN_CLOCK, NEVER_HOLD),
    # Each impaired leader chooses the first eligible voter, so two of them exchange the leadership.
    "handovers_choose_separately": (RANK_IGNORES_FITNESS, ANY_VOTER_IS_FITTER),
    # A restored node neither stops leading nor is ignored, so the healthy nodes exit. Either check alone prevents that.
    "outdated_leader_stops_the_members": (NO_NEWER_MEMBERSHIP, NO_OUTDATED_LEADER),
    # A stall that blocks the whole process seals every node.
    "long_pause_always_seals": (
        Edit("cluster/seal/quorum_guard.py", "QuorumWatch.observe", "now_s + self.grace_s", "now_s"),
    ),
    # A fenced primary accepts no login, so nobody without a token can lift the fence.
    "fence_needs_a_token": (
        Edit(
            "server/sys/replication.py",
            "ReplicationPaths.mounts",
            "recovery(self._configure, 'Configure how long a primary accepts writes without contact with its "
            "secondaries.', _CONFIG | _CONFIRM)",
            "change(self._configure, 'Configure how long a primary accepts writes without contact with its "
            "secondaries.', _CONFIG | _CONFIRM)",
        ),
        Edit(
            "server/sys/replication.py",
            "ReplicationPaths._check_confirmed",
            "ctx.data[OPERATION_TOKEN]",
            "ctx.data.get(OPERATION_TOKEN)",
        ),
    ),
    # A primary that is rebuilt from a snapshot overwrites its secondary.
    "rebuilt_primary_is_followed": (
        Edit("cluster/replication/receiver.py", "Receiver._follow", "forks.check_feed(bookmark, pulled)", "pass"),
        Edit("cluster/replication/copying.py", "FullCopy.run", "forks.check_copy", "lambda *_: None"),
    ),
    # `update-primary` replaces the data with an unrelated primary's, without asking.
    "unrelated_primary_needs_no_confirmation": (
        Edit(
            "server/replication/following.py",
            "Follower._follow",
            "self._check_no_secrets if usable and (not confirmed) else None",
            "None",
        ),
    ),
    # A cluster that restores its former primary's snapshot becomes a second cluster with that ID.
    "snapshot_replaces_the_identity": (
        Edit(
            "cluster/snapshot/restore.py",
            "Restorer._plan",
            "await self._plan_for_replication_set(head, force=force)",
            "None",
        ),
    ),
    # After a demotion and a second promotion, the former primary is never notified.
    "demotion_forgets_the_former_primary": (
        Edit(
            _TRANSITIONS,
            "Transitions._demote",
            "replace(self._primary(mode), role=Role.SECONDARY, mode=mode)",
            "replace(self._primary(mode), role=Role.SECONDARY, mode=mode, announce_to=())",
        ),
        Edit(
            "cluster/replication/replication.py",
            "Replication._remind",
            "entry.is_former_primary",
            "False",
        ),
    ),
    # A restore destroys the last copy of a write.
    "no_safety_copy": (
        Edit("cluster/snapshot/safety_copies.py", "SafetyCopies.protect", "await self._save()", "None"),
    ),
}
