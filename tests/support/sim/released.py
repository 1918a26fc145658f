"""Emulates the votes and responses of the Raft machine in commit 4d218e3, to simulate rolling upgrades."""

from __future__ import annotations

import math
from dataclasses import replace
from typing import Any

import msgspec

from holdfast.cluster.raft.messages import Append, AppendReply
from holdfast.cluster.raft.raft import Raft


class ReleasedRaft(Raft):
    """Votes immediately after a restart, and neither grants nor uses leader leases."""

    def __init__(self, node_id: str, **options: Any) -> None:
        options["timing"] = replace(
            options["timing"], leader_lease=False, silence_tolerance_s=0.0, far_s=math.inf, slow_sync_s=math.inf
        )
        super().__init__(node_id, **options)

    def _holds_votes(self, now_s: float) -> bool:
        return self._leader_is_alive(now_s)

    def _append_reply(self, message: Append, *, accepted: bool, index: int) -> AppendReply:
        reply = super()._append_reply(message, accepted=accepted, index=index)
        return msgspec.structs.replace(reply, votes_held_ms=0, report=None)

    def _record_lost_entries(self, index: int) -> None:
        """Do nothing: this release does not detect lost entries."""
