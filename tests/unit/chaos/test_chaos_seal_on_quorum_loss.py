"""The checker that nodes seal in time after losing quorum, based on their reported status."""

from collections.abc import Iterable
from pathlib import Path

import pytest

from holdfast.chaos.checkers.contract import Evidence, Verdict
from holdfast.chaos.checkers.seal_on_quorum_loss import SealsInTime
from holdfast.chaos.history import MONITOR, History


class Clock:
    now_s = 0.0

    def now_ns(self) -> int:
        return int(self.now_s * 1e9)

    def wall_s(self) -> float:
        return self.now_s


def judged(said: Iterable[tuple[float, str, bool | None]]) -> Verdict:
    """said: (seconds, the leader that node-1 names, whether it is sealed)."""
    clock = Clock()
    history = History(None, clock)  # type: ignore[arg-type]
    for at, leader, sealed in said:
        clock.now_s = at
        history.note(MONITOR, "state", node="node-1", value={"leader": leader, "sealed": sealed})
        history.note(MONITOR, "state", node="node-2", value={"leader": "node-2", "sealed": False})
    return SealsInTime(grace_s=10, slack_s=2).check(history.entries, Evidence(Path(), {}))


def test_seal_within_grace_period_passes_check() -> None:
    verdict = judged([(0, "node-2", False), (1, "", False), (10, "", False), (11.5, "", True), (30, "", True)])
    assert verdict.ok is True


def test_seal_after_grace_period_fails_check() -> None:
    verdict = judged([(0, "node-2", False), (1, "", False), (8, "", False), (13.5, "", False), (20, "", False)])
    assert verdict.ok is False
    assert verdict.details["shown"] == [{"node": "node-1", "kept_keys_s": 19.0}]


@pytest.mark.parametrize("between", [(9, "node-2", False), (9, "", None)], ids=["a leader was known", "it was down"])
def test_grace_period_restarts_after_interruption(between: tuple[float, str, bool | None]) -> None:
    assert judged([(1, "", False), between, (15, "", False), (20, "", False)]).ok is None


def test_history_without_quorum_loss_is_inconclusive() -> None:
    assert judged([(0, "node-2", False), (60, "node-2", False)]).ok is None
