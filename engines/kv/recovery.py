"""Deletion of whole secrets, either permanently or with a recovery window.

During the window, the secret retains its path and data but reads as deleted. When the window expires, all requests
immediately treat the secret as nonexistent, and periodic work removes its records. While purges are held, its path
stays occupied.
"""

from datetime import timedelta

import msgspec

from holdfast.core.plugin import HandlerContext, Operation, Response, StorageView
from holdfast.core.plugin.helpers.hour_index import due_entries
from holdfast.core.plugin.internal.contract import Handler
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.kv import effects
from holdfast.engines.kv.attribution import attributed
from holdfast.engines.kv.details import details_in_list
from holdfast.engines.kv.records import (
    PURGE,
    decode_secret,
    load_for_update,
    not_found,
    purge_index_key,
    purge_protected,
    read_settings,
    remove,
    store,
)
from holdfast.engines.kv.secret import MountSettings
from holdfast.proto.errors import PermissionDenied

PERIOD_S = 10.0

PURGE_BATCH_SIZE = 50

RECOVERABLE_S = 90 * 86_400
"""The recovery window for a `recoverable` deletion if neither the request nor the mount sets one."""


def with_recovery_info(handler: Handler) -> Handler:
    """Wrap a handler so that its detailed responses include `recovery`: the recovery window and purge protection."""

    async def answered(ctx: HandlerContext, view: StorageView) -> Response:
        response = await handler(ctx, view)
        if not response.data or not ctx.data.get("details", True):
            return response
        recovery = recovery_info(await read_settings(view))
        return msgspec.structs.replace(response, data={**response.data, "recovery": recovery})

    return answered


def recovery_info(settings: MountSettings) -> dict[str, object]:
    """Return the field `recovery` of a detailed response. `soft_delete` says whether every API's delete is one."""
    days = (settings.recovery_window_s or RECOVERABLE_S) // 86_400
    return {
        "recovery_days": days,
        "purge_protection": settings.purge_protection,
        "soft_delete": bool(settings.recovery_window_s),
    }


async def delete_secret(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete a secret and all its versions, permanently unless the request or the mount sets a recovery window."""
    secret, mount = await load_for_update(ctx, view, deleted_ok=True), await read_settings(view)
    if secret is None:
        return Response()
    window_s = ctx.data["recovery_window"]
    if window_s is None or (mount.purge_protection and window_s < mount.recovery_window_s):
        window_s = mount.recovery_window_s or (RECOVERABLE_S if ctx.data["recoverable"] else 0)
    if window_s and mount.azure_vault:
        window_s = max(window_s, mount.recovery_window_s)
    if window_s < mount.recovery_window_s and not await _may_purge(ctx):
        if not window_s:
            raise PermissionDenied(
                "permission denied: skipping the mount's recovery window needs update on purge/<path>"
            )
        window_s = mount.recovery_window_s  # AWS's clients always send a window
    if not window_s:
        await ctx.authorize(effects.PURGE)
        await remove(view, ctx.fields["path"], secret, ctx.now)
        return Response()
    if secret.gone(ctx.now):
        return Response()
    if secret.deleted is None:
        purged = ctx.now + timedelta(seconds=window_s)
        deleted = attributed(ctx, secret.with_deletion(ctx.now, purged), "delete")
        await store(ctx, view, secret, deleted)
        view.put(purge_index_key(deleted, purged), ctx.fields["path"].encode())
        secret = deleted
    return Response(data=details_in_list(secret))


async def recover_secret(ctx: HandlerContext, view: StorageView) -> Response:
    """Restore a deleted secret. Do nothing if the secret is not deleted."""
    secret = await load_for_update(ctx, view, deleted_ok=True)
    if secret is None or secret.gone(ctx.now):
        raise not_found()
    if secret.purged is not None:
        view.delete(purge_index_key(secret, secret.purged))
        recovered = attributed(ctx, secret.with_deletion(None, None), "recover")
        await store(ctx, view, secret, recovered)
        secret = recovered
    details = details_in_list(secret)
    if details["current"]:
        details["current"]["has_value"] = secret.readable(secret.current, ctx.now)
    return Response(data=details)


async def purge_secret(ctx: HandlerContext, view: StorageView) -> Response:
    """Permanently remove a secret, whether or not it is deleted."""
    secret = await load_for_update(ctx, view, deleted_ok=True)
    if secret is None or (ctx.data["deleted"] and secret.deleted is None):
        raise not_found()
    await check_unprotected(view)
    await remove(view, ctx.fields["path"], secret, ctx.now)
    return Response()


async def check_unprotected(view: StorageView) -> None:
    """Raise FailedPrecondition if the mount has purge protection."""
    if (await read_settings(view)).purge_protection:
        raise purge_protected()


async def check_may_destroy(ctx: HandlerContext, view: StorageView) -> None:
    """Raise unless the request may destroy versions. In an Azure vault, that is a purge."""
    await check_unprotected(view)
    if (await read_settings(view)).azure_vault and not await _may_purge(ctx):
        raise PermissionDenied("permission denied: in an Azure vault, destroying versions needs update on purge/<path>")


async def _may_purge(ctx: HandlerContext) -> bool:
    return await ctx.allows(Operation.UPDATE, f"purge/{ctx.fields['path']}")


async def purge_due(context: PeriodicContext, view: StorageView) -> bool:
    """Purge a batch of secrets whose recovery window has expired. Return whether more may remain."""
    purge_time = context.purge_time
    if purge_time is None:
        return False

    async def purge_secret(entry: str, secret_id: str) -> bool:
        path = (await view.get(entry) or b"").decode()
        secret = decode_secret(await view.get(f"meta/{path}")) if path else None
        if secret is None or secret.id != secret_id or not secret.gone(purge_time):
            return False
        await remove(view, path, secret, context.now)
        context.audit(effects.PURGE, {"path": path})
        return True

    purged = 0
    async for entry, secret_id in due_entries(view, PURGE, purge_time):
        purged += bool(await context.attempt(entry, purge_secret, entry, secret_id))
        if purged == PURGE_BATCH_SIZE:
            return True
    return False
