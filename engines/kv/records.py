"""The storage layout of a KV mount, and functions that load and store secrets.

meta/<path>              a secret's metadata (`secret.Secret`), or a whole unversioned secret (`UnversionedSecret`)
versions/<id>/<number>   the data of one version, in a `Form`
accessed/<id>            the date on which the secret's value was last read
policy/<id>              the secret's resource policy, if it has one
purge/<hour>/<id>        the path of a deleted, recoverable secret; <hour> is its purge time in hours since 1970
ends/<path>, ends-state  in a large mount, the index of the secrets with a deadline (`deadlines.py`)
retained/erased/<hash>   which values were destroyed or purged (`restore/erasures.py`)
config                   the mount's configuration (`secret.MountSettings`), once it has been written
protected-vault          present under an Azure vault's purge protection (`core/plugin/helpers/azure_vault.py`)

A secret's records change in one batch, so metadata never refers to missing data.
"""

import functools
from collections.abc import Iterable, Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.common import json_worker
from holdfast.common.kv_paths import missing_secret
from holdfast.core.plugin import MALFORMED, FeatureLevel, HandlerContext, Response, StorageView, StoredJson
from holdfast.core.plugin.bad_records import BadRecord, MissingRecord, NewerRecord, undecodable
from holdfast.core.plugin.helpers.azure_vault import is_protected_vault
from holdfast.core.plugin.helpers.other_versions import OTHER_VERSIONS, OTHER_VERSIONS_MAX
from holdfast.engines.kv import last_access as accesses
from holdfast.engines.kv.capacity import METADATA_BYTES_MAX
from holdfast.engines.kv.contents import Content, Form
from holdfast.engines.kv.deadlines import index_deadline
from holdfast.engines.kv.resource_policy import check_policy
from holdfast.engines.kv.responses import version_metadata
from holdfast.engines.kv.restore.erasures import record_erasure
from holdfast.engines.kv.secret import MountSettings, Secret, VaultMountSettings
from holdfast.engines.kv.timeline import with_move
from holdfast.engines.kv.transit_encryption import transit_decrypt
from holdfast.engines.kv.unversioned import UnversionedSecret, decode_unversioned, is_unversioned
from holdfast.engines.kv.versions import Version, with_unversioned_suffix
from holdfast.proto.errors import FailedPrecondition, NotFound

_SKIP_JSON = msgspec.json.Decoder(msgspec.Raw).decode

SECRET_ID_BYTES = 16

CONFIG = "config"
PURGE = "purge"

DELETED = {"kind": "secret_deleted"}
DISABLED = {"kind": "version_disabled"}
"""The error details by which gateways recognize a read of a disabled version of a secret."""

PROTECTED = {"kind": "purge_protection"}
"""Error details for a removal that purge protection forbids."""


async def store(ctx: HandlerContext, view: StorageView, before: Secret | None, after: Secret) -> None:
    """Store a secret's metadata if it has changed."""
    if after is not before:
        is_write = after.updated == ctx.now
        if not is_write:
            after = msgspec.structs.replace(after, changed=ctx.now)
        if not is_write or after.stages or after.rotates or (before is not None and before.stages):
            after = with_move(before, after, ctx.now)
        await put_metadata(view, ctx.fields["path"], before, after)


async def put_metadata(view: StorageView, path: str, before: Secret | None, after: Secret) -> None:
    """Replace a secret's metadata, and update the index of deadlines."""
    record = after.encode()
    adds_version = before is not None and after.newest > before.newest
    if len(record) > METADATA_BYTES_MAX and adds_version and (await read_settings(view)).azure_vault:
        raise FailedPrecondition(
            "the secret's metadata is full, and an Azure vault drops no version: remove the tags of old versions, or"
            " continue under another name"
        )
    view.put(f"meta/{path}", record)
    await index_deadline(view, path, before, after)


def drop(view: StorageView, secret: Secret, numbers: Iterable[int]) -> None:
    """Remove the data of versions."""
    for number in numbers:
        view.delete(version_data_key(secret, number))


async def prune(
    view: StorageView, path: str, secret: Secret, numbers: Sequence[int], mount: MountSettings, now: datetime
) -> None:
    """Remove the data of versions that `max_versions` drops. secret: the metadata that still has them.

    The metadata then no longer shows that a version was deleted or disabled, and an earlier snapshot never did. Such a
    version is logged as erased, so that a restore does not make it readable again.
    """
    drop(view, secret, numbers)
    if withdrawn := [secret.versions[n].created for n in numbers if secret.is_withdrawn(n, mount, now)]:
        await record_erasure(view, path, max(withdrawn), now)


