"""The stored records that describe a subscription's owner."""

from __future__ import annotations

from holdfast.storage.redacted import Redacted


class OwnerLogin(Redacted, frozen=True, kw_only=True):
    """The login from which an owner's token came."""

    mount_uuid: str
    metadata: dict[str, str]
    """What the auth method needs to find the user or the role."""
    policies: tuple[str, ...]
    is_direct: bool = False
    """Whether it issued the owner's token itself, and not an ancestor. Vault's logins record too little to count."""
