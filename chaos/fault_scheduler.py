"""Executes a timeline: injects and heals each fault on schedule, and heals all remaining faults at the end.

Planning is pure. The scheduler is single-threaded, so a slow step delays later steps. The timeline pauses while a fault
with an end time is being injected, so that the fault stays active for its whole duration. The history records when each
step happened.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

from holdfast.chaos.history import NEMESIS
from holdfast.chaos.nemesis.contract import Injection, nothing
from holdfast.chaos.scenario import HEAL, Step
from holdfast.chaos.world import World


@dataclass(frozen=True)
class Event:
    """A scheduled injection or healing. number: the sequence number of the injection in the plan."""

    at_s: float
    number: int
    step: Step
    heals: bool


def plan(timeline: Sequence[Step], period_s: float, total_s: float) -> list[Event]:
    """Return the events of the timeline, repeated every `period_s` until `total_s` (scenario seconds).

    A healing precedes an injection that is due at the same time.
    """
    events: list[Event] = []
    number = 0
    begin_s = 0.0
    while begin_s < total_s:
        for step in timeline:
            events.append(Event(begin_s + step.at_s, number, step, heals=False))
            if step.until_s is not None:
                events.append(Event(begin_s + step.until_s, number, step, heals=True))
            number += 1
        begin_s += max(period_s, 1.0)
    within = [event for event in events if event.at_s < total_s]
    return sorted(within, key=lambda event: (event.at_s, not event.heals, event.number))


@dataclass
class FaultScheduler:
    """Injects and heals faults. problems: error messages; any entry fails the run."""

    world: World
    problems: list[str] = field(default_factory=list)
    _active: dict[int, tuple[str, Injection]] = field(default_factory=dict)

    @property
    def active(self) -> list[str]:
        """The names of the active faults."""
        return [name for name, _ in list(self._active.values())]

    def perform(self, events: Sequence[Event], total_s: float) -> None:
        """Execute the events on schedule and return after `total_s`, or at the first problem."""
        begin_s = self.world.history.elapsed_s()
        for event in events:
            if not self._wait_until(begin_s, event.at_s) or self.problems:
                return
            if event.heals:
                self._heal(event.number)
                continue
            started_s = self.world.history.elapsed_s()
            self._inject(event.number, event.step)
            if event.step.until_s is not None:
                # Checkers rely on a fault's duration, and filling three disks takes seconds on a busy machine.
                begin_s += self.world.history.elapsed_s() - started_s
        self._wait_until(begin_s, total_s)

    def heal_all(self) -> None:
        """Heal all active faults in reverse order of injection."""
        for number in sorted(self._active, reverse=True):
            self._heal(number)

    def _wait_until(self, begin_s: float, at_s: float) -> bool:
        gone_s = (self.world.history.elapsed_s() - begin_s) * self.world.time_scale
        return self.world.wait(max(0.0, at_s - gone_s))

    def _inject(self, number: int, step: Step) -> None:
        fault = step.fault
        if fault is HEAL:
            self.heal_all()
            return
        try:
            injection = fault.inject(self.world)
        except Exception as problem:  # noqa: BLE001  whatever it is, the fault was not injected
            self._failed(f"{fault.name} could not be injected: {_error_message(problem)}")
            return
        details = {"targets": list(injection.targets), "number": number, **injection.details}
        if injection.heal is nothing:
            details["over"] = True
        else:
            self._active[number] = (fault.name, injection)
        self.world.history.note(NEMESIS, "inject", value=fault.name, details=details)

    def _heal(self, number: int) -> None:
        if (held := self._active.pop(number, None)) is None:
            return
        name, injection = held
        self.world.history.note(NEMESIS, "healing", value=name, details={"number": number})
        try:
            injection.heal()
        except Exception as problem:  # noqa: BLE001  the others are to be healed all the same
            self._failed(f"{name} could not be healed: {_error_message(problem)}")
        self.world.history.note(NEMESIS, "heal", value=name, details={"number": number})

    def _failed(self, problem: str) -> None:
        self.problems.append(problem)
        self.world.history.note(NEMESIS, "problem", value=problem)


def _error_message(problem: Exception) -> str:
    return str(problem) or type(problem).__name__
