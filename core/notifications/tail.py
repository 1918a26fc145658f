"""The latest writes, which every node keeps as ciphertext while there are subscriptions, in case it becomes leader."""

from collections import deque
from collections.abc import Callable, Sequence
from itertools import takewhile
from typing import NamedTuple, Protocol

from holdfast.cluster.raft.consensus import Transition, TransitionListener

BYTES_MAX = 32 * 1024 * 1024

_OVERHEAD_BYTES = 200
"""The memory of an apply or a transition, without keys and records."""


class Log(Protocol):
    """This node's Raft log."""

    def applied_index(self) -> int:
        """Return the index of the last applied entry."""
        ...

    def list_written_keys(self, after: int, until: int) -> list[bytes] | None:
        """Return the keys that some applied entries may have written, or None if that is unknown."""
        ...


class Apply(NamedTuple):
    """The writes of the entries that were applied together."""

    last_index: int
    transitions: Sequence[Transition]
    size_bytes: int


class Tail:
    """Has every write after the log index `complete_after`.

    listen: sets or removes the listener of the state machine. on_apply: is called after each apply.
    """

    def __init__(
        self, log: Log, listen: Callable[[TransitionListener | None], None], on_apply: Callable[[], None]
    ) -> None:
        self.complete_after = 0
        self._log = log
        self._listen = listen
        self._on_apply = on_apply
        self._is_running = False
        self._applies: deque[Apply] = deque()
        self._size_bytes = 0

    def start(self) -> None:
        """Keep the writes from now on, unless that is already the case."""
        if not self._is_running:
            self._is_running = True
            self.complete_after = self._log.applied_index()
            self._listen(self._note)

    def stop(self) -> None:
        """Drop the writes, and keep no more."""
        if self._is_running:
            self._is_running = False
            self._listen(None)
            self._applies.clear()
            self._size_bytes = 0

    def list_after(self, index: int) -> list[Apply]:
        """Return the applies that end after an index. The first may begin before it."""
        return list(takewhile(lambda apply: apply.last_index > index, reversed(self._applies)))[::-1]

    def trim(self, index: int) -> None:
        """Drop the writes up to an index."""
        while self._applies and self._applies[0].last_index <= index:
            self._drop_oldest()

    def _note(self, transitions: Sequence[Transition]) -> None:
        sizes = (_OVERHEAD_BYTES + len(one.key) + len(one.before or b"") + len(one.after or b"") for one in transitions)
        apply = Apply(self._log.applied_index(), transitions, _OVERHEAD_BYTES + sum(sizes))
        self._applies.append(apply)
        self._size_bytes += apply.size_bytes
        while self._size_bytes > BYTES_MAX:
            self._drop_oldest()
        self._on_apply()

    def _drop_oldest(self) -> None:
        dropped = self._applies.popleft()
        self._size_bytes -= dropped.size_bytes
        self.complete_after = dropped.last_index