async def load(ctx: HandlerContext, view: StorageView) -> Secret | None:
    """Return the request's secret, or None. Raise PermissionDenied if its resource policy denies the request."""
    secret = decode_secret(await view.get(metadata_key(ctx)))
    if secret is None or secret.gone(ctx.now):
        return None
    await check_policy(ctx, view, secret)
    return secret


def decode_secret(record: bytes | None) -> Secret | None:
    """Parse a metadata record. Raise BadRecord if it is malformed."""
    if record is None:
        return None
    if is_unversioned(record):
        return _first_version(decode_unversioned(record))
    try:
        return Secret.decode(record)
    except msgspec.MsgspecError, ValueError:
        # Not chained: the cause may quote the record.
        raise undecodable("a secret's metadata", record) from None


async def load_for_update(ctx: HandlerContext, view: StorageView, *, deleted_ok: bool = False) -> Secret | None:
    """Load the request's secret for modification.

    Like `load`, but also convert an unversioned secret to a versioned one, and purge a secret whose recovery window has
    expired. Raise FailedPrecondition for a secret that is recoverable or whose purge is held, unless `deleted_ok`.
    """
    record = await view.get(metadata_key(ctx))
    if record is not None and is_unversioned(record):
        plain = decode_unversioned(record)
        # Clients may already have stored the ARN and the version id, so both must stay the same.
        secret_id = with_unversioned_suffix(ctx.random_bytes(SECRET_ID_BYTES).hex())
        secret = msgspec.structs.replace(_first_version(plain).with_version_ids(), id=secret_id)
        await store(ctx, view, None, secret)
        view.put(version_data_key(secret, 1), plain.data)
        return secret
    existing = decode_secret(record)
    if existing is not None:
        await check_policy(ctx, view, existing)
    if existing is None or existing.deleted is None:
        return existing
    if existing.gone(ctx.now):
        if deleted_ok and ctx.explain_purge_hold():
            return existing
        await remove_overdue(ctx, view, ctx.fields["path"], existing)
        return None
    if not deleted_ok:
        raise FailedPrecondition(
            "the secret is deleted and can still be recovered: recover it, purge it, or use another path",
            details=DELETED,
        )
    return existing


async def remove_overdue(ctx: HandlerContext, view: StorageView, path: str, secret: Secret) -> None:
    """Free the path of a secret whose recovery window has ended. Raise FailedPrecondition while purges are held."""
    if reason := ctx.explain_purge_hold():
        raise FailedPrecondition(
            f"a deleted secret still has this path, and its purge is held because {reason}", details=DELETED
        )
    await remove(view, path, secret, ctx.now)


async def remove(view: StorageView, path: str, secret: Secret, now: datetime) -> None:
    """Permanently remove a secret and all its records. Raise FailedPrecondition if an Azure vault protects it."""
    if not secret.gone(now) and await is_protected_vault(view):
        raise purge_protected()
    view.delete(f"meta/{path}")
    await index_deadline(view, path, secret, None)
    await record_erasure(view, path, secret.last_written, now)
    if not secret.id:  # an unversioned secret has no other records
        return
    accesses.delete_access_date(view, secret)
    drop(view, secret, secret.stored_versions())
    if secret.purged is not None:
        view.delete(purge_index_key(secret, secret.purged))
    if secret.guarded:
        view.delete(f"policy/{secret.id}")
    if await view.get(f"rotation/{secret.id}") is not None:
        view.delete(f"rotation/{secret.id}")


def purge_index_key(secret: Secret, purged: datetime) -> str:
    """Return the storage key under which periodic work finds a deleted secret."""
    return f"{PURGE}/{int(purged.timestamp()) // 3600}/{secret.id}"


def _first_version(plain: UnversionedSecret) -> Secret:
    """Represent an unversioned secret as a secret with one version.

    Its empty id means that the secret is not converted in storage: its data remains in the record meta/<path>.
    """
    versions = {1: Version(plain.written)}
    return Secret(id="", created=plain.written, updated=plain.written, newest=1, oldest=1, versions=versions)


async def read_settings(view: StorageView, *, vault_mode: bool = False) -> MountSettings:
    """Return the mount's configuration. Raise BadRecord if it is malformed. vault_mode: needed to add versions."""
    settings = await view.parsed(CONFIG, decode_settings)
    return _for_vault_mode(settings) if vault_mode else settings


async def with_own_limit(changes: dict[str, Any], view: StorageView) -> dict[str, Any]:
    """Return the arguments of `Secret.with_settings`, with which a new `max_versions` applies in both modes."""
    if changes.get("max_versions") and await view.feature_level() >= FeatureLevel.V0_10:
        return changes | {"overrides_max_versions": True}
    return changes


