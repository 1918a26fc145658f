"""Encrypted backups of a single secret with all its versions. Only the mount that created one can decrypt it."""

import base64

import msgspec

from holdfast.core.plugin import MALFORMED, Base64, HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.crypto.encrypted_backups import (
    BACKUP_BYTES_MAX,
    check_may_create,
    decrypt_backup,
    encrypt_backup,
)
from holdfast.engines.kv.deadlines import index_deadline
from holdfast.engines.kv.details import all_details
from holdfast.engines.kv.records import (
    DELETED,
    decode_secret,
    load_for_update,
    not_found,
    remove_overdue,
    version_data_key,
)
from holdfast.engines.kv.resource_policy import load_policy
from holdfast.engines.kv.secret import Secret
from holdfast.proto.errors import AlreadyExists, InvalidArgument

_BACKUP_KEY_PATH = "backup-key"
_KIND = "secret"

RESTORE = {
    "backup": Base64("The value that backup/<path> returned.", bytes_max=BACKUP_BYTES_MAX, required=True, secret=True)
}


class _Backup(msgspec.Struct, frozen=True, kw_only=True):
    """The plaintext of a backup.

    secret: the stored metadata record.
    data: the stored data of each version that has data, by version number.
    policy: the resource policy, or b"" if there is none.
    """

    path: str
    secret: bytes
    data: dict[int, bytes]
    policy: bytes = b""

    def __repr__(self) -> str:
        return "<Backup>"


async def back_up(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an encrypted backup of the secret and all its versions."""
    secret = await load_for_update(ctx, view)
    if secret is None:
        raise not_found()
    data = {number: await view.get(version_data_key(secret, number)) for number in secret.stored_versions()}
    stored = {number: body for number, body in data.items() if body is not None}
    policy = await load_policy(view, secret)
    plaintext = _Backup(path=ctx.fields["path"], secret=secret.encode(), data=stored, policy=policy or b"")
    content = msgspec.msgpack.encode(plaintext)
    backup = await encrypt_backup(ctx, view, _BACKUP_KEY_PATH, _KIND, content)
    return Response(data={"backup": base64.b64encode(backup).decode()})


async def restore(ctx: HandlerContext, view: StorageView) -> Response:
    """Recreate a secret from a backup, at its original path and with its original version ids."""
    content = await decrypt_backup(view, _BACKUP_KEY_PATH, _KIND, ctx.data["backup"])
    try:
        backup = msgspec.msgpack.decode(content, type=_Backup)
    except MALFORMED:
        raise InvalidArgument(
            "the backup was created by a newer version of Holdfast: upgrade this node", field="backup"
        ) from None
    await check_may_create(ctx, f"data/{backup.path}")
    existing = decode_secret(await view.get(f"meta/{backup.path}"))
    if existing is not None and existing.gone(ctx.now):
        await remove_overdue(ctx, view, backup.path, existing)
    elif existing is not None:
        raise AlreadyExists(
            "a secret already exists at the backup's path: delete and purge it first",
            details=DELETED if existing.deleted else None,
        )
    secret = decode_secret(backup.secret)
    assert isinstance(secret, Secret)
    view.put(f"meta/{backup.path}", backup.secret)
    await index_deadline(view, backup.path, None, secret)
    if backup.policy:
        view.put(f"policy/{secret.id}", backup.policy)
    for number, body in backup.data.items():
        view.put(version_data_key(secret, number), body)
    return Response(data={"path": backup.path, **all_details(secret)})
