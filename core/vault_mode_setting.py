"""The stored setting. Handlers find it in `HandlerContext.vault_mode` and `like_vault`."""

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
    """Lists and templates keep the rules of the mode being off, which are OpenBao's too. Needs feature level 4."""
    omits_unset: bool = False
    """An unset `listing_visibility` is omitted. A mode that 0.6.0 or earlier enabled keeps its released responses."""
    format: int = FORMAT

    @property
    def loosens_policies(self) -> bool:
        """Whether lists and templates follow Vault's rules."""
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


def store_vault_mode(txn: Transaction, *, enabled: bool, strict_rules: bool = False, omits_unset: bool = True) -> None:
    """Write the setting. Enabling it needs feature level 3, because earlier releases would ignore it."""
    setting = Setting(enabled=enabled, strict_rules=strict_rules, omits_unset=omits_unset)
    txn.put(SETTING_PATH, msgspec.msgpack.encode(setting))
