"""The consensus benchmark repeats a snapshot transfer that ended before a write was measured."""

from typing import Any
from unittest import mock

import pytest

from holdfast.benchmarks import consensus
from holdfast.benchmarks.consensus_processes import WorkerLost

PLAN = consensus.Plan(
    operations=1, seconds=1, concurrency=1, value_bytes=1, kills=1, foreground=1, state_mib=1, snapshots=1
)
WRITTEN_AT_S = 5.0


def group(*installed_at_s: float | None) -> Any:
    """Return a group whose restarted member reports these installation times in turn; None stands for not yet."""
    leader, away = mock.Mock(), mock.Mock(started_at_s=0.0)
    leader.ask.return_value = {"samples": [(WRITTEN_AT_S, 0.001)], "failures": 0, "wall_s": 1.0}
    away.ask.side_effect = [{"events": [] if at is None else [(at, "snapshot_installed")]} for at in installed_at_s]
    return mock.Mock(**{"wait_for_leader.return_value": leader, "others.return_value": [away]})


@pytest.mark.parametrize("missed", [[1.0], [None, 1.0]], ids=["before the load", "before the first write"])
def test_a_transfer_that_ended_too_early_is_repeated(missed: list[float | None]) -> None:
    (_, during), took_s = consensus.snapshot(group(*missed, None, WRITTEN_AT_S + 1), PLAN)
    assert (during.operations, during.per_second, took_s) == (1, 1.0, [WRITTEN_AT_S + 1])


def test_the_repetitions_are_bounded() -> None:
    with pytest.raises(WorkerLost, match="-state-mib"):
        consensus.snapshot(group(*[1.0] * (1 + consensus.SPARE_TRANSFERS)), PLAN)
