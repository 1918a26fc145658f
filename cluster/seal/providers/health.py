"""The result of this node's last call to each provider. This module does no I/O."""

import math
from typing import NamedTuple

import msgspec

from holdfast.cluster.seal.providers.contract import Health
from holdfast.cluster.seal.providers.declarations import Difference
from holdfast.cluster.seal.providers.records import ProviderList, ProviderRecord


class ProviderStatus(msgspec.Struct, frozen=True, kw_only=True):
    """A provider's status on this node.

    message: why the provider is unhealthy. It names files and addresses, so it is for operators only.
    checked_s, succeeded_s: Unix time in seconds of the last attempt and the last success since startup, or None.
    duration_s: the duration of the last attempt.
    difference: how the node's file differs from the stored provider. It does not affect the health.
    """

    name: str
    type: str
    priority: int
    health: Health = Health.UNCHECKED
    message: str = ""
    checked_s: float | None = None
    succeeded_s: float | None = None
    duration_s: float = 0.0
    difference: Difference | None = None


class _Row(NamedTuple):
    """The latest health check result of one auto-unseal provider. `began_s` is that check's monotonic start time."""

    record: ProviderRecord
    status: ProviderStatus
    began_s: float


class HealthTable:
    """The status of every provider."""

    def __init__(self) -> None:
        self._statuses: dict[str, _Row] = {}

    @property
    def statuses(self) -> tuple[ProviderStatus, ...]:
        """The statuses, in the order in which the providers are tried."""
        return tuple(seen.status for seen in self._statuses.values())

    def find(self, name: str) -> ProviderStatus | None:
        """Return a provider's status, or None."""
        return self._statuses[name].status if name in self._statuses else None

    def keep(self, providers: ProviderList) -> None:
        """Track exactly these providers. The status of a provider whose wrap was replaced is reset."""
        self._statuses = {record.name: self._seen(record) for record in providers.providers}

    def report(
        self, record: ProviderRecord, health: Health, message: str, *, began_s: float, now_s: float, duration_s: float
    ) -> bool:
        """Record the result of an attempt, and return whether the health changed.

        Stale results are ignored: those of a removed or replaced provider, and those of an attempt that started before
        the last reported one.
        """
        seen = self._statuses.get(record.name)
        if seen is None or seen.record.wrap != record.wrap or began_s < seen.began_s:
            return False
        before = seen.status
        after = msgspec.structs.replace(
            before,
            health=health,
            message=message,
            checked_s=now_s,
            succeeded_s=now_s if health is Health.HEALTHY else before.succeeded_s,
            duration_s=duration_s,
        )
        self._statuses[record.name] = _Row(record, after, began_s)
        return after.health is not before.health

    def _seen(self, record: ProviderRecord) -> _Row:
        seen = self._statuses.get(record.name)
        if seen is not None and seen.record.wrap == record.wrap:
            return seen
        status = ProviderStatus(name=record.name, type=record.type, priority=record.priority)
        return _Row(record, status, began_s=-math.inf)
