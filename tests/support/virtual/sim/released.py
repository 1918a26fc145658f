"""Emulates the votes and responses of the Raft machine in commit 4d218e3, to simulate rolling upgrades."""

import math
from dataclasses import replace
from typing import Any

import msgspec

from holdfast.cluster.raft.history import History
from holdfast.cluster.raft.majority_contact import MajorityContact
from holdfast.cluster.raft.messages import Append, AppendReply, Message
from holdfast.cluster.raft.raft import Raft


class _NoChallenges(MajorityContact):
    def owns(self, message: Message) -> bool:
        """Treat a challenge as an ordinary ReadIndex request."""
        return False


class ReleasedRaft(Raft):
    """Votes immediately after a restart, and neither grants nor uses leader leases or challenges."""

    def __init__(self, node_id: str, **options: Any) -> None:
        options["timing"] = replace(
            options["timing"],
            leader_lease=False,
            silence_tolerance_s=0.0,
            far_s=math.inf,
            slow_sync_s=math.inf,
            challenge_s=math.inf,
        )
        super().__init__(node_id, **options)
        self.majority.__class__ = _NoChallenges

    def _admits_membership(self, node_id: str, history: History, message: Message) -> bool:
        """Admit every leader: this release compares no memberships."""
        return True

    def _become_leader(self) -> None:
        super()._become_leader()
        self.leadership.report_memberships = lambda: None

    def _holds_votes(self, now_s: float) -> bool:
        return self._leader_is_alive(now_s)

    def _append_reply(self, message: Append, *, accepted: bool, index: int) -> AppendReply:
        reply = super()._append_reply(message, accepted=accepted, index=index)
        return msgspec.structs.replace(reply, votes_held_ms=0, report=None, fitness=None)

    def _record_lost_entries(self, index: int) -> None:
        """Do nothing: this release does not detect lost entries."""
