"""Stalls and wrong clocks that outlast the default grace period. No node may seal, and no operator acts."""

from collections.abc import Callable, Sequence

from holdfast.chaos.checkers.stability import NoSeal
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.nemesis.clocks import prepare_clocks, wrong_clock
from holdfast.chaos.nemesis.contract import Fault
from holdfast.chaos.nemesis.disks import blocked_writes, prepare_disks, stalled_sync
from holdfast.chaos.nemesis.processes import pause, starve
from holdfast.chaos.nemesis.targets import Target
from holdfast.chaos.scenario import Scenario, at
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.world import World


def _build_scenario(
    name: str, what: str, fault: Callable[[Target], Fault], setup: Sequence[Callable[[World], None]] = ()
) -> Scenario:
    first = fault("leader")
    return Scenario(
        name=name,
        summary=f"{what} for 25 s on the leader, on a majority, then on all nodes; none of them seals.",
        workload=[Registers(clients=3, rate=5)],
        setup=setup,
        timeline=[at(3, first, until=28), at(34, fault("majority"), until=59), at(65, fault("all"), until=90)],
        duration_s=96,
        reseal=False,
        invariants=safe(NoSeal(first.name)),
    )


def _build_standstill(
    name: str, what: str, fault: Callable[[Target], Fault], setup: Sequence[Callable[[World], None]] = ()
) -> Scenario:
    """No step stops only a majority: the other nodes would keep running without one, and rightly seal."""
    first = fault("leader")
    return Scenario(
        name=name,
        summary=f"{what} for 25 s on the leader, then on all nodes; none of them seals.",
        workload=[Registers(clients=3, rate=5)],
        setup=setup,
        timeline=[at(3, first, until=28), at(34, fault("all"), until=59)],
        duration_s=66,
        reseal=False,
        invariants=safe(NoSeal(first.name)),
    )


SCENARIOS = [
    _build_standstill("blocked-writes", "Writes to the disk block", blocked_writes, [prepare_disks]),
    _build_standstill("paused-processes", "The process is paused", pause),
    _build_scenario("stalled-disks", "fsync hangs", stalled_sync, [prepare_disks]),
    _build_scenario("starved-cpus", "The CPU is starved", starve),
    _build_scenario(
        "stepped-clocks", "The clock is an hour ahead", lambda target: wrong_clock(target, 3600), [prepare_clocks]
    ),
]
