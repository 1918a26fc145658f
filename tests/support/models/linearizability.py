"""A linearizability checker for a register (Herlihy and Wing 1990).

It looks for an order in which each operation takes effect between its call and its return, and each read returns the
last write. The search is that of Wing and Gong (1993) with Lowe's memoization: depth first over the next write. A
matching read can always be taken immediately, so only writes branch.
"""

import enum
import math
from collections.abc import Sequence
from dataclasses import dataclass

CONFIGURATIONS_MAX = 200_000
"""The maximum number of configurations that a search visits."""


class Kind(enum.Enum):
    """The type of a register operation."""

    READ = "read"
    WRITE = "write"
    UPDATE = "update"


@dataclass(frozen=True)
class Operation:
    """An operation. Times are in seconds, and returned_s is infinite if there was no response.

    READ returned `seen`. WRITE stored `stored`. UPDATE found `seen` and stored `stored` atomically.
    hint: its likely position, which affects only the search order.
    certain: whether it is known to have taken effect. An uncertain operation may be left out of the order.
    """

    kind: Kind
    called_s: float
    returned_s: float = math.inf
    seen: object = None
    stored: object = None
    hint: float = math.inf
    certain: bool = True


class Undecided(Exception):
    """The search was abandoned because too many orders are possible."""


def linearizable(operations: Sequence[Operation], *, initial: object = None) -> bool:
    """Whether an order exists. Raises Undecided."""
    waiting = sorted((o for o in operations if o.certain), key=lambda operation: (operation.called_s, operation.hint))
    maybe = [operation for operation in operations if not operation.certain and operation.kind is not Kind.READ]
    tried: set[tuple[int, int, object]] = set()
    stack: list[tuple[int, int, object]] = [(0, 0, initial)]
    everything = (1 << len(waiting)) - 1
    while stack:
        done, used, value = stack.pop()
        done, value = _with_reads(waiting, done, value)
        if done == everything:
            return True
        if (done, used, value) in tried:
            continue
        tried.add((done, used, value))
        if len(tried) > CONFIGURATIONS_MAX:
            raise Undecided(f"{len(tried)} configurations of {len(waiting)} operations")
        first = _first(waiting, done)
        before_s = min(waiting[at].returned_s for at in first)
        stack.extend(
            (done, used | 1 << at, operation.stored)
            for at, operation in enumerate(maybe)
            if not used >> at & 1 and operation.called_s <= before_s and _fits(operation, value)
        )
        candidates = [at for at in first if waiting[at].kind is not Kind.READ and _fits(waiting[at], value)]
        candidates.sort(key=lambda at: waiting[at].hint, reverse=True)
        stack.extend((done | 1 << at, used, waiting[at].stored) for at in candidates)
    return False


def _fits(operation: Operation, value: object) -> bool:
    return operation.kind is Kind.WRITE or operation.seen == value


def _with_reads(waiting: Sequence[Operation], done: int, value: object) -> tuple[int, object]:
    """Return the configuration after all eligible reads that match the current value."""
    while True:
        fit = [at for at in _first(waiting, done) if waiting[at].kind is Kind.READ and waiting[at].seen == value]
        if not fit:
            return done, value
        for at in fit:
            done |= 1 << at


def _first(waiting: Sequence[Operation], done: int) -> list[int]:
    """Return the operations that may come next: those called before any remaining one returned."""
    first: list[int] = []
    returned_s = math.inf
    at = (~done & (done + 1)).bit_length() - 1
    while at < len(waiting) and waiting[at].called_s <= returned_s:
        if not done >> at & 1:
            first.append(at)
            returned_s = min(returned_s, waiting[at].returned_s)
        at += 1
    return [at for at in first if waiting[at].called_s <= returned_s]
