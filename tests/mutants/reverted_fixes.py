"""Reverted fixes that the simulation of a mistaken operator must find. Reverting one may take several patches."""

from holdfast.chaos.patched_source import Patch

_TRANSITIONS = "cluster/replication/transitions.py"

REVERTED_FIXES: dict[str, tuple[Patch, ...]] = {
    # A fenced primary accepts no login, so nobody without a token can lift the fence.
    "fence_needs_a_token": (
        Patch(
            "server/sys/replication.py",
            "recovery(\n                        self._configure,",
            "change(\n                        self._configure,",
        ),
        Patch(
            "server/sys/replication.py",
            "if fences and ctx.data[OPERATION_TOKEN]",
            "if fences and ctx.data.get(OPERATION_TOKEN)",
        ),
    ),
    # A primary that is rebuilt from a snapshot overwrites its secondary.
    "rebuilt_primary_is_followed": (
        Patch("cluster/replication/receiver.py", "forks.check_feed(bookmark, pulled)", "pass"),
        Patch("cluster/replication/copying.py", "forks.check_copy(", "(lambda *_: None)("),
    ),
    # `update-primary` replaces the data with an unrelated primary's, without asking.
    "unrelated_primary_needs_no_confirmation": (
        Patch(
            "server/replication/following.py", "self._check_no_secrets if usable and not confirmed else None", "None"
        ),
    ),
    # A cluster that restores its former primary's snapshot becomes a second cluster with that ID.
    "snapshot_replaces_the_identity": (
        Patch("cluster/snapshot/restore.py", "await self._plan_for_replication_set(head, force=force)", "None"),
    ),
    # After a demotion and a second promotion, the former primary is never told.
    "demotion_forgets_the_former_primary": (
        Patch(_TRANSITIONS, "role=Role.SECONDARY, mode=mode)", "role=Role.SECONDARY, mode=mode, announce_to=())"),
        Patch("cluster/replication/replication.py", "if entry.id == former_primary_id(entry.site)", "if False"),
    ),
    # A restore destroys the last copy of a write.
    "no_safety_copy": (Patch("cluster/snapshot/safety_copies.py", "await self._save() if", "None if"),),
}
