"""The peer network's counters for metrics, and its rate-limited logging."""

from collections import Counter
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

import structlog.typing

_KEYS_MAX = 1024


@dataclass(frozen=True, kw_only=True)
class PeerStats:
    """A snapshot of the counters. Byte counts exclude TLS overhead. Causes are a small fixed set, usable as labels.

    sessions_outgoing, sessions_incoming: open Raft and call sessions.
    handshakes: connections that are not authenticated yet.
    rejections: incoming connections that did not become sessions, by cause.
    dial_failures: dials that did not become sessions, by cause.
    closed: sessions that ended, by cause.
    certificate_not_after_s: when this node's certificate expires, as Unix time in seconds.
    """

    sessions_outgoing: int
    sessions_incoming: int
    handshakes: int
    bytes_sent: int
    bytes_received: int
    messages_sent: int
    messages_received: int
    calls_sent: int
    calls_served: int
    calls_in_flight: int
    calls_being_served: int
    rejections: Mapping[str, int]
    dial_failures: Mapping[str, int]
    closed: Mapping[str, int]
    certificate_not_after_s: float


@dataclass
class Counters:
    """The running totals behind PeerStats; one for each network, changed on the event-loop thread only."""

    bytes_sent: int = 0
    bytes_received: int = 0
    messages_sent: int = 0
    messages_received: int = 0
    calls_sent: int = 0
    calls_served: int = 0
    rejections: Counter[str] = field(default_factory=Counter)
    dial_failures: Counter[str] = field(default_factory=Counter)
    closed: Counter[str] = field(default_factory=Counter)
    on_call_limit: Callable[[], None] = field(default=lambda: None)
    """Called when a call is rejected at this end of a session, because too many are in flight."""


class RateLimitedLog:
    """A rate-limited log for events that an unknown node or a dead peer can trigger repeatedly.

    It writes one line per event and cause in each interval, with the number of lines suppressed since the last.
    """

    def __init__(
        self, log: structlog.typing.FilteringBoundLogger, *, clock: Callable[[], float], interval_s: float
    ) -> None:
        self._log = log
        self._clock = clock
        self._interval_s = interval_s
        self._last: dict[tuple[str, str], tuple[float, int]] = {}

    def warning(self, event: str, *, cause: str, about: str = "", **fields: Any) -> None:
        """Log, unless the same `event`, `cause` and `about` (a node id) were logged less than an interval ago."""
        self._emit(self._log.warning, event, cause, about, fields)

    def info(self, event: str, *, about: str, **fields: Any) -> None:
        """Log like `warning`, at the info level."""
        self._emit(self._log.info, event, "", about, fields)

    def _emit(self, say: Callable[..., Any], event: str, cause: str, about: str, fields: dict[str, Any]) -> None:
        key = (event, f"{cause}/{about}")
        now = self._clock()
        last, left_out = self._last.get(key, (now - self._interval_s, 0))
        if now - last < self._interval_s:
            self._last[key] = (last, left_out + 1)
            return
        if len(self._last) >= _KEYS_MAX:
            self._last.clear()
        self._last[key] = (now, 0)
        if about:
            fields["peer"] = about
        if cause:
            fields["cause"] = cause
        say(event, left_out=left_out, **fields)
