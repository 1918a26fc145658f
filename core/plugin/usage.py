"""Lets an engine report what its mounts store, for the usage gauges (`core/background/usage.py`)."""

import enum
from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Protocol

from holdfast.core.plugin.internal.contract import StorageView


class Measure(enum.Enum):
    """A quantity that engines report. The reports of all mounts are added up."""

    SECRETS = enum.auto()
    FAILING_ROTATIONS = enum.auto()
    EXPIRING_CERTIFICATES = enum.auto()
    EXPIRED_CERTIFICATES = enum.auto()


@dataclass(frozen=True)
class UsageContext:
    """The context of a usage report.

    now: the leader's clock, in UTC.
    count: returns the number of records at any depth below a folder of the mount, without decrypting anything.
    """

    now: datetime
    count: Callable[[str], Awaitable[int]]


class ReportsUsage(Protocol):
    """An engine that contributes to the usage gauges."""

    def usage(self, context: UsageContext, view: StorageView, /) -> AsyncIterator[tuple[Measure, int]]:
        """Yield amounts for one mount, without writing. The view paces its reads, so a long scan delays no request."""
        ...


UsageReport = Callable[[UsageContext, StorageView], AsyncIterator[tuple[Measure, int]]]
