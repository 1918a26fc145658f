"""Soft delete settings that several engines share: the recovery period and purge protection."""

from datetime import datetime, timedelta

import msgspec

from holdfast.core.plugin.fields import Boolean, Integer
from holdfast.core.plugin.helpers.azure_vault import AZURE_VAULT, change_settings
from holdfast.core.plugin.helpers.protected_settings import settings_rule
from holdfast.core.plugin.internal.contract import HandlerContext, OperationSpec, PathSpec, StorageView
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.decoding import decode_record

DAYS_MIN, DAYS_MAX = 7, 90
PATH = "config/recovery"

_FIELDS = {
    "days": Integer(
        "The number of days for which a soft-deleted object can be recovered.", minimum=DAYS_MIN, maximum=DAYS_MAX
    ),
    "purge_protection": Boolean("Forbid purging before the recovery period ends. Cannot be turned off again."),
    "azure_vault": AZURE_VAULT,
}


class Rules(msgspec.Struct, frozen=True, kw_only=True):
    """A mount's soft delete settings."""

    format: int = 1
    days: int = DAYS_MAX
    purge_protection: bool = False
    azure_vault: bool = False
    """See `azure_vault.py`."""

    def protects(self, was_protected: bool) -> bool:  # noqa: FBT001  (a stored field)
        """Return whether purge protection covers a deleted object. In a vault, it also covers earlier deletions."""
        return was_protected or (self.azure_vault and self.purge_protection)

    def purged(self, deleted: datetime) -> datetime:
        """Return when an object deleted at this time is permanently removed."""
        return deleted + timedelta(days=self.days)

    def to_response(self) -> dict[str, int | bool]:
        """Return the settings as response fields."""
        return {"recovery_days": self.days, "purge_protection": self.purge_protection}


async def rules(view: StorageView) -> Rules:
    """Return the mount's soft delete settings."""
    return await view.parsed(PATH, decode_rules)


async def check_unprotected(view: StorageView) -> None:
    """Raise FailedPrecondition if the mount has purge protection."""
    if (await rules(view)).purge_protection:
        raise FailedPrecondition("the mount has purge protection: use a soft delete, which can be recovered")


async def _read(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    """Return the mount's soft delete settings."""
    settings = await rules(view)
    data = {"days": settings.days, "purge_protection": settings.purge_protection}
    return Response(data=data | ({"azure_vault": True} if settings.azure_vault else {}))


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    """Update the mount's soft delete settings. They apply to objects deleted afterwards."""
    before = await rules(view)
    days, protects = ctx.data["days"], ctx.data["purge_protection"]
    if before.purge_protection and (protects is False or (days or before.days) < before.days):
        raise FailedPrecondition("purge protection cannot be turned off, and its recovery period cannot be shortened")
    changed = Rules(
        days=days or before.days,
        purge_protection=before.purge_protection or bool(protects),
        azure_vault=before.azure_vault if ctx.data["azure_vault"] is None else ctx.data["azure_vault"],
    )
    await change_settings(ctx, view, before, changed)
    view.put(PATH, msgspec.msgpack.encode(changed))
    return await _read(ctx, view)


def decode_rules(record: bytes | None) -> Rules:
    """Parse a mount's soft delete settings. Raise BadRecord if they are malformed."""
    return decode_record(record, Rules, "a mount's soft delete settings") or Rules()


SETTINGS_RULE = settings_rule(PATH, decode_rules, window_field="days")
"""The merge rule for engines with soft delete."""

RULES_PATH = PathSpec(
    PATH,
    {
        Operation.READ: OperationSpec(_read, "Read the soft delete settings."),
        Operation.UPDATE: OperationSpec(_write, "Update the soft delete settings.", _FIELDS),
    },
    "The number of days for which a soft-deleted object can be recovered.",
)
"""The configuration path for engines with soft delete."""


def check_recoverable(purged: datetime | None, now: datetime) -> None:
    """Raise FailedPrecondition after the recovery window, because a purge that is held must not extend it."""
    if purged is not None and purged <= now:
        raise FailedPrecondition(
            "the recovery window has ended, and only the purge is outstanding: if the cluster's time is wrong, correct"
            " the clocks and try again"
        )
