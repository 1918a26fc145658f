"""Handlers that write versions, their attributes and their stage labels.

Permission to write data does not by itself allow changing a secret's settings or tags.
"""

from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.common import json_worker
from holdfast.common.json_codec import is_expensive_value
from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.json_data import encode_data
from holdfast.engines.kv.attribution import attributed
from holdfast.engines.kv.check_and_set import check_options
from holdfast.engines.kv.contents import Content, Form, content_from_request
from holdfast.engines.kv.details import secret_details, select_version, version_details
from holdfast.engines.kv.effects import authorize_metadata_changes
from holdfast.engines.kv.fields import secret_data, settings
from holdfast.engines.kv.key_change import reencrypt_staged
from holdfast.engines.kv.merge import merge_patch
from holdfast.engines.kv.records import (
    load_for_update,
    new_secret,
    not_found,
    prune,
    read_content,
    read_settings,
    read_version,
    store,
    version_data_key,
    with_own_limit,
)
from holdfast.engines.kv.responses import version_metadata
from holdfast.engines.kv.secret import DEFAULT_ATTRIBUTES, MountSettings, Secret
from holdfast.engines.kv.stages import CURRENT, PENDING
from holdfast.engines.kv.transit_encryption import transit_encrypt
from holdfast.engines.kv.versions import Attributes
from holdfast.proto.errors import AlreadyExists, InvalidArgument, NotFound

VERSION_ID_CHARACTERS_MIN = 32

SAME_ID = {"kind": "version_exists"}
"""Error details for a write of different data under an existing version id."""

_METADATA_ADVICE = "writing settings or tags requires write access to the secret's metadata, not only to its data"


async def write_data(ctx: HandlerContext, view: StorageView) -> Response:
    """Write a new version."""
    content = await content_from_request(ctx)
    secret, mount = await load_for_update(ctx, view), await read_settings(view, vault_mode=ctx.vault_mode)
    if secret is not None and (name := ctx.data["version_id"]) and (number := secret.number_of(name)) is not None:
        return await _handle_repeated_write(ctx, view, secret, number, content)
    check_options(ctx.data, secret, required=mount.cas_required)
    changes = await with_own_limit(settings(ctx.data["settings"]), view) if ctx.data["settings"] else {}
    await authorize_metadata_changes(ctx, secret, _METADATA_ADVICE)
    before = secret
    secret = secret or new_secret(ctx)
    return await _add_version(ctx, view, before, secret.with_settings(**changes) if changes else secret, content, mount)


async def patch_data(ctx: HandlerContext, view: StorageView) -> Response:
    """Write a new version by applying a JSON merge patch (RFC 7396) to the current version."""
    patch = secret_data(ctx.data)
    secret, mount = await load_for_update(ctx, view), await read_settings(view, vault_mode=ctx.vault_mode)
    if secret is None:
        raise not_found()
    check_options(ctx.data, secret, required=mount.cas_required)
    current = secret.version(0)
    if current is None or not current.readable(ctx.now):
        raise NotFound("the current version has no data to patch: it is deleted, destroyed or was never written")
    data = await read_version(ctx, view, secret, secret.current)
    merged = await json_worker.run_if(is_expensive_value(patch), merge_patch, data, patch)
    return await _add_version(ctx, view, secret, secret, Content(Form.OBJECT, await encode_data(merged)), mount)


async def write_attributes(ctx: HandlerContext, view: StorageView) -> Response:
    """Update a version's attributes."""
    before = await load_for_update(ctx, view)
    if before is None:
        raise not_found()
    await authorize_metadata_changes(ctx, before)
    number = select_version(dict(ctx.data), before)
    secret = before
    if (attributes := attributes_of(ctx.data, before.versions[number].attributes)) != secret.versions[
        number
    ].attributes:
        attributes = msgspec.structs.replace(attributes, updated=ctx.now)
        secret = secret.with_attributes(number, attributes)
    if ctx.data["tags"] is not None:
        secret = secret.with_tags(number, ctx.data["tags"])
    await store(ctx, view, before, secret)
    return Response(data=version_details(secret, number))


