"""For how long what was deleted in a mount can be brought back, and whether anybody may remove it before: settings that
several engines have alike."""

from __future__ import annotations

from datetime import datetime, timedelta

import msgspec

from holdfast.core.plugin.contract import HandlerContext, OperationSpec, PathSpec, StorageView
from holdfast.core.plugin.fields import Boolean, Integer
from holdfast.core.request import Operation, Response
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.decoding import decode_record

DAYS_MIN, DAYS_MAX = 7, 90
PATH = "config/recovery"

_MEMBERS = {
    "days": Integer("How long what was deleted can be brought back.", minimum=DAYS_MIN, maximum=DAYS_MAX),
    "purge_protection": Boolean("Whether nobody can purge it before that; cannot be taken back."),
}


class Rules(msgspec.Struct, frozen=True, kw_only=True):
    """What holds for a mount."""

    format: int = 1
    days: int = DAYS_MAX
    purge_protection: bool = False

    def purged(self, deleted: datetime) -> datetime:
        """When what is deleted then is removed for good."""
        return deleted + timedelta(days=self.days)

    def shown(self) -> dict[str, int | bool]:
        """As answers about what would be deleted have it."""
        return {"recovery_days": self.days, "purge_protection": self.purge_protection}


async def rules(view: StorageView) -> Rules:
    """What holds for the mount."""
    return await view.parsed(PATH, _parse)


async def check_unprotected(view: StorageView) -> None:
    """Raise FailedPrecondition where nothing is removed for good before its time."""
    if (await rules(view)).purge_protection:
        raise FailedPrecondition("the mount has purge protection: delete this so that it can be brought back")


async def _read(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    """What holds for the mount."""
    found = await rules(view)
    return Response(data={"days": found.days, "purge_protection": found.purge_protection})


async def _write(ctx: HandlerContext, view: StorageView) -> Response:
    """Change that, for what is deleted from then on."""
    before = await rules(view)
    days, protects = ctx.data["days"], ctx.data["purge_protection"]
    if before.purge_protection and (protects is False or (days or before.days) < before.days):
        raise FailedPrecondition("purge protection cannot be taken back, and its time not shortened")
    changed = Rules(days=days or before.days, purge_protection=before.purge_protection or bool(protects))
    view.put(PATH, msgspec.msgpack.encode(changed))
    return await _read(ctx, view)


def _parse(record: bytes | None) -> Rules:
    return decode_record(record, Rules, "the record of a mount's settings") or Rules()


RULES_PATH = PathSpec(
    PATH,
    {
        Operation.READ: OperationSpec(_read, "Read it."),
        Operation.UPDATE: OperationSpec(_write, "Change it.", _MEMBERS),
    },
    "How long what was deleted can be brought back.",
)
"""The path of an engine that has such rules."""
