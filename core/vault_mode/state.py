"""The stored setting. Handlers find it in `HandlerContext.vault_mode` and `like_vault`."""

from __future__ import annotations

from collections.abc import Awaitable

import msgspec

from holdfast.core.mounts.scope import ROOT
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

SETTING_PATH = ROOT.shared("vault-mode")


class _Setting(msgspec.Struct, frozen=True, kw_only=True):
    enabled: bool
    format: int = FORMAT


def is_vault_mode(txn: Transaction) -> Awaitable[bool]:
    """Read the setting in a transaction. Raises BadRecord."""
    return txn.parsed(SETTING_PATH, decode_vault_mode)


def decode_vault_mode(record: bytes | None) -> bool:
    """Decode the record; without one, the mode is off. Raises BadRecord."""
    setting = decode_record(record, _Setting, "the setting of Vault mode")
    return setting is not None and setting.enabled


def store_vault_mode(txn: Transaction, *, enabled: bool) -> None:
    """Write the setting. Enabling it needs feature level 3, because earlier releases would ignore it."""
    txn.put(SETTING_PATH, msgspec.msgpack.encode(_Setting(enabled=enabled)))
