"""Soft deletion, recovery, purging, backup and restore of managed certificates."""

import base64

import msgspec

from holdfast.core.plugin import MALFORMED, Base64, HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.crypto.encrypted_backups import (
    BACKUP_BYTES_MAX,
    check_may_create,
    decrypt_backup,
    encrypt_backup,
)
from holdfast.core.plugin.helpers.soft_delete import check_recoverable, rules
from holdfast.engines.pki.managed import store
from holdfast.engines.pki.managed.derived_policy import find_missing_names
from holdfast.engines.pki.managed.fields import certificate_to_response
from holdfast.engines.pki.managed.model import ManagedCertificate
from holdfast.proto.errors import AlreadyExists, Conflict, FailedPrecondition, InvalidArgument, NotFound

_BACKUP_KEY_PATH = "backup-key"
_KIND = "certificate"

_RECORD_OVERHEAD_BYTES = 350
_RESTORED_BYTES_MAX = 2040 * 1024
"""A restore is one write of up to 2 MiB, with a record for each key."""

RESTORE = {
    "backup": Base64(
        "The value that managed/backup/<name> returned.", bytes_max=BACKUP_BYTES_MAX, required=True, secret=True
    )
}


class _Backup(msgspec.Struct, frozen=True, kw_only=True):
    name: str
    managed: ManagedCertificate
    keys: dict[int, bytes]

    def __repr__(self) -> str:
        return "<Backup>"


async def delete(ctx: HandlerContext, view: StorageView) -> Response:
    """Soft-delete a certificate."""
    name, before, retention = ctx.fields["name"], await store.load(ctx, view), await rules(view)
    deleted = msgspec.structs.replace(
        before, deleted=ctx.now, purged=retention.purged(ctx.now), protected=retention.purge_protection
    )
    await store.save(view, name, before, deleted)
    return Response(data=certificate_to_response(name, deleted, retention))


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a soft-deleted certificate."""
    deleted = await _load(ctx, view)
    return Response(data=certificate_to_response(ctx.fields["name"], deleted, await rules(view)))


async def recover(ctx: HandlerContext, view: StorageView) -> Response:
    """Recover a soft-deleted certificate."""
    name, before = ctx.fields["name"], await _load(ctx, view)
    check_recoverable(before.purged, ctx.now)
    managed = msgspec.structs.replace(before, deleted=None, purged=None, protected=False)
    await store.save(view, name, before, managed)
    return Response(data=certificate_to_response(name, managed, await rules(view)))


async def purge(ctx: HandlerContext, view: StorageView) -> Response:
    """Permanently delete a soft-deleted certificate, unless it is under purge protection."""
    deleted = await _load(ctx, view)
    if (await rules(view)).protects(deleted.protected):
        raise FailedPrecondition(
            "this certificate is under purge protection: it is removed when its recovery window has passed"
        )
    await store.remove(view, ctx.fields["name"], deleted)
    return Response()


async def back_up(ctx: HandlerContext, view: StorageView) -> Response:
    """Return an encrypted backup of a certificate with all its versions and keys."""
    name, managed = ctx.fields["name"], await store.load(ctx, view)
    if not managed.latest:
        raise FailedPrecondition("the certificate has no version yet: merge its signed certificate first")
    versions = {}
    private_keys = {}
    size = 0
    async for number, version in store.scan_versions(view, managed):
        versions[number] = version
        private_keys[number] = await store.key_of(view, managed, number)
        size += len(msgspec.msgpack.encode(version)) + len(private_keys[number]) + _RECORD_OVERHEAD_BYTES
        if size > _RESTORED_BYTES_MAX - len(msgspec.msgpack.encode(managed.policy)):
            raise FailedPrecondition("the certificate has too many versions to be restored at once: use a snapshot")
    if find_missing_names(managed):  # pinning the version would hide that
        versions[managed.latest] = managed.versions[managed.latest]
    whole = msgspec.structs.replace(managed, versions=versions, pending=None)
    content = msgspec.msgpack.encode(_Backup(name=name, managed=whole, keys=private_keys))
    backup = await encrypt_backup(ctx, view, _BACKUP_KEY_PATH, _KIND, content)
    return Response(data={"backup": base64.b64encode(backup).decode()})


async def restore(ctx: HandlerContext, view: StorageView) -> Response:
    """Restore a certificate from a backup, with its original name and version ids."""
    content = await decrypt_backup(view, _BACKUP_KEY_PATH, _KIND, ctx.data["backup"])
    try:
        backup = msgspec.msgpack.decode(content, type=_Backup)
    except MALFORMED:
        raise InvalidArgument(
            "the backup was created by a newer version of Holdfast: upgrade this node", field="backup"
        ) from None
    await check_may_create(ctx, f"managed/certificates/{backup.name}")
    existing = await store.find(view, backup.name)
    if existing is not None:
        raise AlreadyExists(
            "a certificate with this name already exists: delete and purge it first",
            details=store.DELETED if existing.deleted else None,
        )
    if await view.get(f"{store.PURGED}/{backup.managed.id}") is not None:
        raise Conflict("the certificate is still being purged: retry in a minute")
    for number, private in backup.keys.items():
        store.save_key(view, backup.managed, number, private, backup.managed.policy.key_type)
    restored = await store.save(view, backup.name, None, backup.managed)
    return Response(data=certificate_to_response(backup.name, restored, await rules(view)))


async def _load(ctx: HandlerContext, view: StorageView) -> ManagedCertificate:
    managed = await store.find(view, ctx.fields["name"])
    if managed is None or managed.deleted is None:
        raise NotFound("no deleted certificate with this name exists")
    return managed
