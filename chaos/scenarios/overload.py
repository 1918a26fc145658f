"""Overload scenarios: load from unauthenticated clients."""

from __future__ import annotations

from holdfast.chaos.checkers.availability import ServesThrough
from holdfast.chaos.checkers.final_state import EverythingAudited
from holdfast.chaos.checkers.stability import NoElection, NoSeal
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.flood import enable_logins, flood
from holdfast.chaos.scenario import Scenario, at, do
from holdfast.chaos.workload.audit import Audited
from holdfast.chaos.workload.registers import Registers

FLOOD = flood("all")

SCENARIOS = [
    # Timeouts and limits are the defaults.
    Scenario(
        name="unauthenticated-flood",
        summary="Expensive unauthenticated requests flood every node on every protocol; authenticated reads continue.",
        workload=[Registers(clients=3, rate=10.0, reads=0.8, cas=0.1), Audited()],
        timeline=[at(0, do("password logins are enabled", enable_logins)), at(2, FLOOD, until=22)],
        duration_s=26,
        reseal=False,
        invariants=safe(
            NoElection(FLOOD.name),
            NoSeal(FLOOD.name),
            ServesThrough(FLOOD.name, within_s=3, pause_s=3, served=("read",)),
            EverythingAudited(),
        ),
    ),
]
