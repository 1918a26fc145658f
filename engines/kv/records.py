"""A secret's records in a mount's storage: reading them, changing them, and taking an unversioned one for what it is.

meta/<path>              the secret's metadata (`secret.Secret`); or all of an unversioned one (`plain.Plain`)
versions/<id>/<number>   the data of one version, in one of the forms of `contents.py`
accessed/<id>            the day on which its value was last read (`accesses.py`)
policy/<id>              its resource policy, where it has one
purge/<hour>/<id>        there while a secret is deleted and can be recovered: its path; the hour is counted from 1970
config                   the mount's settings (`secret.MountSettings`), once there are any

All but the last change in one batch, so that metadata never names data that is not there.
"""

from __future__ import annotations

from collections.abc import Iterable
from datetime import datetime
from typing import Any

import msgspec

from holdfast.common import json_worker
from holdfast.core.plugin import HandlerContext, StorageView, StoredJson, StoredMember
from holdfast.engines.kv import accesses
from holdfast.engines.kv.contents import Content, Form
from holdfast.engines.kv.plain import Plain, decode_plain, is_plain
from holdfast.engines.kv.resource_policy import check_policy
from holdfast.engines.kv.sealing import opened
from holdfast.engines.kv.secret import MountSettings, Secret
from holdfast.engines.kv.versions import Version
from holdfast.proto.errors import Corruption, FailedPrecondition, NotFound

SECRET_ID_BYTES = 16

CONFIG = "config"
PURGE = "purge"

DELETED = {"kind": "secret_deleted"}
DISABLED = {"kind": "version_disabled"}
"""The details of refusals, by which a gateway knows them."""


def store(ctx: HandlerContext, view: StorageView, before: Secret | None, after: Secret) -> None:
    """Keep a secret's metadata, if it is other than before."""
    if after is not before:
        if after.updated != ctx.now:
            after = msgspec.structs.replace(after, changed=ctx.now)
        view.put(record_of(ctx), after.encode())


def drop(view: StorageView, secret: Secret, numbers: Iterable[int]) -> None:
    """Remove the data of versions."""
    for number in numbers:
        view.delete(body_of(secret, number))


async def load(ctx: HandlerContext, view: StorageView) -> Secret | None:
    """The secret that the request is about, if there is one. Raises PermissionDenied where its policy denies that."""
    secret = secret_of(await view.get(record_of(ctx)))
    if secret is None or secret.gone(ctx.now):
        return None
    await check_policy(ctx, view, secret)
    return secret


def secret_of(record: bytes | None) -> Secret | None:
    """The secret that is stored in a record. Raises Corruption."""
    if record is None:
        return None
    if is_plain(record):
        return _first_version(decode_plain(record), "")
    try:
        return Secret.decode(record)
    except (msgspec.MsgspecError, ValueError):
        # Not chained: the cause may quote the record.
        raise Corruption("a secret's metadata is corrupt: restore this node from its peers") from None


async def load_to_change(ctx: HandlerContext, view: StorageView, *, deleted_ok: bool = False) -> Secret | None:
    """As `load`; an unversioned secret has become one with a version, and what was to be purged by now is.

    Raises FailedPrecondition for a secret that is deleted and can be recovered, unless deleted_ok."""
    record = await view.get(record_of(ctx))
    if record is not None and is_plain(record):
        plain = decode_plain(record)
        secret = _first_version(plain, ctx.random_bytes(SECRET_ID_BYTES).hex())
        store(ctx, view, None, secret)
        view.put(body_of(secret, 1), plain.data)
        return secret
    found = secret_of(record)
    if found is not None:
        await check_policy(ctx, view, found)
    if found is None or found.deleted is None:
        return found
    if found.gone(ctx.now):
        remove(view, ctx.fields["path"], found)
        return None
    if not deleted_ok:
        raise FailedPrecondition(
            "the secret is deleted and can still be recovered: recover it, purge it, or use another path",
            details=DELETED,
        )
    return found


