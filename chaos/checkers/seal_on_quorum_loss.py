"""Checks that nodes seal in time after losing quorum."""

from collections.abc import Sequence
from dataclasses import dataclass

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.simple import verdict
from holdfast.chaos.history import MONITOR, Entry

SLACK_S = 5.0
"""The extra seconds allowed for a node to notice that it has no leader, and for the monitor to poll it."""


@dataclass(frozen=True)
class SealsInTime:
    """Checks that no node stays unsealed without a known leader for longer than the grace period.

    Use it only with complete partitions and working disks, where a node that knows no leader also reaches no majority.

    grace_s: `seal.quorum_loss_grace`, in real seconds.
    """

    grace_s: float
    slack_s: float = SLACK_S
    name: str = "seals-in-time"

    def check(self, entries: Sequence[Entry], evidence: Evidence) -> Verdict:  # noqa: ARG002
        bound_ns = (self.grace_s + self.slack_s) * 1e9
        alone_since: dict[str, int] = {}
        keyed_since: dict[str, int] = {}
        wrong: dict[tuple[str, int], float] = {}
        looked_at: set[tuple[str, int]] = set()
        for entry in entries:
            if entry.process != MONITOR or entry.f != "state" or not isinstance(entry.value, dict):
                continue
            node, now = entry.node, entry.time_ns
            if entry.value.get("sealed") is None or entry.value.get("leader"):  # down, or knows a leader
                alone_since.pop(node, None)
                keyed_since.pop(node, None)
                continue
            began = alone_since.setdefault(node, now)
            if now - began >= self.grace_s * 1e9:
                looked_at.add((node, began))
            if entry.value["sealed"]:
                keyed_since.pop(node, None)
            elif now - (held := keyed_since.setdefault(node, now)) > bound_ns:
                wrong[node, held] = round((now - held) / 1e9, 1)
        shown = [{"node": node, "kept_keys_s": seconds} for (node, _), seconds in wrong.items()]
        return verdict(
            self.name,
            shown,
            f"{len(looked_at)} times a node without a quorum had sealed itself in time",
            f"times a node kept its keys for longer than {self.grace_s + self.slack_s:g} s without a quorum",
            len(looked_at),
        )
