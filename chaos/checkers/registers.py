"""Extracts the operations on each KV v2 register from a history."""

import math
from collections.abc import Sequence

from holdfast.chaos.checkers.versioned_register import OperationKind, OperationOutcome, Step
from holdfast.chaos.history import Entry, Operation, operations

_KINDS = {"read": OperationKind.READ, "write": OperationKind.WRITE, "cas": OperationKind.CAS}
_OUTCOMES = {"ok": OperationOutcome.DONE, "fail": OperationOutcome.NOT_DONE, "info": OperationOutcome.UNKNOWN}


def by_key(entries: Sequence[Entry]) -> dict[str, list[Step]]:
    """Return each register's operations in order of invocation. Times are in nanoseconds."""
    keys: dict[str, list[Step]] = {}
    for operation in operations(entries):
        if operation.invoke.f in _KINDS:
            keys.setdefault(operation.invoke.key, []).append(step_of(operation))
    return keys


def step_of(operation: Operation) -> Step:
    """Convert an operation with f = read, write or cas to a register step."""
    invoke, done = operation.invoke, operation.done
    kind, outcome = _KINDS[invoke.f], _OUTCOMES[operation.outcome]
    returned_ns = operation.returned_ns
    return Step(
        index=invoke.index,
        kind=kind,
        outcome=outcome,
        called=invoke.time_ns,
        returned=math.inf if returned_ns is None else returned_ns,
        version=(done.version or 0) if done is not None and outcome is OperationOutcome.DONE else 0,
        value=(done.value if done is not None else None) if kind is OperationKind.READ else invoke.value,
        expected=(invoke.version or 0) if kind is OperationKind.CAS else 0,
    )
