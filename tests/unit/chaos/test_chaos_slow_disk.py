"""The checker that work moves away from a slow disk."""

from pathlib import Path

import pytest

from holdfast.chaos.checkers.availability import AvoidsSlowDisk
from holdfast.chaos.checkers.contract import Evidence
from holdfast.chaos.history import MONITOR, NEMESIS, Entry


@pytest.mark.parametrize(
    ("role", "reader", "outcome", "read_s", "ok"),
    [
        ("follower", "a", "ok", 1, True),
        ("leader", "a", "ok", 1, False),
        ("follower", "a", "ok", 3, False),
        ("follower", "a", "fail", 1, False),
        ("follower", "b", "ok", 1, None),
    ],
)
def test_slow_node_must_follow_and_read_quickly(
    role: str, reader: str, outcome: str, read_s: int, ok: bool | None
) -> None:
    events = [
        (0, NEMESIS, "info", "inject", {"value": "slow", "details": {"targets": ["a"]}}),
        (1, MONITOR, "info", "state", {"node": "a", "value": {"role": "leader"}}),
        (6, MONITOR, "info", "state", {"node": "a", "value": {"role": role}}),
        (7, "client", "invoke", "read", {"node": reader}),
        (7 + read_s, "client", outcome, "read", {"node": reader, "op": 3}),
        (20, NEMESIS, "info", "healing", {"value": "slow"}),
    ]
    entries = [
        Entry(index=index, time_ns=time_s * 10**9, wall_s=0, process=process, type=kind, f=f, **fields)
        for index, (time_s, process, kind, f, fields) in enumerate(events)
    ]
    assert AvoidsSlowDisk("slow", after_s=5, read_s=2).check(entries, Evidence(Path(), {})).ok is ok
