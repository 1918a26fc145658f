"""The setting `azure_vault`, with which a KV, transit or PKI mount keeps Azure's guarantees through every API."""

from typing import Protocol

from holdfast.core.plugin.fields import Boolean
from holdfast.core.plugin.internal.contract import HandlerContext, StorageView
from holdfast.proto.errors import FailedPrecondition, PermissionDenied
from holdfast.storage.view import View

PROTECTED = "protected-vault"
"""A record that exists once a vault's mount has purge protection, so that it holds even if the settings are damaged."""

AZURE_VAULT = Boolean(
    "Keep the guarantees of an Azure vault through every API. Enabling it requires sudo, and cannot be undone."
)


class Settings(Protocol):
    """What the engines' settings have in common."""

    @property
    def azure_vault(self) -> bool: ...
    @property
    def purge_protection(self) -> bool: ...


async def change_settings(ctx: HandlerContext, view: StorageView, before: Settings, after: Settings) -> None:
    """Validate a change of a mount's settings, and mark the mount if that protects it from removal."""
    if before.azure_vault and not after.azure_vault:
        raise FailedPrecondition(
            "azure_vault cannot be turned off, because clients rely on its guarantees: use another mount"
        )
    if after.azure_vault and not before.azure_vault:
        if not ctx.caller.sudo:
            raise PermissionDenied("permission denied: enabling azure_vault requires sudo on this path")
        if isinstance(view, View) and view.local() is view:
            raise FailedPrecondition(
                "a local mount cannot be part of an Azure vault, because another cluster could disable it without"
                " seeing its data: use a replicated mount, with a paths filter if necessary"
            )
    await mark_protected(view, after)


async def mark_protected(view: StorageView, settings: Settings) -> None:
    """Mark the mount if its settings protect it from removal."""
    if settings.azure_vault and settings.purge_protection and not await is_protected_vault(view):
        view.put(PROTECTED, b"\x01")


async def is_protected_vault(view: StorageView) -> bool:
    """Return whether the mount is part of an Azure vault and has purge protection."""
    return await view.get(PROTECTED) is not None