def decode_settings(record: bytes | None) -> MountSettings:
    """Parse the mount's configuration. Raise BadRecord if it is malformed."""
    if record is None:
        return MountSettings()
    try:
        return MountSettings.decode(record)
    except msgspec.MsgspecError, ValueError:
        raise undecodable("a mount's configuration", record) from None


@functools.lru_cache(maxsize=64)
def _for_vault_mode(settings: MountSettings) -> MountSettings:
    return VaultMountSettings(**msgspec.structs.asdict(settings))


async def _parse(content: Content) -> dict[str, Any]:
    try:
        return await json_worker.parse(content.stored, content.as_object)
    except ValueError:
        raise BadRecord("a version's data does not parse", content.stored) from None


async def read_version(ctx: HandlerContext, view: StorageView, secret: Secret, number: int) -> dict[str, Any]:
    """Return a version's data as an object. Raise the same errors as `read_content`."""
    return await _parse(await read_content(ctx, view, secret, number))


async def read_content(ctx: HandlerContext, view: StorageView, secret: Secret, number: int) -> Content:
    """Return a version's data. Raise FailedPrecondition if it is disabled, and BadRecord if the data is unreadable."""
    version = secret.versions[number]
    if version.attributes.disabled:
        raise FailedPrecondition("this version is disabled: enable it, or read another one", details=DISABLED)
    record = await view.get(version_data_key(secret, number) if secret.id else metadata_key(ctx))
    if record is not None and not secret.id:
        record = decode_unversioned(record).data
    if record is None:
        raise MissingRecord("a version's data is missing although its metadata exists")
    try:
        form = Form(version.form)
    except ValueError:
        raise NewerRecord("a version's data has an unsupported format: upgrade this node", record) from None
    content = Content(form, await transit_decrypt(ctx.subrequest, version.key, record))
    if form is Form.OBJECT and not is_plain_json(content.stored):
        await _parse(content)
    return content


def is_plain_json(stored: bytes) -> bool:
    """Check JSON syntax without building values. If this fails, `_parse` decides, because it accepts more."""
    try:
        _SKIP_JSON(stored)
    except MALFORMED:
        return False
    return True


async def read_as_stored(ctx: HandlerContext, view: StorageView, secret: Secret, number: int) -> StoredJson | Any:
    """Return a version's data for a caller that forwards stored JSON without parsing it."""
    content = await read_content(ctx, view, secret, number)
    return StoredJson(content.stored) if content.form is Form.OBJECT else await _parse(content)


class CachedSecret:
    """A cache entry: a secret's parsed metadata, and the values that are derived from its read responses."""

    __slots__ = ("_derived", "secret")

    cached_bytes = 1400

    def __init__(self, record: bytes | None) -> None:
        self.secret = decode_secret(record)
        self._derived: dict[tuple[int, bool], dict[Any, Any]] = {}

    def respond(self, number: int, data: object) -> Response:
        """Return the response to a read of a version. data: None if it is deleted or destroyed."""
        assert self.secret is not None, "it has a version"
        key = number, data is None
        if (derived := self._derived.get(key)) is None:
            derived = self._derived[key] = {"metadata": version_metadata(self.secret, number)}
            if len(self.secret.versions) == 1:
                derived[OTHER_VERSIONS] = ()
            elif number == self.secret.current:
                derived[OTHER_VERSIONS] = _select_other_versions(self.secret, number)
        return Response(data={"data": data, "metadata": derived["metadata"].copy()}, derived=derived)


def _select_other_versions(secret: Secret, current: int) -> tuple[int, ...]:
    """Return each version with a transit key, or else one that shows whether a policy allows reads by number."""
    encrypted: list[int] = []
    others: list[int] = []
    for number, version in secret.versions.items():
        if number != current and not version.destroyed:
            (encrypted if version.key else others).append(number)
    return tuple(encrypted[: OTHER_VERSIONS_MAX + 1] or others[:1])


def new_secret(ctx: HandlerContext, created: datetime | None = None) -> Secret:
    """Return a new secret without versions. `created` defaults to now."""
    return Secret(id=ctx.random_bytes(SECRET_ID_BYTES).hex(), created=created or ctx.now, updated=ctx.now)


def metadata_key(ctx: HandlerContext) -> str:
    """Return the storage key of the metadata of the request's secret."""
    return f"meta/{ctx.fields['path']}"


def version_data_key(secret: Secret, number: int) -> str:
    """Return the storage key of a version's data."""
    return f"versions/{secret.id}/{number}"


def not_found() -> NotFound:
    """Return the error for a secret that does not exist."""
    return missing_secret()


def purge_protected() -> FailedPrecondition:
    """Return the error for a removal that purge protection forbids."""
    return FailedPrecondition(
        "the mount has purge protection: nothing can be permanently removed until its recovery window has passed",
        details=PROTECTED,
    )
