"""Handlers for key import (BYOK) and for plaintext backup and restore.

Imported keys use Vault's wrapping format: a 32-byte AES key, encrypted with RSA-OAEP for the mount's 4096-bit wrapping
key, followed by the target key, wrapped with that AES key (AES-KWP, RFC 5649).
"""

from collections.abc import Mapping
from dataclasses import replace
from typing import Any

import msgspec
from cryptography.hazmat.primitives import hashes, keywrap
from cryptography.hazmat.primitives.asymmetric import padding

from holdfast.core.plugin import Base64, Boolean, HandlerContext, Integer, Response, StorageView, Text
from holdfast.core.plugin.fields import NotNull
from holdfast.core.plugin.helpers.crypto.hsm import Hsm, InHsm
from holdfast.core.plugin.internal.error_kinds import MISSING_PARAMETER, UNDECODABLE, UNSUITABLE_KEY
from holdfast.core.plugin.presentation import Format
from holdfast.engines.transit import backup_format as backup
from holdfast.engines.transit import effects, store
from holdfast.engines.transit.deferred import deferred, used
from holdfast.engines.transit.encryption import CONTEXT
from holdfast.engines.transit.hsm import create_version as make_in_hsm
from holdfast.engines.transit.key_creation import check_restorable, imported_version, new_id
from holdfast.engines.transit.key_types import (
    DEFAULT,
    TYPES,
    Family,
    KeyType,
    new_secret,
    private_key,
    public_key_bytes,
    public_pem,
    read_private,
    read_public,
    type_of,
)
from holdfast.engines.transit.keyring import BackupEvent, Key, Material, Version, check_period
from holdfast.engines.transit.keys import AUTO_ROTATE, BACKUP, DERIVED, EXPORTABLE, PARAMETER_SET, TYPE
from holdfast.engines.transit.limits import BACKUP_BYTES_MAX, warn_of_backup_size
from holdfast.engines.transit.soft_delete import check_may_destroy
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument

_WRAPPING_TYPE = TYPES["rsa-4096"]
AES_BYTES = 32
_HASHES = {"sha1": hashes.SHA1, **{f"sha{bits}": getattr(hashes, f"SHA{bits}") for bits in (224, 256, 384, 512)}}

_MATERIAL = {
    "ciphertext": Base64(
        "The key to import, wrapped with the public key from `wrapping_key`.", bytes_max=16 * 1024, secret=True
    ),
    "public_key": Text(
        "A public key in PEM, instead of ciphertext.", bytes_max=16 * 1024, value_format=Format.MULTILINE
    ),
    "hash_function": Text(
        "The hash function of RSA-OAEP. Defaults to SHA256.", bytes_max=16, default=None, null_value=""
    ),
}
IMPORT = {
    **_MATERIAL,
    "type": replace(TYPE, null_value=NotNull()),
    "parameter_set": PARAMETER_SET,
    "derived": DERIVED,
    "exportable": EXPORTABLE,
    "allow_plaintext_backup": BACKUP,
    "allow_rotation": Boolean("Allow rotating the imported key in Holdfast.", default=False),
    "auto_rotate_period": AUTO_ROTATE,
    "context": CONTEXT,
    "hsm": InHsm("Store the key in the HSM, which it never leaves.", default=False),
}
IMPORT_VERSION = {
    **_MATERIAL,
    "version": Integer("An existing version that has only a public key, to add the private key to.", default=0),
}
VAULT_IMPORT_VERSION = deferred(IMPORT_VERSION, "ciphertext")
_COUNTER_MODE_WARNING = (
    "do not restore this backup in a Vault after 1.19.0, which may switch the key to HKDF at its next restart and then"
    " cannot decrypt its data: use the migration's rollback instead"
)
RESTORE = {
    "backup": Text(
        f"The value that backup/<name> returned in Holdfast or Vault, of at most {BACKUP_BYTES_MAX:,} bytes.",
        bytes_max=BACKUP_BYTES_MAX,
        required=True,
        secret=True,
    ),
    "force": Boolean("Replace an existing key with the same name.", default=False),
}


