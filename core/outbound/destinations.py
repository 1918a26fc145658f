"""The destinations that the mounts of one process have called recently. Thread-safe."""

import enum
import math
import re
import threading
from collections import Counter
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from typing import NamedTuple
from urllib.parse import urlsplit

import structlog

from holdfast.core.outbound.breaker import Breaker, State
from holdfast.core.outbound.lanes import LaneKey

PER_MOUNT_MAX = 256
"""How many destinations of a mount are tracked. The least recently used one is dropped first."""

RETENTION_S = 900.0
"""How long an unused destination is tracked."""

SLOW_S = 2.5
"""A failure that takes this long is treated like a timeout. "No route to host" usually takes three seconds."""

LOG_INTERVAL_S = 10.0
"""The minimum time between two warnings about one destination."""

_ADDRESS = re.compile(r"([\w./-]{1,253}|\[[\w:.%]{2,64}\]):\d{1,5}")
_PORTS = {"http": 80, "https": 443, "ldap": 389, "ldaps": 636}
_INVALID = "(invalid address)"

log = structlog.stdlib.get_logger(__name__)


def join_address(host: str, port: int | str) -> str:
    """Return "host:port". A malformed address is not quoted, because it may be a piece of a password."""
    address = f"[{host}]:{port}" if ":" in host else f"{host}:{port}"
    return address if _ADDRESS.fullmatch(address) else _INVALID


def url_address(url: str) -> str:
    """Return the "host:port" of an HTTP or LDAP URL."""
    try:
        parts = urlsplit(url)
        return join_address(parts.hostname or "", parts.port or _PORTS.get(parts.scheme) or "")
    except ValueError:
        return _INVALID


class Outcome(enum.StrEnum):
    """How a call ended."""

    RESPONDED = "responded"
    FAILED = "failed"
    TIMED_OUT = "timed_out"
    UNANSWERED = "unanswered"
    """A timeout during which the server may have waited for a user's second factor."""
    REJECTED = "rejected"
    """The breaker was open."""
    ABANDONED = "abandoned"
    """The call says nothing about the destination, for example because its deadline was short."""


@dataclass(eq=False)
class Destination:
    """One server, as one lane of a mount sees it. Only `Destinations` changes it."""

    address: str
    mount_path: str = ""
    """Includes the namespace."""
    breaker: Breaker = field(default_factory=Breaker)
    in_flight: int = 0
    outcomes: Counter[Outcome] = field(default_factory=Counter)
    last_error: str = ""
    used_s: float = 0.0
    observed_s: float = 0.0
    warned_s: float = -math.inf
    is_reported: bool = False
    """Whether the log's latest event says that the breaker is open."""


class Status(NamedTuple):
    """A snapshot of a server, over all lanes of a mount."""

    mount_uuid: str
    mount_path: str
    address: str
    state: State
    in_flight: int
    outcomes: dict[Outcome, int]
    last_error: str
    observed_s: float
    """When a call last showed the state. The processes of a node share the monotonic clock."""


def merge_statuses(statuses: Iterable[Status]) -> list[Status]:
    """Combine the statuses from several processes. An idle process knows nothing of a later outage or recovery."""
    return _merge(statuses, responses_close=True)


def _merge(statuses: Iterable[Status], *, responses_close: bool) -> list[Status]:
    """Return the latest state of each mount's servers. responses_close: a later response outweighs an open breaker."""
    merged: dict[tuple[str, str], Status] = {}
    for status in sorted(statuses, key=lambda status: status.observed_s):
        key = status.mount_uuid, status.address
        if (older := merged.get(key)) is None:
            merged[key] = status
            continue
        stays_open = older.state is State.OPEN and not (responses_close and status.state is State.HEALTHY)
        merged[key] = status._replace(
            state=State.OPEN if stays_open else status.state,
            in_flight=older.in_flight + status.in_flight,
            outcomes=Counter(older.outcomes) + Counter(status.outcomes),
            last_error=status.last_error or older.last_error,
        )
    return list(merged.values())


