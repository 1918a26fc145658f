"""Measures how long a cluster takes to serve again after its faults."""

from collections.abc import Sequence

from holdfast.chaos.checkers.availability import WRITES
from holdfast.chaos.history import ACTION, NEMESIS, Entry


def is_fault(entry: Entry) -> bool:
    """Return whether an entry records the injection of a fault, as opposed to an operator's action."""
    return entry.process == NEMESIS and entry.f == "inject" and ACTION not in entry.details


def time_to_write_s(entries: Sequence[Entry], start: Entry) -> float | None:
    """Return the seconds from `start` until a write that was invoked after it succeeded; None if none did."""
    invoked = {entry.index for entry in entries if entry.type == "invoke" and entry.time_ns >= start.time_ns}
    for entry in entries:
        if entry.type == "ok" and entry.f in WRITES and entry.op in invoked:
            return (entry.time_ns - start.time_ns) / 1e9
    return None


def time_to_serve_s(entries: Sequence[Entry]) -> float | None:
    """Return the seconds from the end of the last fault until a write succeeded; None without a fault or a write.

    An earlier fault may outlast the last one. Its end counts only if the service had not returned before: a lasting
    condition such as distance would otherwise hide the recovery.
    """
    last = next(filter(is_fault, reversed(entries)), None)
    if last is None:
        return None
    end = last if last.details.get("over") else None
    for entry in entries[last.index :]:
        if entry.process != NEMESIS:
            continue
        if entry.f == "heal" and (end is not None or entry.value == last.value):
            end = entry
        elif entry.f == "healing" and end is not None and time_to_write_s(entries[: entry.index], end) is not None:
            break
    return None if end is None else time_to_write_s(entries, end)
