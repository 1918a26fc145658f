"""The stored setting. It has its own record."""

from collections.abc import Awaitable

import msgspec

from holdfast.core.mounts.scope import ROOT
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

STRICT_REQUESTS_PATH = ROOT.shared("strict-requests")


class _Setting(msgspec.Struct, frozen=True, kw_only=True):
    enabled: bool
    format: int = FORMAT


def is_strict(txn: Transaction) -> Awaitable[bool]:
    """Read the setting in a transaction. Raises BadRecord."""
    return txn.parsed(STRICT_REQUESTS_PATH, decode_strict_requests)


def decode_strict_requests(record: bytes | None) -> bool:
    """Decode the record; without one, the setting is off. Raises BadRecord."""
    setting = decode_record(record, _Setting, "the setting strict_requests")
    return setting is not None and setting.enabled


def store_strict_requests(txn: Transaction, *, enabled: bool) -> None:
    """Write the setting."""
    txn.put(STRICT_REQUESTS_PATH, msgspec.msgpack.encode(_Setting(enabled=enabled)))
