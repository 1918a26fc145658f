"""The checkers of faults that must cause neither an election nor a seal."""

from pathlib import Path

import pytest

from holdfast.chaos.checkers.contract import Evidence, NodeEvidence
from holdfast.chaos.checkers.stability import NoElection, NoSeal
from holdfast.chaos.clock import Clock
from holdfast.chaos.history import MONITOR, NEMESIS, History

STEADY = (2, False)
DOWN = (0, None)


@pytest.mark.parametrize(
    ("during", "afterwards", "no_election", "no_seal"),
    [
        (STEADY, STEADY, True, True),
        (DOWN, STEADY, True, True),
        (DOWN, (3, False), False, True),
        ((2, True), STEADY, True, False),
        (DOWN, (2, True), True, False),
        (DOWN, DOWN, None, None),
    ],
)
def test_election_and_seal_are_detected_only_after_fault_injection(
    during: tuple[int, bool | None], afterwards: tuple[int, bool | None], no_election: bool | None, no_seal: bool | None
) -> None:
    history = History(None, Clock())
    for step in ((1, True), STEADY, "inject", during, "heal", afterwards):
        if isinstance(step, str):
            history.note(NEMESIS, step, value="flood")
        else:
            history.note(MONITOR, "state", node="node-1", value={"term": step[0], "sealed": step[1]})
    evidence = Evidence(Path(), {"node-1": NodeEvidence("node-1", Path(), Path(), Path(), {}, ())})
    assert NoElection("flood").check(history.entries, evidence).ok is no_election
    assert NoSeal("flood").check(history.entries, evidence).ok is no_seal