def remove(view: StorageView, path: str, secret: Secret) -> None:
    """Remove a secret whole."""
    view.delete(f"meta/{path}")
    accesses.forget(view, secret)
    drop(view, secret, secret.stored_versions())
    if secret.purged is not None:
        view.delete(purge_record(secret, secret.purged))
    if secret.guarded:
        view.delete(f"policy/{secret.id}")
    if secret.rotates:
        view.delete(f"rotation/{secret.id}")


def purge_record(secret: Secret, purged: datetime) -> str:
    """Where periodic work finds a deleted secret."""
    return f"{PURGE}/{int(purged.timestamp()) // 3600}/{secret.id}"


def _first_version(plain: Plain, secret_id: str) -> Secret:
    """What an unversioned secret is where there are versions. Without an id its data stands where it stood."""
    versions = {1: Version(plain.written)}
    return Secret(id=secret_id, created=plain.written, updated=plain.written, newest=1, versions=versions)


async def read_settings(view: StorageView) -> MountSettings:
    """The settings of the mount. Raises Corruption."""
    return await view.parsed(CONFIG, _settings_of)


def _settings_of(record: bytes | None) -> MountSettings:
    if record is None:
        return MountSettings()
    try:
        return MountSettings.decode(record)
    except (msgspec.MsgspecError, ValueError):
        raise Corruption("a mount's configuration is corrupt: restore this node from its peers") from None


async def _parse(content: Content) -> dict[str, Any]:
    return await json_worker.parse(content.stored, content.as_object)


async def read_version(ctx: HandlerContext, view: StorageView, secret: Secret, number: int) -> dict[str, Any]:
    """The data of a version that has some, as an object. Raises Corruption, and as `read_content`."""
    try:
        content = await read_content(ctx, view, secret, number)
        return await _parse(content)
    except ValueError:
        raise Corruption("a version's data is corrupt: restore this node from its peers") from None


async def read_content(ctx: HandlerContext, view: StorageView, secret: Secret, number: int) -> Content:
    """What a version that has data holds. Raises Corruption, and FailedPrecondition for one that is disabled."""
    version = secret.versions[number]
    if version.attributes.disabled:
        raise FailedPrecondition("this version is disabled: enable it, or read another one", details=DISABLED)
    record = await view.get(body_of(secret, number) if secret.id else record_of(ctx))
    if record is not None and not secret.id:
        record = decode_plain(record).data
    if record is None:
        raise Corruption("a version's data is missing although its metadata exists: restore this node from its peers")
    try:
        return Content(Form(version.form), await opened(ctx, version.key, record))
    except ValueError:
        raise Corruption("a version's data has an unsupported format: upgrade this node") from None


async def read_as_stored(
    ctx: HandlerContext, view: StorageView, secret: Secret, number: int
) -> tuple[StoredJson | Any, StoredMember | None]:
    """The same for who passes JSON on as it is stored, which is how nearly all is; and where it stands, unless reading
    it takes more than that."""
    version = secret.versions[number]
    if secret.id and not (version.form or version.key or version.attributes.disabled):
        path = body_of(secret, number)
        stored = await view.get(path)
        if stored is not None:
            return StoredJson(stored), None if secret.guarded else StoredMember("data", path, version.deletion)
    content = await read_content(ctx, view, secret, number)
    return StoredJson(content.stored) if content.form is Form.OBJECT else await _parse(content), None


def new_secret(ctx: HandlerContext, created: datetime | None = None) -> Secret:
    """A secret without versions. created: when it was made, if that is not now."""
    return Secret(id=ctx.random_bytes(SECRET_ID_BYTES).hex(), created=created or ctx.now, updated=ctx.now)


def record_of(ctx: HandlerContext) -> str:
    """Where the metadata of the request's secret stands."""
    return f"meta/{ctx.fields['path']}"


def body_of(secret: Secret, number: int) -> str:
    """Where the data of a version stands."""
    return f"versions/{secret.id}/{number}"


def not_found() -> NotFound:
    """The refusal of what is about a secret that is not there."""
    return NotFound("no secret is stored at this path")