async def wrapping_key(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the public wrapping key for imports, generating the key pair on first use."""
    key = await store.wrapping_key(view)
    if key is None:
        key = await new_secret(_WRAPPING_TYPE, ctx.random_bytes, ctx.generate, 0)
        store.save_wrapping_key(view, key)
    return Response(data={"public_key": public_pem(_WRAPPING_TYPE, public_key_bytes(_WRAPPING_TYPE, key))})


async def import_key(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Create a key from externally generated material."""
    data, name = ctx.data, ctx.fields["name"]
    kind = type_of((data["type"] or DEFAULT).lower(), data["parameter_set"])
    if await store.find(view, name) is not None:
        raise AlreadyExists(
            "a key with this name already exists: use import_version to add a version to an imported key", field="name"
        )
    if data["derived"] and not kind.derives:
        raise InvalidArgument(f"a key of type {kind.name} does not support key derivation", field="derived")
    if data["auto_rotate_period"] and not data["allow_rotation"]:
        raise InvalidArgument("auto_rotate_period requires allow_rotation", field="auto_rotate_period")
    if data["hsm"] and (data["derived"] or data["exportable"] or data["allow_plaintext_backup"]):
        raise InvalidArgument(
            "a key in the HSM supports none of derived, exportable and allow_plaintext_backup", field="hsm"
        )
    version, secret = await _version_from_request(ctx, view, kind)
    rotation = {"allow_rotation": data["allow_rotation"], "auto_rotate_s": check_period(data["auto_rotate_period"])}
    if data["hsm"]:
        return await _import_into_hsm(hsm, ctx, view, None, kind, secret, rotation)
    key = Key(
        id=new_id(ctx),
        type=kind.name,
        latest=1,
        versions={1: version},
        key_size=len(secret.key) if kind.family is Family.HMAC else 0,
        derived=data["derived"],
        exportable=data["exportable"],
        allow_plaintext_backup=data["allow_plaintext_backup"],
        imported=True,
        **rotation,
    )
    check_restorable(key)
    await store.save(view, name, None, key, {1: secret})
    return Response()


async def import_version(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Import a new version of an imported key, or add the private key to a version that has only a public key."""
    name = ctx.fields["name"]
    key = await store.load(view, name)
    if not key.imported:
        raise FailedPrecondition(
            "this key's latest version was generated, not imported: rotate the key instead", details=UNSUITABLE_KEY
        )
    version, secret = await _version_from_request(ctx, view, key.kind)
    if key.in_hsm:
        return await _import_into_hsm(hsm, ctx, view, key, key.kind, secret, {})
    number = ctx.data["version"]
    latest = key.versions[key.latest]
    adds_unrelated_key = ctx.vault_api and latest.public != version.public
    if not number and version.has_private and not latest.has_private and not adds_unrelated_key:
        number = key.latest
    if number:
        existing = key.versions.get(number)
        if existing is None or existing.has_private or existing.public != version.public or not version.has_private:
            raise InvalidArgument(
                "version must name a version that has only a public key, and the imported private key must match it",
                field="version",
            )
        secret = msgspec.structs.replace(secret, hmac_key=(await store.material(view, key, number)).hmac_key)
        versions = {**key.versions, number: msgspec.structs.replace(existing, has_private=True)}
        changed = msgspec.structs.replace(key, versions=versions)
    else:
        changed = key.with_version(version, imported=True)
    check_restorable(changed)
    await store.save(view, name, key, changed, {number or changed.latest: secret})
    return Response()


async def _import_into_hsm(
    hsm: Hsm,
    ctx: HandlerContext,
    view: StorageView,
    before: Key | None,
    kind: KeyType,
    secret: Material,
    settings: Mapping[str, Any],
) -> Response:
    """Import a version into the HSM. `settings` are fields to set on the key."""
    if not secret.key or ctx.data.get("version"):
        raise InvalidArgument(
            "the HSM does not store a public key without its private key: send the private key", field="ciphertext"
        )

    def changed(key: Key) -> Key:
        return msgspec.structs.replace(key, **settings)

    return await make_in_hsm(hsm, ctx, view, before, kind, changed, private=secret.key)


async def _version_from_request(ctx: HandlerContext, view: StorageView, kind: KeyType) -> tuple[Version, Material]:
    """Build a version from the wrapped key or the public key in the request."""
    wrapped, pem = used(ctx.data["ciphertext"]), ctx.data["public_key"]
    if wrapped is None:
        if not pem:
            raise InvalidArgument(
                "send the wrapped key as ciphertext, or a public_key", field="ciphertext", details=MISSING_PARAMETER
            )
        public = Version(created=ctx.now, public=read_public(kind, pem), has_private=False)
        return public, Material(key=b"", hmac_key=ctx.random_bytes(AES_BYTES))
    hashed = _HASHES.get((ctx.data["hash_function"] or "sha256").lower().replace("-", ""))
    if hashed is None or (ctx.vault_api and ctx.data["hash_function"] == ""):
        raise InvalidArgument(f"hash_function must be one of {', '.join(_HASHES).upper()}", field="hash_function")
    unwrapped: bytes | None = None
    for wrapping in await store.unwrapping_keys(view):
        unwrapped = await ctx.compute(_unwrap_key, wrapping, wrapped, hashed)
        if unwrapped is not None:
            break
    if unwrapped is None:
        raise InvalidArgument(
            "ciphertext cannot be decrypted: send a 32-byte AES key, encrypted with RSA-OAEP for this mount's"
            " wrapping_key using hash_function, followed by the target key, wrapped with that AES key using"
            " AES-KWP",
            field="ciphertext",
            details=UNDECODABLE,
        )
    return imported_version(ctx, kind, await ctx.compute(read_private, kind, unwrapped))


def _unwrap_key(wrapping: bytes, wrapped: bytes, hashed: Any) -> bytes | None:
    """Unwrap an imported key. Return None if decryption fails."""
    length = _WRAPPING_TYPE.size // 8
    key = private_key(_WRAPPING_TYPE, wrapping)
    try:
        aes_key = key.decrypt(wrapped[:length], padding.OAEP(padding.MGF1(hashed()), hashed(), label=None))
        return keywrap.aes_key_unwrap_with_padding(aes_key, wrapped[length:]) if len(aes_key) == AES_BYTES else None
    except ValueError, keywrap.InvalidUnwrap:
        return None


async def back_up(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a plaintext backup of a key with all its versions and settings."""
    name = ctx.fields["name"]
    key = await store.load(view, name)
    if not (key.exportable and key.allow_plaintext_backup):
        raise FailedPrecondition(
            "this key cannot be backed up: set exportable and allow_plaintext_backup in its configuration,"
            " which cannot be undone",
            details=UNSUITABLE_KEY,
        )
    changed = msgspec.structs.replace(key, backed_up=BackupEvent(ctx.now, key.latest))
    await store.save(view, name, key, changed, {})
    secrets = await store.all_material(view, key)
    text = backup.encode_backup(name, changed, secrets)
    warnings = warn_of_backup_size(text, len(secrets))
    if key.counter_kdf and key.imported:
        warnings += (_COUNTER_MODE_WARNING,)
    return Response(data={"backup": text}, warnings=warnings)


async def restore(ctx: HandlerContext, view: StorageView) -> Response:
    """Restore a key from a backup created by Holdfast or Vault."""
    original_name, key, secrets = await ctx.compute(backup.decode_backup, ctx.data["backup"], new_id(ctx))
    name = ctx.fields.get("name") or original_name
    if not name or "/" in name or name in (".", "..") or not name.isprintable():
        raise InvalidArgument(
            "the key name in the backup is not valid in Holdfast: restore it at restore/<name>", field="backup"
        )
    if "name" not in ctx.fields:
        await ctx.authorize(effects.RESTORE, {"name": name}, implied={"force": True} if ctx.data["force"] else {})
    before = await store.find(view, name)
    if before is not None and not ctx.data["force"]:
        raise AlreadyExists(
            "a key with this name already exists: restore it under another name, or set force to replace it",
            field="name",
        )
    if before is not None:
        await check_may_destroy(ctx, view, name)
    check_restorable(key)
    key = msgspec.structs.replace(key, restored=BackupEvent(ctx.now, key.latest))
    await store.save(view, name, before, key, secrets)
    return Response()
