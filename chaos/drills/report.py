"""Tracks when operators reach each step, and renders the drill's report. No I/O."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from holdfast.chaos.drills.contract import NOTICED, DrillObservation, DrillSettings, Incident, LoggedCommand, Step
from holdfast.client.cli.output.formats import plain, table


@dataclass
class Record:
    """The progress of a drill since the alert at `alert_s` (monotonic, in seconds)."""

    incident: Incident
    alert_s: float
    reached: dict[str, float] = field(default_factory=dict)
    typed: Sequence[LoggedCommand] = ()

    def observe(self, seen: DrillObservation, now_s: float) -> list[Step]:
        """Record an observation and return the newly reached steps."""
        seen = replace(seen, typed=[typed for typed in seen.typed if typed.began_s >= self.alert_s])
        self.typed = seen.typed
        new = [step for step in self.incident.steps if step.name not in self.reached and step.reached(seen)]
        for step in new:
            # The first command is logged when it ends, but counts from when it began.
            self.reached[step.name] = (self.typed[0].began_s if step is NOTICED else now_s) - self.alert_s
        return new

    @property
    def waiting(self) -> Step | None:
        """The first runbook step that has not been reached, or None if all have."""
        return next((step for step in self.incident.steps if step.name not in self.reached), None)

    def wrong(self) -> list[LoggedCommand]:
        """Return the operators' commands that were rejected or failed during the drill."""
        return [typed for typed in self.typed if typed.error]


def runbook(incident: Incident) -> str:
    """Return the documentation references for the incident."""
    return " and ".join(incident.runbook)


def hint(record: Record) -> str:
    """Return the hint for the next runbook step."""
    if (step := record.waiting) is None:
        return "All steps are complete. Type `exit` to end the drill.\n"
    return f"Until {step.name}:\n\n  {step.command}\n\nWhy: {runbook(record.incident)}\n"


def facts(record: Record, shape: DrillSettings, *, rehearsed: bool) -> dict[str, Any]:
    """Return the machine-readable report. Times are seconds since the alert."""
    done = record.waiting is None
    return {
        "incident": record.incident.name,
        "nodes": shape.nodes,
        "key_shares": shape.shares,
        "key_threshold": shape.threshold,
        "rehearsed": rehearsed,
        "done": done,
        "total_s": round(max(record.reached.values()), 1) if done else None,
        "steps": [
            {"name": name, "at_s": round(at_s, 1), "took_s": round(took_s, 1)} for name, at_s, took_s in _times(record)
        ],
        "not_reached": [step.name for step in record.incident.steps if step.name not in record.reached],
        "commands": [
            {
                "command": typed.words,
                "at_s": round(typed.began_s - record.alert_s, 1),
                "took_s": round(typed.ended_s - typed.began_s, 1),
                "exit_code": typed.exit_code,
                "error": typed.error or None,
            }
            for typed in record.typed
        ],
        "runbook": list(record.incident.runbook),
    }


def text(record: Record) -> str:
    """Return the human-readable report."""
    rows = [(clock(at_s), clock(took_s), name) for name, at_s, took_s in _times(record)]
    rows += [
        ("-", "-", f"NOT REACHED: {step.name}") for step in record.incident.steps if step.name not in record.reached
    ]
    parts = [table(("After", "Took", "Until"), rows)]
    typed = [
        (clock(command.began_s - record.alert_s), f"holdfast {command.words}", command.exit_code)
        for command in record.typed
    ]
    if typed:
        parts.append(table(("At", "Command", "Exit code"), typed))
    if wrong := record.wrong():
        lines = (
            f"  {clock(command.began_s - record.alert_s)}  {command.words}: {plain(command.error)}" for command in wrong
        )
        parts.append("\n".join(["Failed commands:", *lines]))
    parts.append(f"The runbook: {runbook(record.incident)}")
    return "\n\n".join(parts)


def clock(seconds: float) -> str:
    """Format seconds as minutes and seconds, such as 12:04."""
    minutes, rest = divmod(int(seconds), 60)
    return f"{minutes}:{rest:02}"


def _times(record: Record) -> list[tuple[str, float, float]]:
    """Return (step, seconds since the alert, seconds since the previous step) for each reached step."""
    in_order = sorted(record.reached.items(), key=lambda one: one[1])
    before = [0.0, *(at_s for _, at_s in in_order)]
    return [(name, at_s, at_s - before[place]) for place, (name, at_s) in enumerate(in_order)]


def expand_variables(text_: str, names: Mapping[str, str]) -> str:
    """Substitute the drill shell's $VARIABLES in a string."""
    for name in sorted(names, key=len, reverse=True):  # $NEW_ADDRESS before $NEW
        text_ = text_.replace(f"${name}", names[name])
    return text_
