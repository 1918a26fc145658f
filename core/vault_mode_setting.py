"""The stored setting. Handlers find it in `HandlerContext.vault_mode`."""

from collections.abc import Awaitable

import msgspec

from holdfast.core.mounts.scope import ROOT
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

SETTING_PATH = ROOT.shared("vault-mode")


class Setting(msgspec.Struct, frozen=True, kw_only=True):
    """The stored record."""

    enabled: bool
    strict_rules: bool = False
    """Lists keep the precedence of the mode being off, which is OpenBao's too."""
    omits_unset: bool = True
    """Read only by 0.9.0, whose nodes then omit an unset `listing_visibility`, as this release always does."""
    format: int = FORMAT

    @property
    def loosens_policies(self) -> bool:
        """Whether lists have Vault's precedence."""
        return self.enabled and not self.strict_rules


def read_setting(txn: Transaction) -> Awaitable[Setting]:
    """Read the whole record. Raises BadRecord."""
    return txn.parsed(SETTING_PATH, _decode)


def is_vault_mode(txn: Transaction) -> Awaitable[bool]:
    """Read the setting in a transaction. Raises BadRecord."""
    return txn.parsed(SETTING_PATH, decode_vault_mode)


def decode_vault_mode(record: bytes | None) -> bool:
    """Decode the record; without one, the mode is off. Raises BadRecord."""
    return _decode(record).enabled


def _decode(record: bytes | None) -> Setting:
    return decode_record(record, Setting, "the setting of Vault mode") or Setting(enabled=False)


def store_vault_mode(txn: Transaction, *, enabled: bool, strict_rules: bool = False) -> None:
    """Write the setting."""
    setting = Setting(enabled=enabled, strict_rules=strict_rules)
    txn.put(SETTING_PATH, msgspec.msgpack.encode(setting))