async def write_stages(ctx: HandlerContext, view: StorageView) -> Response:
    """Attach a stage label to a version, move it, or remove it."""
    secret = await load_for_update(ctx, view)
    if secret is None:
        raise not_found()
    if secret.promised and (ctx.data["stage"], ctx.data["remove_from"]) == (PENDING, secret.promised):
        changed = secret.with_promise("")  # no version has the id yet
        await store(ctx, view, secret, changed)
        return Response(data=secret_details(changed))
    numbers = [
        select_version({"version": 0, "version_id": ctx.data[name], "stage": ""}, secret) if ctx.data[name] else None
        for name in ("move_to", "remove_from")
    ]
    changed = secret.with_label(ctx.data["stage"], *numbers)
    await store(ctx, view, secret, changed)
    return Response(data=secret_details(changed))


def attributes_of(data: Mapping[str, Any], before: Attributes = DEFAULT_ATTRIBUTES) -> Attributes:
    """Return `before` updated with the attributes in a request, except tags."""
    names = ("not_before", "expires", "content_type")
    changes = {name: data[name] for name in names if data.get(name) is not None}
    if data.get("enabled") is not None:
        changes["disabled"] = not data["enabled"]
    return msgspec.structs.replace(before, **changes) if changes else before


async def _handle_repeated_write(
    ctx: HandlerContext, view: StorageView, secret: Secret, number: int, content: Content
) -> Response:
    """Respond to a write that repeats an existing version id. Raise AlreadyExists if the data differs."""
    if not secret.readable(number, ctx.now) or await read_content(ctx, view, secret, number) != content:
        raise AlreadyExists(
            "a version with this id already exists with different data: use a new id for new data", details=SAME_ID
        )
    return _write_response(ctx, secret, number)


def check_version_id(name: str) -> None:
    """Raise InvalidArgument unless an id that a writer chose is valid or empty."""
    if name and not (len(name) >= VERSION_ID_CHARACTERS_MIN and name.isascii() and name.isprintable()):
        raise InvalidArgument(
            f"version_id must be {VERSION_ID_CHARACTERS_MIN} to 64 printable characters, such as a UUID",
            field="version_id",
        )


async def _add_version(
    ctx: HandlerContext,
    view: StorageView,
    before: Secret | None,
    secret: Secret,
    content: Content,
    mount: MountSettings,
) -> Response:
    data = ctx.data
    name, labels = data.get("version_id", ""), data.get("stages") or (CURRENT,)
    check_version_id(name)
    changed, dropped = secret.with_new_version(
        ctx.now, mount, labels=labels, name=name, form=content.form.value, attributes=attributes_of(data)
    )
    number = changed.newest
    if data.get("tags") is not None:
        changed = changed.with_tags(number, data["tags"])
    record = await transit_encrypt(ctx.subrequest, secret.key, content.stored)
    warnings: tuple[str, ...] = ()
    if data.get("settings") and data["settings"]["key"] is not None:
        changed, warnings = await reencrypt_staged(ctx, view, changed, record)
    operation = "create" if before is None else ctx.operation.value
    await store(ctx, view, before, attributed(ctx, changed, operation, created=number))
    view.put(version_data_key(secret, number), record)
    await prune(view, ctx.fields["path"], secret, dropped, mount, ctx.now)
    return _write_response(ctx, changed, number, warnings)


def _write_response(ctx: HandlerContext, secret: Secret, number: int, warnings: tuple[str, ...] = ()) -> Response:
    if ctx.data.get("details"):
        return Response(data={**version_details(secret, number), "secret": secret_details(secret)}, warnings=warnings)
    response = version_metadata(secret, number)
    name = ctx.data.get("version_id", "")
    return Response(data={**response, "version_id": name} if name else response, warnings=warnings)
