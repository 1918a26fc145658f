"""The transit engine's checks for `sys/attention`."""

from collections.abc import AsyncIterator

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.helpers.soft_delete import rules
from holdfast.engines.transit import store
from holdfast.engines.transit.duplicates import inspect_duplicates
from holdfast.engines.transit.key_rotation import inspect_key
from holdfast.engines.transit.name_conflicts import inspect_deleted


async def _inspect_live(context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    """Report a key's rotation and expiry and, in an Azure vault, a record that is nearly full."""
    async for item in inspect_key(context, view, name):
        yield item
    used = len(await view.get(f"{store.KEYS}/{name}") or b"") / store.KEY_BYTES_MAX
    if used >= 0.8 and (await rules(view)).azure_vault:
        detail = f"its versions use {used:.0%} of its record; at the limit, rotation is rejected"
        yield Item(Subject.listed(Kind.KEY, f"keys/{name}"), Reason.NEAR_LIMIT, detail=detail)


CHECKS = (
    RecordCheck(f"{store.KEYS}/", _inspect_live),
    RecordCheck(f"{store.DELETED}/", inspect_deleted),
    RecordCheck("", inspect_duplicates),
)
