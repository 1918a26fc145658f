"""Extracts the operations on each KV v2 register from a history."""

from __future__ import annotations

import math
from collections.abc import Sequence

from holdfast.chaos.checkers.versioned_register import OperationKind, OperationOutcome, Step
from holdfast.chaos.history import Entry, Operation, operations

_ACTS = {"read": OperationKind.READ, "write": OperationKind.WRITE, "cas": OperationKind.CAS}
_KNOWN = {"ok": OperationOutcome.DONE, "fail": OperationOutcome.NOT_DONE, "info": OperationOutcome.UNKNOWN}


def by_key(entries: Sequence[Entry]) -> dict[str, list[Step]]:
    """Return each register's operations in order of invocation. Times are in nanoseconds."""
    keys: dict[str, list[Step]] = {}
    for operation in operations(entries):
        if operation.invoke.f in _ACTS:
            keys.setdefault(operation.invoke.key, []).append(step_of(operation))
    return keys


def step_of(operation: Operation) -> Step:
    """Convert an operation with f = read, write or cas to a register step."""
    invoke, done = operation.invoke, operation.done
    act, known = _ACTS[invoke.f], _KNOWN[operation.outcome]
    returned_ns = operation.returned_ns
    return Step(
        index=invoke.index,
        act=act,
        known=known,
        called=invoke.time_ns,
        returned=math.inf if returned_ns is None else returned_ns,
        version=(done.version or 0) if done is not None and known is OperationOutcome.DONE else 0,
        value=(done.value if done is not None else None) if act is OperationKind.READ else invoke.value,
        expected=(invoke.version or 0) if act is OperationKind.CAS else 0,
    )