class Destinations:
    """Tracks destinations by lane and address, and logs when their breakers open and close."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.clock = clock
        self.totals = dict.fromkeys(Outcome, 0)
        self._lock = threading.Lock()
        self._mounts: dict[str, dict[tuple[LaneKey, str], Destination]] = {}
        self._pruned_s = clock()

    def begin(self, lane: LaneKey, mount_path: str, address: str) -> tuple[Destination, float | None]:
        """Return the destination and the start time of a call, which is None if the breaker rejects it."""
        with self._lock:
            now_s = self.clock()
            if now_s - self._pruned_s > RETENTION_S:
                self._prune(now_s)
            tracked = self._mounts.setdefault(lane.mount_uuid, {})
            destination = tracked.pop((lane, address), None) or Destination(address)
            tracked[lane, address] = destination
            if len(tracked) > PER_MOUNT_MAX:
                del tracked[next(iter(tracked))]
            destination.mount_path = mount_path
            destination.used_s = now_s
            if not destination.breaker.admit(now_s):
                self._count(destination, Outcome.REJECTED)
                return destination, None
            destination.in_flight += 1
            return destination, now_s

    def end(self, destination: Destination, began_s: float, outcome: Outcome, reason: str = "") -> None:
        """Record the outcome of a call that `begin` admitted. reason: of a failure; must not contain a secret."""
        with self._lock:
            now_s = self.clock()
            destination.in_flight -= 1
            self._count(destination, outcome)
            if outcome is not Outcome.ABANDONED:
                # As in the breaker, a response outweighs the failure of a call that began before it.
                shown_s = now_s if outcome is Outcome.RESPONDED else began_s
                destination.observed_s = max(destination.observed_s, shown_s)
            if outcome is Outcome.RESPONDED:
                destination.breaker.record_response(now_s)
            elif outcome is Outcome.ABANDONED:
                destination.breaker.record_abandoned(began_s)
            elif outcome is Outcome.UNANSWERED:
                destination.breaker.record_unanswered(began_s, now_s)
                destination.last_error = reason
            else:
                is_slow = outcome is Outcome.TIMED_OUT or now_s - began_s >= SLOW_S
                destination.breaker.record_failure(began_s, now_s, is_slow=is_slow)
                destination.last_error = reason
            _log_state(destination, outcome, now_s)

    def is_avoided(self, lane: LaneKey, address: str) -> bool:
        """Return whether a lane should try its other servers first."""
        with self._lock:
            destination = self._mounts.get(lane.mount_uuid, {}).get((lane, address))
            return destination is not None and destination.breaker.is_avoided(self.clock())

    def statuses(self) -> list[Status]:
        """Return the status of each mount's servers. A server is open if the breaker of any lane is."""
        with self._lock:
            now_s = self.clock()
            self._prune(now_s)
            of_lanes = [
                Status(
                    uuid,
                    each.mount_path,
                    each.address,
                    each.breaker.state(now_s),
                    each.in_flight,
                    dict(each.outcomes),
                    each.last_error,
                    each.observed_s,
                )
                for uuid, tracked in self._mounts.items()
                for each in tracked.values()
            ]
        return _merge(of_lanes, responses_close=False)

    def _count(self, destination: Destination, outcome: Outcome) -> None:
        destination.outcomes[outcome] += 1
        self.totals[outcome] += 1

    def _prune(self, now_s: float) -> None:
        self._pruned_s = now_s
        self._mounts = {
            uuid: recent
            for uuid, tracked in self._mounts.items()
            if (recent := {key: each for key, each in tracked.items() if now_s - each.used_s < RETENTION_S})
        }


def _log_state(destination: Destination, outcome: Outcome, now_s: float) -> None:
    state = destination.breaker.state(now_s)
    names = {"mount": destination.mount_path, "destination": destination.address}
    if state is State.OPEN and now_s - destination.warned_s >= LOG_INTERVAL_S:
        destination.warned_s = now_s
        destination.is_reported = True
        log.warning("circuit_breaker_open", cause=destination.last_error, **names)
    elif outcome is Outcome.UNANSWERED and now_s - destination.warned_s >= LOG_INTERVAL_S:
        destination.warned_s = now_s
        log.warning("destination_timed_out", **names)
    elif state is State.HEALTHY and destination.is_reported:
        destination.is_reported = False
        log.info("circuit_breaker_closed", **names)
