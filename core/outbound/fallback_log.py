"""The fallbacks that the mounts of one process have used recently. Only the event loop uses it."""

import math
from collections.abc import Callable, Iterable
from dataclasses import dataclass

import msgspec
import structlog

from holdfast.core.outbound.destinations import LOG_INTERVAL_S, PER_MOUNT_MAX

RETENTION_S = 3600.0
"""How long a fallback counts as in use after its last use, unless its check succeeds."""

log = structlog.stdlib.get_logger(__name__)


class Observation(msgspec.Struct, frozen=True, kw_only=True):
    """The latest outcome of a check that has a fallback. Nodes send it to each other."""

    mount_uuid: str
    mount_path: str
    """Includes the namespace."""
    path: str
    """Of the object that configures the check, relative to the mount."""
    effect: str
    cause: str
    """Why the fallback was used. Empty if the check succeeded."""
    observed_s: float
    """The processes of a node share the monotonic clock."""


def find_in_use(observations: Iterable[Observation]) -> list[Observation]:
    """Return the fallbacks in use, given the observations of one node's processes. The latest one decides."""
    in_order = sorted(observations, key=lambda each: each.observed_s)
    latest = {(each.mount_uuid, each.path, each.effect): each for each in in_order}
    return [each for each in latest.values() if each.cause]


@dataclass
class _Entry:
    observation: Observation
    warned_s: float = -math.inf
    is_reported: bool = False
    """Whether the log's latest event says that the fallback is in use."""


class FallbackLog:
    """Retains the latest observation of each fallback, and logs its use and its end."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self.clock = clock
        self._mounts: dict[str, dict[tuple[str, str], _Entry]] = {}
        self._pruned_s = clock()

    def record(self, observation: Observation) -> None:
        """Replace the previous observation of the same fallback."""
        if self.clock() - self._pruned_s > RETENTION_S:
            self._prune()
        entries = self._mounts.setdefault(observation.mount_uuid, {})
        key = observation.path, observation.effect
        entry = entries.pop(key) if key in entries else _Entry(observation)
        entries[key] = entry
        entry.observation = observation
        if len(entries) > PER_MOUNT_MAX:  # drop the oldest success, or else the oldest use
            del entries[min(entries, key=lambda other: bool(entries[other].observation.cause))]
        _log_change(entry)

    def observations(self) -> list[Observation]:
        """Return the recent observations. They include successes, which outdate the uses in other processes."""
        self._prune()
        return [entry.observation for entries in self._mounts.values() for entry in entries.values()]

    def _prune(self) -> None:
        self._pruned_s = self.clock()
        oldest_s = self._pruned_s - RETENTION_S
        self._mounts = {
            uuid: recent
            for uuid, entries in self._mounts.items()
            if (recent := {key: entry for key, entry in entries.items() if entry.observation.observed_s > oldest_s})
        }


def _log_change(entry: _Entry) -> None:
    latest = entry.observation
    if latest.cause and latest.observed_s - entry.warned_s >= LOG_INTERVAL_S:
        entry.warned_s = latest.observed_s
        entry.is_reported = True
        log.warning("fallback_in_use", mount=latest.mount_path, effect=latest.effect, cause=latest.cause)
    elif not latest.cause and entry.is_reported:
        entry.is_reported = False
        log.info("fallback_ended", mount=latest.mount_path, effect=latest.effect)
