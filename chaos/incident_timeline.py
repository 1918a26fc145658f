"""Compares the timeline of a real incident with the events of a run.

A finder is a pure function that searches a run's history for the event that corresponds to one timeline entry.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import msgspec

from holdfast.chaos.history import MONITOR, NEMESIS, RUNNER, Entry


class Moment(NamedTuple):
    """The event of a chaos run that corresponds to an event of the real incident. time_ns: None if untimed."""

    text: str
    time_ns: int | None = None


Finder = Callable[[Sequence[Entry]], Moment | None]
"""Searches a run's history for the counterpart of an incident's event. Returns None if it did not happen."""


@dataclass(frozen=True)
class TimelineEntry:
    """An entry of the incident's timeline. clock: hours and minutes, such as "02:15"."""

    clock: str
    there: str
    here: Finder


@dataclass(frozen=True)
class Incident:
    """A real incident. title: who had it and when. begins: the clock time that maps to the start of the faults."""

    title: str
    begins: str
    lines: tuple[TimelineEntry, ...]


class Row(msgspec.Struct, frozen=True):
    """A row of the comparison. Times count from the start of the faults; None if the event is missing or untimed."""

    clock: str
    there: str
    here: str
    here_clock: str = ""
    scenario_s: float | None = None
    real_s: float | None = None


def compare_timelines(incident: Incident, entries: Sequence[Entry], time_scale: float) -> list[Row]:
    """Pair each entry of the incident's timeline with the corresponding event of the run."""
    begin_ns = next(
        (e.time_ns for e in entries if e.process == RUNNER and e.f == "phase" and e.value == "faults"), None
    )
    rows = []
    for line in incident.lines:
        moment = line.here(entries) if begin_ns is not None else None
        if moment is None:
            rows.append(Row(line.clock, line.there, "did not happen"))
        elif moment.time_ns is None or begin_ns is None:
            rows.append(Row(line.clock, line.there, moment.text))
        else:
            real_s = (moment.time_ns - begin_ns) / 1e9
            clock = _clock(incident.begins, real_s * time_scale)
            rows.append(
                Row(line.clock, line.there, moment.text, clock, round(real_s * time_scale, 1), round(real_s, 2))
            )
    return rows


def remark(text: str) -> Finder:
    """Return a timeline lookup that ignores the run's history and always gives a fixed remark without a time."""
    return lambda _entries: Moment(text)


def step(name: str, text: str = "") -> Finder:
    """Return a function that finds the injected fault or operator action `name` in a run's history.

    text: the event's description in the report; by default, its name and recorded result.
    """
    return lambda entries: next(
        (
            Moment(text or ": ".join(str(part) for part in (e.value, e.details.get("said")) if part), e.time_ns)
            for e in entries
            if e.process == NEMESIS and e.f == "inject" and e.value == name
        ),
        None,
    )


def healed(name: str, text: str) -> Finder:
    """Find the healing of the named fault."""
    return lambda entries: next(
        (Moment(text, e.time_ns) for e in entries if e.process == NEMESIS and e.f == "heal" and e.value == name), None
    )


def sealed(count: int, text: str) -> Finder:
    """Find the first time after the faults began at which `count` nodes reported being sealed."""

    def find(entries: Sequence[Entry]) -> Moment | None:
        now: dict[str, bool] = {}
        begun = False
        for entry in entries:
            begun = begun or (entry.process == RUNNER and entry.value == "faults")
            if entry.process == MONITOR and entry.f == "state":
                now[entry.node] = bool(entry.value.get("sealed"))
                if begun and sum(now.values()) >= count:
                    return Moment(text, entry.time_ns)
        return None

    return find


def unsealed_again(text: str) -> Finder:
    """Find the time at which all nodes were unsealed again after at least one had been sealed."""

    def find(entries: Sequence[Entry]) -> Moment | None:
        now: dict[str, bool] = {}
        begun = seen = False
        found: Moment | None = None
        for entry in entries:
            begun = begun or (entry.process == RUNNER and entry.value == "faults")
            if not begun or entry.process != MONITOR or entry.f != "state":
                continue
            now[entry.node] = entry.value.get("sealed") is not False
            if any(now.values()):
                seen, found = True, None
            elif seen and found is None:
                found = Moment(text, entry.time_ns)
        return found

    return find


def first_rejected(after: str, text: str, f: frozenset[str] = frozenset()) -> Finder:
    """Return a Finder for the first unsuccessful operation after the step named `after`.

    text: describes the event; {error} in it is replaced by the operation's error class.
    f: the kinds of operations that count, such as "write"; empty for all.
    """

    def find(entries: Sequence[Entry]) -> Moment | None:
        began = step(after)(entries)
        if began is None or began.time_ns is None:
            return None
        for entry in entries:
            if (
                entry.time_ns >= began.time_ns
                and entry.op is not None
                and entry.type != "ok"
                and entry.error not in ("Conflict", "NotFound")
                and (not f or entry.f in f)
            ):
                return Moment(text.format(error=entry.error), entry.time_ns)
        return None

    return find


def served_from(after_ns: int, entries: Sequence[Entry], f: frozenset[str]) -> Entry | None:
    """Return the first successful operation of the kinds `f` that was invoked at or after `after_ns`."""
    begun = {entry.index: entry.time_ns for entry in entries if entry.type == "invoke"}
    for entry in entries:
        if entry.type == "ok" and entry.f in f and entry.op is not None and begun[entry.op] >= after_ns:
            return entry
    return None


WRITES = frozenset({"write", "cas", "audited"})


def first_served(healing: Finder, text: str, f: frozenset[str] = WRITES) -> Finder:
    """Return a function that finds the first successful operation invoked after the event that `healing` finds.

    text: the operation's description in the report.
    f: the kinds of operations that count; by default, writes.
    """

    def find(entries: Sequence[Entry]) -> Moment | None:
        began = healing(entries)
        if began is None or began.time_ns is None:
            return None
        entry = served_from(began.time_ns, entries, f)
        return None if entry is None else Moment(text, entry.time_ns)

    return find


def _clock(begins: str, seconds: float) -> str:
    hours, minutes = begins.split(":")
    total = int(hours) * 3600 + int(minutes) * 60 + int(seconds)
    return f"{total // 3600 % 24:02}:{total // 60 % 60:02}:{total % 60:02}"
