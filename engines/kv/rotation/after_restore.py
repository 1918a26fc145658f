"""Lets a restore keep the value that a rotator has set since the snapshot, and its repair test and serve that again."""

from collections.abc import Sequence
from datetime import datetime
from functools import partial

from msgspec import UNSET, UnsetType
from msgspec.structs import replace

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.external_state import RotatedRecords, SeparatePassword
from holdfast.core.plugin.helpers.credentials import intents
from holdfast.core.plugin.records import find
from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.kv import effects, records
from holdfast.engines.kv.attention import secret_subject
from holdfast.engines.kv.attribution import ROTATION, with_actors
from holdfast.engines.kv.resource_policy import check_policy_for_everyone, load_policy
from holdfast.engines.kv.rotation import databases
from holdfast.engines.kv.rotation.rotators import DATABASES, HTTP, find_rotator
from holdfast.engines.kv.rotation.state import FOLDER, Rotation, save_rotation, start_fields
from holdfast.engines.kv.rotation.transit_keys import digest_of
from holdfast.engines.kv.secret import Secret
from holdfast.engines.kv.stages import PENDING
from holdfast.engines.kv.timeline import with_move
from holdfast.engines.kv.transit_encryption import KEY_ERRORS, transit_decrypt
from holdfast.engines.kv.versions import Version
from holdfast.proto.errors import FailedPrecondition, PermissionDenied


class RotationWithValues(Rotation, frozen=True, kw_only=True):
    """A rotation as a restore's finding holds it."""

    metadata: bytes = b""
    policy: bytes | None = None
    data: dict[int, bytes] | UnsetType = UNSET
    """The stored data of the current and then of the pending version, if they were readable."""


def declare_rotated_secrets(drivers: databases.Databases | None) -> RotatedRecords[RotationWithValues]:
    """Describe the secrets that a rotator changes."""
    return RotatedRecords(
        path=f"{FOLDER}/",
        record_type=RotationWithValues,
        subject=lambda _secret_id, rotation: secret_subject(rotation.path),
        password=lambda rotation: str(rotation.rotated or ""),
        pending=lambda rotation: rotation.version_id,
        rotated_at=lambda rotation: rotation.rotated,
        separate=SeparatePassword(
            complete=_with_values,
            list_candidates=_list_versions,
            adopt=_adopt,
            log_in=partial(_log_in, drivers),
            start_rotation=_start_rotation,
        ),
    )


async def _with_values(
    view: StorageView, secret_id: str, rotation: RotationWithValues, now: datetime
) -> RotationWithValues:
    secret = records.decode_secret(await view.get(f"meta/{rotation.path}"))
    if secret is None or secret.id != secret_id or secret.deleted is not None:
        return replace(rotation, data={})
    data = {}
    for number in filter(None, (secret.current, secret.number_of(rotation.version_id))):
        if secret.readable(number, now) and not secret.versions[number].attributes.disabled:
            data[number] = await view.get(records.version_data_key(secret, number))
    stored = {number: record for number, record in data.items() if record is not None}
    return replace(rotation, metadata=secret.encode(), policy=await load_policy(view, secret), data=stored)


def _list_versions(rotation: RotationWithValues) -> Sequence[int] | None:
    return None if rotation.data is UNSET else list(rotation.data)


async def _adopt(
    ctx: HandlerContext, view: StorageView, secret_id: str, newer: RotationWithValues, number: int
) -> bool:
    """Write a replaced version as the current one, unless that or a later one is served."""
    replaced = records.decode_secret(newer.metadata)
    assert replaced is not None, "it was stored with the data"
    assert newer.data is not UNSET, "it has candidates"
    version = replaced.versions[number]
    stored = await find(view, f"{FOLDER}/{secret_id}", Rotation)
    rotation = stored or Rotation(**{name: getattr(newer, name) for name in Rotation.__struct_fields__})
    secret = await _find_served(ctx, view, secret_id, rotation.path)
    served = None if secret is None else secret.version(0)
    is_outdated = served is None or served.created < version.created
    if is_outdated:
        await _check_key(ctx, version.key, newer.data[number])
        written = secret or _recreate(view, replaced, newer.policy)
        await _write_version(ctx, view, rotation.path, written, version, newer.data[number])
    if is_outdated or stored is None:
        rotated = max(newer.rotated, version.created.timestamp())
        finished = replace(rotation, rotated=rotated, version_id="", step=0, tries=0, problem="")
        save_rotation(view, secret_id, stored, replace(finished, due=finished.next(ctx.now.timestamp())))
    return is_outdated


