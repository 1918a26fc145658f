"""The stored records that describe a subscription's owner."""

from datetime import datetime

from msgspec import UNSET, UnsetType

from holdfast.storage.redacted import Redacted


class OwnerLogin(Redacted, frozen=True, kw_only=True):
    """The login from which an owner's token came."""

    mount_uuid: str
    metadata: dict[str, str]
    """What the auth method needs to find the user or the role."""
    policies: tuple[str, ...]
    is_direct: bool = False
    """Whether it issued the owner's token itself, and not an ancestor. Vault's logins record too little to count."""
    account_created: datetime | UnsetType = UNSET
    """`Account.created` of its user or role. Unset in data from below level 8, where every account is `UNDATED`."""
    alias_assigned: datetime | UnsetType = UNSET
    """`Alias.assigned` of the alias through which a direct login got its entity."""
    is_deleted: bool = False
    """Whether the leader has seen `Loss.PLUGIN_USER`."""
