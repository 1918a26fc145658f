"""Handlers for `sealed-backup` and `sealed-restore`: key backups that only this mount can decrypt."""

import base64

import msgspec

from holdfast.core.plugin import MALFORMED, Base64, HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.crypto.encrypted_backups import (
    BACKUP_BYTES_MAX,
    check_may_create,
    decrypt_backup,
    encrypt_backup,
)
from holdfast.engines.transit import effects, store
from holdfast.engines.transit.key_creation import check_restorable
from holdfast.engines.transit.keyring import Key, Material
from holdfast.engines.transit.limits import warn_of_backup_size
from holdfast.engines.transit.soft_delete import describe_with_rules
from holdfast.proto.errors import AlreadyExists, InvalidArgument, NotFound

_BACKUP_KEY_PATH = "config/backup-key"
_KIND = "transit key"

RESTORE = {
    "backup": Base64(
        "The value that sealed-backup/<name> returned.", bytes_max=BACKUP_BYTES_MAX, required=True, secret=True
    )
}


class _Backup(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    key: Key
    secrets: dict[int, Material]


async def back_up(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an encrypted backup of a key with all its versions."""
    name = ctx.fields["name"]
    key = await store.find(view, name)
    if key is None:
        raise NotFound("no key with this name exists")
    secrets = await store.all_material(view, key)
    content = msgspec.msgpack.encode(_Backup(name=name, key=key, secrets=secrets))
    backup = await encrypt_backup(ctx, view, _BACKUP_KEY_PATH, _KIND, content)
    text = base64.b64encode(backup).decode()
    return Response(data={"backup": text}, warnings=warn_of_backup_size(text, len(secrets)))


async def restore(ctx: HandlerContext, view: StorageView) -> Response:
    """Restore a key under its original name and with its original version ids."""
    content = await decrypt_backup(view, _BACKUP_KEY_PATH, _KIND, ctx.data["backup"])
    try:
        backup = msgspec.msgpack.decode(content, type=_Backup)
    except MALFORMED:
        raise InvalidArgument(
            "the backup was created by a newer version of Holdfast: upgrade this node", field="backup"
        ) from None
    await check_may_create(ctx, f"versions/{backup.name}")
    await ctx.authorize(effects.RESTORE, {"name": backup.name})
    if await store.find(view, backup.name) is not None:
        raise AlreadyExists("a key with this name already exists: delete and purge it first")
    check_restorable(backup.key)
    await store.reinstate(view, backup.name, backup.key, backup.secrets)
    return Response(data=await describe_with_rules(view, backup.name, backup.key, backup.key.latest))