async def _find_served(ctx: HandlerContext, view: StorageView, secret_id: str, path: str) -> Secret | None:
    """Return the secret, or None if its path is free. Raises FailedPrecondition if it cannot be written."""
    secret = records.decode_secret(await view.get(f"meta/{path}"))
    if secret is None and ctx.options.get("version") == "1":
        raise FailedPrecondition("its mount has no versions: run `holdfast kv enable-versioning` first")
    if secret is None and await view.list(f"versions/{secret_id}", limit=1):
        raise FailedPrecondition(f"it was moved after the snapshot: move it to {path} again")
    if secret is not None and secret.id != secret_id:
        raise FailedPrecondition("another secret has its path: move or purge that one first")
    if secret is not None and secret.deleted is not None:
        raise FailedPrecondition("the secret is deleted: recover it first")
    return secret


async def _check_key(ctx: HandlerContext, key: str, data: bytes) -> None:
    """Raise FailedPrecondition unless a version is readable, so that it never replaces one that is."""
    try:
        await transit_decrypt(ctx.subrequest, key, data)
    except PermissionDenied:
        raise FailedPrecondition(f"the newer value is encrypted: use a token that may decrypt with {key}") from None
    except KEY_ERRORS as error:
        raise FailedPrecondition(
            f"the newer value cannot be decrypted ({error.message}): add -adopt-keys, or enable that version of {key}"
        ) from None


def _recreate(view: StorageView, replaced: Secret, policy: bytes | None) -> Secret:
    """Store the resource policy of a secret that the snapshot lacks, and return that secret without versions."""
    if policy is not None:
        view.put(f"policy/{replaced.id}", policy)
    return replace(
        replaced, newest=0, oldest=0, versions={}, stages={}, attribution=UNSET, moves=UNSET, moves_since=UNSET
    )


async def _write_version(
    ctx: HandlerContext, view: StorageView, path: str, secret: Secret, version: Version, data: bytes
) -> None:
    """Add a version as the current one, and end the secret's unfinished rotation."""
    before = records.decode_secret(await view.get(f"meta/{path}"))
    await check_policy_for_everyone(view, secret, effects.WRITE)
    if (pending := secret.labels().get(PENDING)) is not None:
        secret = secret.with_label(PENDING, None, pending)
    settings = await records.read_settings(view)
    name = version.name if secret.number_of(version.name) is None else ""
    after, dropped = secret.with_promise("").with_new_version(
        ctx.now, settings, name=name, form=version.form, attributes=version.attributes
    )
    after = with_actors(after.with_version_key(after.newest, version.key), ROTATION, {after.newest: ROTATION}, {})
    await records.put_metadata(view, path, before, with_move(before, after, ctx.now))
    view.put(records.version_data_key(after, after.newest), data)
    await records.prune(view, path, secret, dropped, settings, ctx.now)


async def _log_in(
    drivers: databases.Databases | None, ctx: HandlerContext, view: StorageView, rotation: Rotation, until: Deadline
) -> None:
    """Test the current value. One from a rotator of the type `password` is set in no other system."""
    rotator = await find_rotator(view, rotation.rotator)
    if rotator.type == HTTP:
        raise FailedPrecondition("an HTTP rotator's test may not log in")
    if rotator.type not in DATABASES:
        return
    if drivers is None:
        raise FailedPrecondition("this node was installed without database support")
    secret = records.decode_secret(await view.get(f"meta/{rotation.path}"))
    if secret is None or not secret.current or not secret.readable(secret.current, ctx.now):
        raise FailedPrecondition("the secret has no current value")
    if secret.versions[secret.current].key and rotation.rotator_digest != digest_of(rotator):
        raise FailedPrecondition("its rotator has changed, and so may not use the transit key")
    await databases.log_in(drivers, rotator, await records.read_version(ctx, view, secret, secret.current), until)


async def _start_rotation(ctx: HandlerContext, view: StorageView, secret_id: str) -> None:
    rotation = await find(view, f"{FOLDER}/{secret_id}", Rotation)
    assert rotation is not None, "its login was tested"
    secret = await _find_served(ctx, view, secret_id, rotation.path)
    if secret is None or rotation.version_id:
        return
    version_id = ctx.random_bytes(16).hex()
    started = replace(rotation, **start_fields(rotation, secret, version_id, ctx.now.timestamp()))
    await records.put_metadata(view, rotation.path, secret, secret.with_promise(version_id))
    await intents.mark_current(view, f"{FOLDER}/{secret_id}")
    save_rotation(view, secret_id, rotation, started)
