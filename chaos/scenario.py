"""What a scenario is: who, what is done to whom and when, and what must hold. They are in `scenarios/`.

Scenario(
    name="partition-majority",
    summary="The leader is cut off with a minority; the majority goes on.",
    nodes=5,
    workload=[Registers(keys=8, clients=6)],
    timeline=[at(5, isolate("leader"), until=15), at(20, kill("follower"), until=25)],
    duration_s=30,
    invariants=[Linearizable(), NothingLost()],
)
"""

import threading
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from holdfast.chaos.checkers.alerts import AlertsMatchOutages
from holdfast.chaos.checkers.contract import Checker, Measure
from holdfast.chaos.checkers.signals import ReadinessMatchesService
from holdfast.chaos.checkers.standard import safe
from holdfast.chaos.history import ACTION
from holdfast.chaos.hosts.contract import Capability
from holdfast.chaos.incident_timeline import Incident
from holdfast.chaos.nemesis.contract import Fault, Injection
from holdfast.chaos.workload.registers import Registers
from holdfast.chaos.world import World

ALONE = "alone"
"""The tag of a scenario that runs without any other, because it checks response times under its own heavy load."""


class Workload(Protocol):
    """Clients that use the cluster while faults are injected, and record every request in the history."""

    @property
    def name(self) -> str: ...

    def prepare(self, world: World) -> None:
        """Create mounts, policies and tokens before any fault is injected."""

    def run(self, world: World, stop: threading.Event) -> None:
        """Send requests until `stop` is set, then wait for those in flight. Runs in its own thread."""

    def finish(self, world: World) -> None:
        """Perform the final reads after healing, recorded under process names that begin with `final-`."""


class ScenarioError(Exception):
    """A scenario does not exist or is inconsistent."""


@dataclass(frozen=True)
class Step:
    """A fault injected at `at_s` and healed at `until_s` or at the end of the timeline (scenario seconds)."""

    at_s: float
    fault: Fault
    until_s: float | None = None


def at(seconds: float, fault: Fault, *, until: float | None = None) -> Step:
    """Return a timeline step. Times are scenario seconds since the faults phase began."""
    if until is not None and until <= seconds:
        raise ScenarioError(f"{fault.name} would be healed at {until} s, before it is injected at {seconds} s")
    return Step(seconds, fault, until)


def do(name: str, action: Callable[[World], Mapping[str, Any] | None], *, needs: Sequence[str] = ()) -> Fault:
    """Wrap an operator action as a step that needs no healing. The action's result is recorded in the history.

    Example: `at(30, do("the first share holder unseals", first_share))`.
    """
    return Fault(name, lambda world: Injection(details={**(action(world) or {}), ACTION: True}), frozenset(needs))


HEAL = Fault("heal everything", lambda _world: Injection())
"""A step that makes the scheduler heal all active faults before the end of the timeline."""


@dataclass(frozen=True)
class Scenario:
    """The definition of a scenario.

    name: as in `holdfast-chaos run NAME`.
    duration_s: the duration of the faults and the workload; `--minutes` repeats the timeline to fill that time.
    time_scale: scenario seconds per real second; `--time-scale` overrides it.
    node_config: merged into each node's node.yaml.
    setup: steps that run after the folders and configurations are created, before the nodes first start.
    unseal: whether the runner unseals the nodes at start.
    recovery_s: the real seconds that the cluster has to serve requests again after healing.
    reseal: whether the runner unseals nodes that are sealed after healing; False to measure auto-unseal.
    expected_exit_codes: exit codes with which nodes may exit on their own (70: fail stop).
    dns: whether nodes and clients dial nodes by name. The host `proxy` has only addresses.
    needs: host capabilities required in addition to those of the faults.
    incident: the real incident that the scenario is modelled on, for comparison in the report.
    caught_by: in a self-check, the checkers that must report a violation; otherwise empty.
    tags: `make test-all` runs the scenarios tagged `smoke`.
    upgrades: whether the nodes start on an older installation, which must be given with `--from`.
    """

    name: str
    summary: str
    duration_s: float
    nodes: int = 3
    workload: Sequence[Workload] = field(default_factory=lambda: [Registers()])
    timeline: Sequence[Step] = ()
    invariants: Sequence[Checker] = field(default_factory=safe)
    measures: Sequence[Measure] = ()
    needs: frozenset[str] = frozenset()
    time_scale: float = 1.0
    node_config: Mapping[str, Any] = field(default_factory=dict)
    setup: Sequence[Callable[[World], None]] = ()
    shares: int = 5
    threshold: int = 3
    unseal: bool = True
    reseal: bool = True
    recovery_s: float = 60.0
    expected_exit_codes: frozenset[int] = frozenset()
    dns: bool = True
    upgrades: bool = False
    incident: Incident | None = None
    caught_by: Sequence[str] = ()
    tags: frozenset[str] = frozenset()

    @property
    def all_needs(self) -> frozenset[str]:
        """The host capabilities that the scenario and its faults require."""
        return self.needs.union(*(step.fault.needs for step in self.timeline))

    def list_checkers(self, capabilities: frozenset[str]) -> list[Checker]:
        """Return the scenario's checkers and those of the health signals, which no scenario can omit."""
        checkers = [*self.invariants, ReadinessMatchesService()]
        if Capability.PROMTOOL in capabilities:
            checkers.append(AlertsMatchOutages())
        return checkers
