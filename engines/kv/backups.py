"""Backups of single secrets, with all their versions, which nobody can read outside their mount."""

from __future__ import annotations

import base64

import msgspec

from holdfast.core.plugin import MALFORMED, Base64, HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.crypto.encrypted_backups import (
    BACKUP_BYTES_MAX,
    check_may_create,
    decrypt_backup,
    encrypt_backup,
)
from holdfast.engines.kv.details import all_details
from holdfast.engines.kv.records import DELETED, body_of, load_to_change, not_found, remove, secret_of
from holdfast.engines.kv.secret import Secret
from holdfast.proto.errors import AlreadyExists, InvalidArgument

_SEALED_UNDER = "backup-key"
_KIND = "secret"

RESTORE = {
    "backup": Base64("The value that backup/<path> returned.", bytes_max=BACKUP_BYTES_MAX, required=True, secret=True)
}


class _Backup(msgspec.Struct, frozen=True, kw_only=True):
    """secret: its metadata, as it is stored. data: that of the versions that have any, by number. policy: its resource
    policy; b"" for none."""

    path: str
    secret: bytes
    data: dict[int, bytes]
    policy: bytes = b""

    def __repr__(self) -> str:
        return "<Backup>"


async def back_up(ctx: HandlerContext, view: StorageView) -> Response:
    """A secret with all its versions, sealed."""
    secret = await load_to_change(ctx, view)
    if secret is None:
        raise not_found()
    data = {number: await view.get(body_of(secret, number)) for number in secret.stored_versions()}
    kept = {number: one for number, one in data.items() if one is not None}
    policy = await view.get(f"policy/{secret.id}") if secret.guarded else None
    held = _Backup(path=ctx.fields["path"], secret=secret.encode(), data=kept, policy=policy or b"")
    content = msgspec.msgpack.encode(held)
    backup = await encrypt_backup(ctx, view, _SEALED_UNDER, _KIND, content)
    return Response(data={"backup": base64.b64encode(backup).decode()})


async def restore(ctx: HandlerContext, view: StorageView) -> Response:
    """Make the secret anew, at its path and with the ids of its versions."""
    content = await decrypt_backup(view, _SEALED_UNDER, _KIND, ctx.data["backup"])
    try:
        found = msgspec.msgpack.decode(content, type=_Backup)
    except MALFORMED:
        raise InvalidArgument(
            "the backup was created by a newer version of Holdfast: upgrade this node", field="backup"
        ) from None
    await check_may_create(ctx, f"data/{found.path}")
    there = secret_of(await view.get(f"meta/{found.path}"))
    if there is not None and there.gone(ctx.now):
        remove(view, found.path, there)
    elif there is not None:
        raise AlreadyExists(
            "a secret already exists at the backup's path: delete and purge it first",
            details=DELETED if there.deleted else None,
        )
    secret = secret_of(found.secret)
    assert isinstance(secret, Secret)
    view.put(f"meta/{found.path}", found.secret)
    if found.policy:
        view.put(f"policy/{secret.id}", found.policy)
    for number, one in found.data.items():
        view.put(body_of(secret, number), one)
    return Response(data={"path": found.path, **all_details(secret)})
