"""Handlers for a secret's metadata (settings, tags, description) and for the mount's configuration."""

from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Operation, Response, StorageView
from holdfast.core.plugin.helpers.azure_vault import change_settings
from holdfast.core.plugin.helpers.soft_delete import DAYS_MIN
from holdfast.engines.kv.attribution import add_to_metadata, author_names
from holdfast.engines.kv.check_and_set import check_exists
from holdfast.engines.kv.details import all_details, details_in_list
from holdfast.engines.kv.effects import AWS_ACTIONS, DESCRIBE, authorize_metadata_changes
from holdfast.engines.kv.fields import MOUNT_SETTINGS, merge_custom_metadata, settings
from holdfast.engines.kv.key_change import reencrypt_staged, warn_of_other_keys
from holdfast.engines.kv.last_access import last_access_date
from holdfast.engines.kv.records import (
    CONFIG,
    decode_secret,
    load,
    load_for_update,
    new_secret,
    not_found,
    read_settings,
    store,
    with_own_limit,
)
from holdfast.engines.kv.resource_policy import denies, load_policy, stored_statements
from holdfast.engines.kv.responses import mount_settings, secret_metadata
from holdfast.engines.kv.rotation.state import rotation_status
from holdfast.engines.kv.secret import MAX_VERSIONS_LIMIT
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_EMPTY_RESPONSE = Response()
_PATCH_ADVICE = "changing key or replicas needs update on metadata/<path>, not patch"


async def read_metadata(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a secret's settings and the metadata of its versions."""
    secret = await load(ctx, view)
    if secret is None:
        raise not_found()
    if not ctx.data["details"]:
        return Response(data=add_to_metadata(secret_metadata(secret), secret) | await author_names(ctx, secret))
    status = {"rotation": await rotation_status(ctx, view, secret), "accessed": await last_access_date(view, secret)}
    details = all_details(secret)
    for version in details["versions"]:
        version["has_value"] = secret.readable(version["version"], ctx.now)
    return Response(data={**details, **status})


async def readable_custom_metadata(ctx: HandlerContext, view: StorageView, path: str) -> dict[str, str] | None:
    """Return the custom metadata of another secret than the request's, or None if the caller may not read it."""
    if not await ctx.allows(Operation.READ, f"metadata/{path}"):
        return None
    secret = decode_secret(await view.get(f"meta/{path}"))
    if secret is None or secret.gone(ctx.now):
        return None
    policy = await load_policy(view, secret)
    if policy is not None and denies(stored_statements(policy), AWS_ACTIONS[DESCRIBE], ctx.caller):
        return None
    return secret.custom_metadata


async def write_metadata(ctx: HandlerContext, view: StorageView) -> Response:
    """Update a secret's settings. If the secret does not exist, create it without versions."""
    changes = settings(ctx.data)
    if ctx.data["tags"] is not None:
        changes["custom_metadata"] = ctx.data["tags"]
    if not changes and ctx.data["exists"] is None:
        return _EMPTY_RESPONSE
    before = await load_for_update(ctx, view)
    check_exists(ctx.data["exists"], before)
    await authorize_metadata_changes(ctx, before)
    secret = before or new_secret(ctx)
    warnings: tuple[str, ...] = ()
    if changes or before is None:
        secret = secret.with_settings(**await with_own_limit(changes, view))
        if "key" in changes:
            secret, warnings = await reencrypt_staged(ctx, view, secret)
        await store(ctx, view, before, secret)
    if ctx.data["details"]:
        return Response(data=details_in_list(secret), warnings=warnings)
    return await _settings_response(ctx, view, warnings)


async def patch_metadata(ctx: HandlerContext, view: StorageView) -> Response:
    """Update the given settings and merge the given custom metadata."""
    secret = await load_for_update(ctx, view)
    if secret is None:
        raise not_found()
    changes: dict[str, Any] = settings(ctx.data) | {"custom_metadata": merge_custom_metadata(ctx.data, secret)}
    await authorize_metadata_changes(ctx, secret, _PATCH_ADVICE)
    warnings: tuple[str, ...] = ()
    if any(change is not None for change in changes.values()):
        changed = secret.with_settings(**await with_own_limit(changes, view))
        if changed.key != secret.key:  # only then was the caller authorized to change the key
            changed, warnings = await reencrypt_staged(ctx, view, changed)
        elif "key" in changes:
            warnings = warn_of_other_keys(changed)
        await store(ctx, view, secret, changed)
    return await _settings_response(ctx, view, warnings)


async def read_config(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    """Return the mount's configuration."""
    return Response(data=mount_settings(await read_settings(view)))


async def write_config(ctx: HandlerContext, view: StorageView) -> Response:
    """Update the mount's configuration."""
    before = await read_settings(view)
    after = msgspec.structs.replace(before, **settings(ctx.data, MOUNT_SETTINGS))
    if before.purge_protection and (not after.purge_protection or after.recovery_window_s < before.recovery_window_s):
        raise FailedPrecondition("purge protection cannot be disabled, and its recovery window cannot be shortened")
    if after.purge_protection and not after.recovery_window_s:
        raise InvalidArgument("purge_protection requires a recovery_window: send both", field="recovery_window")
    await change_settings(ctx, view, before, after)
    if after.azure_vault and after.recovery_window_s < DAYS_MIN * 86_400:
        raise InvalidArgument(
            f"an Azure vault needs a recovery_window of at least {DAYS_MIN}d", field="recovery_window"
        )
    if after != before:
        view.put(CONFIG, after.encode())
    return await _settings_response(ctx, view)


async def _settings_response(ctx: HandlerContext, view: StorageView, warnings: tuple[str, ...] = ()) -> Response:
    if ctx.data["max_versions"] and (await read_settings(view)).azure_vault:
        warnings += (f"max_versions has no effect: an Azure vault retains {MAX_VERSIONS_LIMIT:,} versions",)
    elif (ctx.data["max_versions"] or 0) > MAX_VERSIONS_LIMIT:
        warnings += (f"max_versions is stored, but a secret retains at most {MAX_VERSIONS_LIMIT:,} versions",)
    return Response(warnings=warnings) if warnings else _EMPTY_RESPONSE
