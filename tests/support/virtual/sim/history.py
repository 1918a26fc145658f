"""The final check of a simulation run: client responses, the committed log and the nodes' states must agree."""

import math
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass

from support.models.linearizability import Kind, Operation, Undecided, linearizable
from support.virtual.sim.checks import WINDOW_MS, Violation
from support.virtual.sim.checks import Applied as AppliedLog
from support.virtual.sim.clients import KEYS, REGISTERS, Clients, Write
from support.virtual.sim.faults import Restore

from holdfast.cluster.raft.consensus import Applied, Conflicted, Duplicate, Outcome
from holdfast.cluster.raft.entries import Entry, split_batches
from holdfast.cluster.raft.entries import Kind as EntryKind
from holdfast.cluster.raft.restore import decode
from holdfast.cluster.raft.state_machine import StateMachine
from holdfast.storage.batch import Batch


@dataclass(frozen=True)
class Effect:
    """Where a request took effect: the entry, its place in it, and what it stored."""

    index: int
    place: int
    stored: bytes | None


class Model:
    """A minimal reference model of the state machine.

    restores: by the SHA-256 of the snapshot file.
    effects: by request, in log order. A request can have several if a restore discarded its record in between.
    """

    def __init__(self, restores: Iterable[Restore]) -> None:
        self.restores = {restore.sha256: restore for restore in restores}
        self.restored: dict[bytes, int] = {}
        self.records: dict[bytes, tuple[int, bytes]] = {}
        self.effects: dict[bytes, list[Effect]] = {}
        self._remembered: dict[bytes, int] = {}

    def replay(self, applied: AppliedLog) -> None:
        """Replay all applied entries, and compare the outcomes with the recorded ones."""
        if sorted(applied) != list(range(1, len(applied) + 1)):
            raise Violation("the applied history has a hole")
        for index in sorted(applied):
            entry, outcomes = applied[index]
            if entry.kind is EntryKind.RESTORE:
                self._restore(index, decode(entry).sha256)
            batches = split_batches(entry.payload) if entry.kind is EntryKind.BATCHES else ()
            for place, (batch, outcome) in enumerate(zip(batches, outcomes, strict=True)):
                if self._outcome(batch, entry, place) != outcome:
                    raise Violation(f"the model disagrees with an outcome at {index}")

    def _restore(self, index: int, sha256: bytes) -> None:
        self.restored[sha256] = index
        self.records = {key: (index, value) for key, value in self.restores[sha256].records.items()}
        self._remembered.clear()

    def _outcome(self, batch: Batch, entry: Entry, place: int) -> Outcome:
        request, index = batch.request, entry.index
        assert request is not None
        recorded_ms = self._remembered.get(request.key)
        if recorded_ms is not None and entry.cluster_time_ms - recorded_ms <= WINDOW_MS:
            return Duplicate(request.response)
        for precondition in batch.preconditions:
            if self.records.get(precondition.key, (0, b""))[0] != precondition.revision:
                return Conflicted(precondition.key)
        for change in batch.puts:
            self.records[change.key] = (index, change.value)
        for key in batch.deletes:
            self.records.pop(key, None)
        if recorded_ms is not None:
            raise Violation(f"{request.key!r} took effect once more at {index}: that it had was forgotten")
        self._remembered[request.key] = entry.cluster_time_ms
        effect = Effect(index, place, batch.puts[0].value if batch.puts else None)
        self.effects.setdefault(request.key, []).append(effect)
        return Applied(index)

    def check_state(self, node_id: str, machine: StateMachine) -> None:
        """Check that a node's state equals the model's."""
        for key in KEYS:
            record = machine.get(key)
            if (None if record is None else (record.revision, record.value)) != self.records.get(key):
                raise Violation(f"{node_id} holds something else under {key!r} than the model")

    def value(self, register: bytes) -> bytes | None:
        """Return a register's final value."""
        record = self.records.get(REGISTERS[register][0])
        return None if record is None else record[1]


def check_clients(clients: Clients, model: Model, now_s: float) -> None:
    """Check that acknowledged writes were applied exactly once, and that the history is linearizable."""
    for write in clients.writes:
        _check_write(write, model.effects)
    for register in REGISTERS:
        operations = [
            *clients.seen[register],
            *_writes(clients.writes, register, model.effects),
            *_restores(register, model),
            Operation(Kind.READ, now_s, now_s, seen=model.value(register)),
        ]
        try:
            explained = linearizable(operations)
        except Undecided as error:
            raise Violation(f"whether {register!r} is linearizable was not found out: {error}") from error
        if not explained:
            raise Violation(f"what was seen of {register!r} is not linearizable: {_told(operations)}")


def _check_write(write: Write, effects: Mapping[bytes, Sequence[Effect]]) -> None:
    indexes = [effect.index for effect in effects.get(write.request, ())]
    if write.acknowledged is not None and not indexes:
        raise Violation(f"acknowledged write {write.request!r} was lost")
    if isinstance(write.acknowledged, Applied) and write.acknowledged.revision not in indexes:
        raise Violation(f"{write.request!r} took effect at another revision than was said")


def _writes(writes: Iterable[Write], register: bytes, effects: Mapping[bytes, Sequence[Effect]]) -> list[Operation]:
    """The writes that took effect. Those that did not cannot have been seen."""
    made: list[Operation] = []
    for write in writes:
        if write.register == register:
            for number, effect in enumerate(effects.get(write.request, ())):
                made.append(_write(write, effect, first=number == 0))
    return made


def _write(write: Write, effect: Effect, *, first: bool) -> Operation:
    """One effect of a write. It counts as acknowledged if this effect or a later one was."""
    told = write.acknowledged
    until = told.revision if isinstance(told, Applied) else math.inf
    returned_s = write.returned_s if first or effect.index <= until < math.inf else math.inf
    seen = next(attempt.seen for attempt in write.attempts if attempt.stored == effect.stored)
    hint = effect.index + effect.place / 1000
    return Operation(write.kind, write.called_s, returned_s, seen, effect.stored, hint)


def _restores(register: bytes, model: Model) -> list[Operation]:
    """Restores write every register."""
    return [
        Operation(
            Kind.WRITE, restore.called_s, restore.returned_s, None, restore.records.get(REGISTERS[register][0]), index
        )
        for restore in model.restores.values()
        if (index := model.restored.get(restore.sha256)) is not None
    ]


def _told(operations: Iterable[Operation]) -> str:
    lines = [
        f"{o.called_s:.4f} to {'-' if o.returned_s == math.inf else f'{o.returned_s:.4f}'}: "
        f"{o.kind.value} seen={o.seen!r} stored={o.stored!r}"
        for o in sorted(operations, key=lambda o: o.called_s)
    ]
    return "\n".join(["", *lines])
