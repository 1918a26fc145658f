"""The stored records that describe a subscription's owner."""

from datetime import datetime

from msgspec import UNSET, UnsetType

from holdfast.storage.redacted import Redacted


class OwnerLogin(Redacted, frozen=True, kw_only=True):
    """The login from which an owner's token came."""

    mount_uuid: str
    metadata: dict[str, str]
    """What the auth method needs to find the user or the role, and the ID of that account."""
    policies: tuple[str, ...]
    is_direct: bool = False
    """Whether it issued the owner's token itself, and not an ancestor. Vault's logins record too little to count."""
    account_created: datetime | UnsetType = UNSET
    """`Account.created` of a user or role with the empty ID. Unset means `UNDATED`."""
    alias_assigned: datetime | UnsetType = UNSET
    """`Alias.assigned` of the alias through which a direct login got its entity."""
    is_deleted: bool = False
    """Whether a leader saw that a plugin's user was missing. Only data from below feature level 9 has it."""
