"""Describes the engine's own access key for a restore."""

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.attention import Kind, Subject
from holdfast.core.plugin.external_state import RotatedRecords, with_fields
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.side_effects import LATE_S
from holdfast.engines.aws.obligations import OBLIGATIONS, rotation_name, rotation_obligation
from holdfast.engines.aws.records import CONFIG, ROOT, RootConfig

_PATH = f"{CONFIG}/{ROOT}"
_KEY_FIELDS = "access_key", "secret_key", "changing", "retired", "retired_secret"


async def find_server(_context: LeaseContext, view: StorageView) -> str:
    """Return the endpoint and the access key, because another key may belong to another account."""
    root = await find(view, _PATH, RootConfig) or RootConfig()
    return f"{root.iam_endpoint} {root.access_key}"


async def _adopt(
    ctx: HandlerContext, view: StorageView, _name: str, stored: RootConfig | None, newer: RootConfig
) -> None:
    save(view, _PATH, with_fields(stored, newer, *_KEY_FIELDS))
    if newer.changing or newer.retired:
        await OBLIGATIONS.save(view, rotation_name(newer), rotation_obligation(newer, ctx.now.timestamp() + LATE_S))


ROOT_KEY = RotatedRecords(
    path=_PATH,
    record_type=RootConfig,
    subject=lambda _name, _root: Subject.singleton(Kind.ROOT_CREDENTIAL, _PATH),
    password=lambda root: root.access_key,
    pending=lambda root: str(root.changing or ""),
    account=lambda root: root.iam_endpoint,
    login_fields=_KEY_FIELDS,
    adopt=_adopt,
)
