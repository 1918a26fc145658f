"""The history of a run: client requests and responses, injected faults, and the states that nodes reported.

The file has one JSON object per line, in time order. An operation has two entries: `invoke`, recorded before the
request is sent, and a completion, recorded after the response arrives, whose `op` refers to the `invoke`.

`ok`: the operation took effect.
`fail`: it definitely did not.
`info`: the outcome is unknown, and the operation stays pending until the end of the history.

Other entries (faults, roles, seal states) are `info` without `op`. A history contains no secrets: values are the short
markers that workloads write, never tokens, key shares or passwords.
"""

import threading
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import IO, Any, Literal

import msgspec

from holdfast.chaos.clock import Clock

NEMESIS = "nemesis"
"""The process name for faults: f = inject | heal, value = the fault's name."""

ACTION = "action"
"""The key in the details of an `inject` entry that marks an operator's action, which is not a fault."""

MONITOR = "monitor"
"""The process name for node states: f = state, node, value = {"role", "sealed", "term", "leader"}.
The role is "down" if the node does not respond.
"""

RUNNER = "runner"
"""The process name for the runner: f = phase, value = setup | faults | healing | final | end."""

FINAL = "final-"
"""The name prefix of the processes that perform the final reads after healing."""

Kind = Literal["invoke", "ok", "fail", "info"]


class HistoryError(Exception):
    """A history file is malformed. The message names the line."""


class Entry(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True, forbid_unknown_fields=True):
    """One line of a history.

    index: the position, from 0.
    op: on completions, the index of the operation's invoke.
    time_ns: monotonic time since the run began.
    wall_s: Unix time.
    process: the logical client.
    node: the node that the request was sent to, if any.
    f: read, write, cas, delete, list, login, revoke, lease, ...
    version: the key's version in the response or, on the invoke of a cas, the expected version.
    error: the error's class name.
    details: additional data for checkers; never a secret.
    """

    index: int
    time_ns: int
    wall_s: float
    process: str
    type: Kind
    f: str
    op: int | None = None
    node: str = ""
    key: str = ""
    value: Any = None
    version: int | None = None
    error: str = ""
    details: dict[str, Any] = {}  # msgspec copies it

    @property
    def time_s(self) -> float:
        """Seconds since the run began."""
        return self.time_ns / 1e9


@dataclass(frozen=True)
class Operation:
    """An invoke and its completion. done: None if there was no response, which counts as `info`."""

    invoke: Entry
    done: Entry | None

    @property
    def outcome(self) -> Kind:
        """ok, fail or info."""
        return self.done.type if self.done is not None else "info"

    @property
    def returned_ns(self) -> int | None:
        """The time at which the client learned the outcome, or None if the outcome is unknown."""
        return self.done.time_ns if self.done is not None and self.done.type != "info" else None


class History:
    """A thread-safe recorder of entries, in memory and in a file. The file is complete after `close`."""

    def __init__(self, path: Path | None, clock: Clock) -> None:
        self._clock = clock
        self._lock = threading.Lock()
        self._file: IO[bytes] | None = path.open("wb") if path is not None else None
        self._encoder = msgspec.json.Encoder()
        self._start_ns = clock.now_ns()
        self.entries: list[Entry] = []

    def __enter__(self) -> History:
        return self

    def __exit__(self, *exc: object) -> None:
        self.close()

    def invoke(
        self,
        process: str,
        f: str,
        *,
        node: str = "",
        key: str = "",
        value: Any = None,
        version: int | None = None,
        details: Mapping[str, Any] | None = None,
    ) -> Entry:
        """Record the start of an operation. Call this just before sending, and pass the entry to `complete`."""
        return self._add(
            process=process,
            type="invoke",
            f=f,
            node=node,
            key=key,
            value=value,
            version=version,
            details=dict(details or {}),
        )

    def complete(
        self,
        invoke: Entry,
        kind: Literal["ok", "fail", "info"],
        *,
        node: str = "",
        value: Any = None,
        version: int | None = None,
        error: str = "",
        details: Mapping[str, Any] | None = None,
    ) -> Entry:
        """Record the completion of an operation. `value` is the value read; for writes it is copied from the invoke."""
        return self._add(
            process=invoke.process,
            type=kind,
            f=invoke.f,
            op=invoke.index,
            node=node or invoke.node,
            key=invoke.key,
            value=invoke.value if value is None else value,
            version=version,
            error=error,
            details=dict(details or {}),
        )

    def note(
        self, process: str, f: str, *, node: str = "", value: Any = None, details: Mapping[str, Any] | None = None
    ) -> Entry:
        """Record an event that is not an operation: a fault, a node's state or a phase of the run."""
        return self._add(process=process, type="info", f=f, node=node, value=value, details=dict(details or {}))

    def elapsed_s(self) -> float:
        """Seconds since the run began."""
        return (self._clock.now_ns() - self._start_ns) / 1e9

    def flush(self) -> None:
        """Flush buffered entries to the operating system."""
        with self._lock:
            if self._file is not None:
                self._file.flush()

    def close(self) -> None:
        """Close the file. Later entries are recorded only in memory."""
        with self._lock:
            if self._file is not None:
                self._file.close()
                self._file = None

    def _add(self, **fields: Any) -> Entry:
        with self._lock:  # index, time and file position must have the same order
            entry = Entry(
                index=len(self.entries),
                time_ns=self._clock.now_ns() - self._start_ns,
                wall_s=self._clock.wall_s(),
                **fields,
            )
            self.entries.append(entry)
            if self._file is not None:
                self._file.write(self._encoder.encode(entry) + b"\n")
            return entry


def read(path: Path) -> list[Entry]:
    """Read the entries of a history file. Raises HistoryError."""
    decoder = msgspec.json.Decoder(Entry)
    entries: list[Entry] = []
    with path.open("rb") as file:
        for number, line in enumerate(file, 1):
            try:
                entry = decoder.decode(line)
            except msgspec.MsgspecError as problem:
                raise HistoryError(f"{path}, line {number}: {problem}") from problem
            if entry.index != len(entries):
                raise HistoryError(f"{path}, line {number}: expected index {len(entries)}, found {entry.index}")
            entries.append(entry)
    return entries


def operations(entries: Iterable[Entry]) -> Iterator[Operation]:
    """Yield each operation with its completion, in order of invocation."""
    begun: dict[int, Entry] = {}
    ended: dict[int, Entry] = {}
    for entry in entries:
        if entry.type == "invoke":
            begun[entry.index] = entry
        elif entry.op is not None:
            ended[entry.op] = entry
    for index, invoke in begun.items():
        yield Operation(invoke, ended.get(index))
