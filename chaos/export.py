"""Exports a history for external checkers: Jepsen (EDN) and Porcupine (the log format of its register test).

Both model a register whose check-and-set compares values, whereas KV v2 compares versions. A CAS is therefore exported
with the value of its expected version. If no client observed that version, the value is unknown. Such a CAS is omitted
if it failed or its outcome is unknown, and exported as a plain write if it succeeded, which only permits more
histories.
"""

import itertools
import json
from collections.abc import Iterable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Literal

from holdfast.chaos.checkers.registers import step_of
from holdfast.chaos.checkers.versioned_register import OperationKind, OperationOutcome, Step
from holdfast.chaos.history import Entry, operations

EDN = "history.edn"

_TYPES = {OperationOutcome.DONE: "ok", OperationOutcome.NOT_DONE: "fail", OperationOutcome.UNKNOWN: "info"}


def _values(steps: Iterable[tuple[str, Step]]) -> dict[tuple[str, int], object]:
    """Return the value of each (key, version) that a client observed."""
    return {(key, step.version): step.value for key, step in steps if step.outcome is OperationOutcome.DONE}


def _steps(entries: Sequence[Entry]) -> list[tuple[str, str, Step]]:
    """Return (key, process, step) for every register operation."""
    return [
        (operation.invoke.key, operation.invoke.process, step_of(operation))
        for operation in operations(entries)
        if operation.invoke.f in ("read", "write", "cas")
    ]


class _Line:
    """An operation on a value register: its function, input and output."""

    def __init__(self, key: str, process: int, step: Step, values: Mapping[tuple[str, int], object]) -> None:
        self.key, self.process, self.step = key, process, step
        self.f, self.given, self.got = "read", None, step.value
        if step.kind is not OperationKind.READ:
            self.f, self.given, self.got = "write", step.value, step.value
        if step.kind is OperationKind.CAS and (step.expected == 0 or (key, step.expected) in values):
            before = values.get((key, step.expected))
            self.f = "cas"
            self.given = self.got = (before, step.value)
        self.left_out = (
            step.kind is OperationKind.CAS
            and step.outcome is not OperationOutcome.DONE
            and (self.f != "cas" or self.given == (None, step.value))
        )


def _lines(entries: Sequence[Entry]) -> list[_Line]:
    steps = _steps(entries)
    values = _values([(key, step) for key, _, step in steps])
    numbers: dict[str, int] = {}
    lines = []
    fresh = itertools.count()
    for key, process, step in steps:
        if process not in numbers:
            numbers[process] = next(fresh)
        line = _Line(key, numbers[process], step, values)
        if not line.left_out:
            lines.append(line)
        if step.outcome is OperationOutcome.UNKNOWN:
            numbers[process] = next(fresh)  # in Jepsen's model, a process with a pending operation issues no others
    return lines


def _moments(lines: Sequence[_Line]) -> Iterator[tuple[_Line, bool]]:
    """Yield (operation, is completion) in time order. On ties, invocations precede completions."""
    moments = [(line.step.called, 0, order, line, False) for order, line in enumerate(lines)]
    moments += [
        (line.step.returned, 1, order, line, True)
        for order, line in enumerate(lines)
        if line.step.outcome is not OperationOutcome.UNKNOWN
    ]
    moments.sort(key=lambda moment: moment[:3])
    yield from ((line, ends) for _, _, _, line, ends in moments)
    yield from ((line, True) for line in lines if line.step.outcome is OperationOutcome.UNKNOWN)


def _edn(value: object) -> str:
    if value is None:
        return "nil"
    if isinstance(value, tuple):
        return "[" + " ".join(map(_edn, value)) + "]"
    return json.dumps(value, ensure_ascii=True)


def jepsen(entries: Sequence[Entry]) -> str:
    """Render the register operations as `jepsen.independent` tuples, one EDN map per line."""
    lines = []
    for index, (line, ends) in enumerate(_moments(_lines(entries))):
        kind = _TYPES[line.step.outcome] if ends else "invoke"
        time = line.step.returned if ends and line.step.outcome is not OperationOutcome.UNKNOWN else line.step.called
        value = line.got if ends and kind != "fail" else line.given
        lines.append(
            f"{{:index {index}, :time {int(time)}, :type :{kind}, :process {line.process}, :f :{line.f}, "
            f":value [{_edn(line.key)} {_edn(value)}]}}"
        )
    return "\n".join(lines) + "\n"


def porcupine(entries: Sequence[Entry], folder: Path) -> list[Path]:
    """Write one file per register for Porcupine's etcd test, with values mapped to integers. Return the paths."""
    by_key: dict[str, list[_Line]] = {}
    for line in _lines(entries):
        by_key.setdefault(line.key, []).append(line)
    files = []
    for number, (_, lines) in enumerate(sorted(by_key.items())):
        path = folder / f"register_{number:03}.log"
        path.write_text("".join(_porcupine_lines(lines)))
        files.append(path)
    return files


def _porcupine_lines(lines: Sequence[_Line]) -> Iterator[str]:
    numbers: dict[object, int] = {}

    def said(value: object) -> str:
        if value is None:
            return "nil"
        if isinstance(value, tuple):
            # the model's CAS compares integers; 0 means "absent", and no write uses it
            return "[" + " ".join("0" if one is None else said(one) for one in value) + "]"
        return str(numbers.setdefault(value, len(numbers) + 1))

    for line, ends in _moments(lines):
        kind = _TYPES[line.step.outcome] if ends else "invoke"
        value = said(line.got if ends else line.given)
        if ends and kind == "info":
            value = ":timed-out"
        yield f"INFO  jepsen.util - {line.process}\t:{kind}\t:{line.f}\t{value}\n"


def write(entries: Sequence[Entry], form: Literal["jepsen", "porcupine"], folder: Path) -> list[Path]:
    """Export the register operations to the folder in the given format, and return the paths."""
    if form == "porcupine":
        return porcupine(entries, folder)
    path = folder / EDN
    path.write_text(jepsen(entries))
    return [path]
