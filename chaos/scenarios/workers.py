"""Scenarios with worker processes."""

from __future__ import annotations

from holdfast.chaos.checkers.availability import ServesThrough
from holdfast.chaos.checkers.simple import RevokedStaysRevoked
from holdfast.chaos.checkers.stability import NoElection
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.workers import freeze_worker, kill_worker, pause_worker
from holdfast.chaos.scenario import Scenario, at
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.workload.tokens import Tokens

KILL, FREEZE = kill_worker("all"), freeze_worker("leader")

SCENARIOS = [
    # A resumed worker has reads waiting in its sockets and a cache that has missed seconds of writes.
    Scenario(
        name="kill-and-pause-workers",
        summary="Worker processes are killed, paused and resumed, and frozen until their node replaces them.",
        workload=[Registers(reads=0.7, clients=8), Tokens()],
        timeline=[
            at(6, KILL, until=7),
            at(14, pause_worker("all"), until=16),
            at(19, FREEZE, until=31),
            at(34, pause_worker("leader"), until=36),
        ],
        duration_s=40,
        node_config={"workers": 2},
        invariants=safe(NoElection(KILL.name), ServesThrough(FREEZE.name, within_s=10), RevokedStaysRevoked()),
    ),
]
