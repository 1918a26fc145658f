"""The stored settings, and the calendar months that they select."""

from datetime import UTC, datetime

import msgspec

from holdfast.core.mounts.scope import ROOT
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

SETTINGS_PATH = ROOT.shared("client-counting/settings")

Month = int
"""A calendar month in UTC, as the number of months since the start of year 0."""


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The settings, which are replicated. Each cluster counts its own clients."""

    format: int = FORMAT
    enabled: str = "default"
    retention_months: int = 48
    resets: dict[Month, int] = {}
    """How often counting was disabled in a month. That discards the month's clients, by changing its folder."""

    @property
    def is_enabled(self) -> bool:
        """Whether clients are counted."""
        return self.enabled == "enable"

    def folder(self, month: Month) -> str:
        """Return the name of the storage folder that holds a month's clients."""
        return f"{month}-{self.resets.get(month, 0)}"

    def retained(self, now: datetime) -> range:
        """Return the months whose clients are retained, oldest first."""
        return range(month_of(now) - self.retention_months, month_of(now) + 1)


async def load_settings(txn: Transaction) -> Settings:
    """Return the settings. Raises BadRecord."""
    return decode_record(await txn.get(SETTINGS_PATH), Settings, "the client count's settings") or Settings()


def month_of(moment: datetime) -> Month:
    """Return the month of a time in UTC."""
    return moment.year * 12 + moment.month - 1


def start_of(month: Month) -> datetime:
    """Return the first instant of a month."""
    return datetime(month // 12, month % 12 + 1, 1, tzinfo=UTC)


def format_time(moment: datetime) -> str:
    """Format a time in UTC as RFC 3339, in whole seconds."""
    return moment.isoformat(timespec="seconds").replace("+00:00", "Z")
