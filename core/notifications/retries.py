"""What an attempt's result says about the next attempt, and about dropping the message. It does no I/O."""

from datetime import datetime
from typing import NamedTuple

RETRY_AFTER_S_MAX = 3600.0

REJECTED_S = 24 * 3600.0
"""How long a receiver must have rejected a message before it may be dropped."""

INVALID_S = 60.0
"""The same, if each status says that the message is invalid."""

_GONE = 410
_INVALID = frozenset((400, 413, 422))
_RECEIVERS_FAULT = frozenset((_GONE, 429, 503))


class Result(NamedTuple):
    """The result of one attempt."""

    error: str = ""
    """Empty if the attempt did not fail."""
    was_sent: bool = False
    """Whether the receiver may have seen the message."""
    status: int | None = None
    retry_after: float | datetime = 0.0
    """The receiver's `Retry-After`: seconds, or a time."""

    @property
    def is_gone(self) -> bool:
        """Whether the receiver wants no more messages."""
        return self.status == _GONE

    @property
    def is_rejection(self) -> bool:
        """Whether the message may be the cause of a failure."""
        return bool(self.error) and self.was_sent and self.status not in _RECEIVERS_FAULT

    def find_requested_pause_s(self, now: datetime) -> float:
        """Return how long the receiver has asked to be left alone."""
        asked = self.retry_after
        pause_s = (asked - now).total_seconds() if isinstance(asked, datetime) else asked
        return min(max(pause_s, 0.0), RETRY_AFTER_S_MAX)


class Rejections:
    """How long a subscription's receiver has rejected one message without a break. Times are monotonic."""

    def __init__(self) -> None:
        self._message_id = ""
        self._since_s: float | None = None
        self._invalid_since_s: float | None = None

    def note(self, message_id: str, result: Result, now_s: float) -> None:
        """Record an attempt to send a message that is not a gap."""
        if message_id != self._message_id or not result.is_rejection:
            self.reset()
        self._message_id = message_id
        if result.is_rejection and self._since_s is None:
            self._since_s = now_s
        if result.status not in _INVALID:
            self._invalid_since_s = None
        elif self._invalid_since_s is None:
            self._invalid_since_s = now_s

    def reset(self) -> None:
        """Forget the rejections, because the receiver was at fault."""
        self._since_s = None
        self._invalid_since_s = None

    def allow_drop(self, now_s: float) -> bool:
        """Return whether the message may be dropped if the receiver accepts a gap."""
        is_invalid = self._invalid_since_s is not None and now_s - self._invalid_since_s >= INVALID_S
        return is_invalid or (self._since_s is not None and now_s - self._since_s >= REJECTED_S)
