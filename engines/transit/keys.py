"""Requests about keys: making, reading, configuring, rotating, trimming and deleting them."""

from __future__ import annotations

import base64
from typing import Any

from holdfast.core.plugin import Boolean, Duration, HandlerContext, Integer, Response, StorageView, Text
from holdfast.core.plugin.helpers.soft_delete import check_unprotected
from holdfast.core.plugin.names import names_in
from holdfast.core.plugin.times import rfc3339
from holdfast.engines.transit import store
from holdfast.engines.transit.certificates import chain_pem
from holdfast.engines.transit.ciphers import signing_seed
from holdfast.engines.transit.encryption import CONTEXT
from holdfast.engines.transit.key_types import (
    DEFAULT,
    HMAC_BYTES_MAX,
    HMAC_BYTES_MIN,
    NAMES,
    Family,
    public_of,
    public_pem,
    type_of,
)
from holdfast.engines.transit.keyring import Key, Moment, Version, check_period
from holdfast.engines.transit.making import make, rotate
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

VERSIONS_GOOD = 1000
"""A key that has more says so. It is refused more when its record is full (`store.KEY_BYTES_MAX`)."""

_TERRAFORMS = "min_encryption_versoin"

TYPE = Text("aes256-gcm96 by default.", choices=NAMES)
PARAMETER_SET = Text("Of ml-dsa: 44, 65 or 87; of ml-kem: 768 or 1024.", bytes_max=8)
DERIVED = Boolean("Whether a key is derived for each context.", default=False)
EXPORTABLE = Boolean("Whether its secrets can be read; cannot be taken back.", default=False)
BACKUP = Boolean("Whether it can be backed up in plaintext; cannot be taken back.", default=False)
AUTO_ROTATE = Duration("After which time a version is followed by a new one; an hour or more, 0 for never.", default=0)

CREATE = {
    "type": TYPE,
    "parameter_set": PARAMETER_SET,
    "key_size": Integer(
        f"Of the type hmac: {HMAC_BYTES_MIN} to {HMAC_BYTES_MAX} bytes; {HMAC_BYTES_MIN} by default.", default=0
    ),
    "derived": DERIVED,
    "convergent_encryption": Boolean(
        "Whether the same plaintext and context give the same ciphertext. Needs derived.", default=False
    ),
    "exportable": EXPORTABLE,
    "allow_plaintext_backup": BACKUP,
    "auto_rotate_period": AUTO_ROTATE,
    "context": CONTEXT,
}
CONFIG = {
    "min_decryption_version": Integer("The oldest version that decrypts and verifies."),
    "min_encryption_version": Integer("The oldest version that encrypts and signs; 0 for the newest alone."),
    _TERRAFORMS: Integer("The same, as Terraform's provider writes it.", deprecated="min_encryption_version"),
    "deletion_allowed": Boolean("Whether the key can be deleted."),
    "exportable": EXPORTABLE,
    "allow_plaintext_backup": BACKUP,
    "auto_rotate_period": Duration(AUTO_ROTATE.help),
    "version_ttl": Duration("After which time versions that are made from now on expire; 0 for never."),
}
TRIM = {"min_available_version": Integer("The oldest version that is left.", required=True)}
READ = {"context": CONTEXT}
UPSERT = {"disable_upsert": Boolean("Whether encrypting under a name that has no key makes none.")}


async def create(ctx: HandlerContext, view: StorageView) -> Response:
    """Make a key; one that is there stays as it is."""
    data, name = ctx.data, ctx.fields["name"]
    kind = type_of(data["type"] or DEFAULT, data["parameter_set"])
    size = data["key_size"]
    if kind.family is not Family.HMAC and size:
        raise InvalidArgument("only keys of the type hmac have a key_size", field="key_size")
    if kind.family is Family.HMAC:
        size = size or HMAC_BYTES_MIN
        if not HMAC_BYTES_MIN <= size <= HMAC_BYTES_MAX:
            raise InvalidArgument(f"key_size must be {HMAC_BYTES_MIN} to {HMAC_BYTES_MAX} bytes", field="key_size")
    period_s = check_period(data["auto_rotate_period"])
    if (there := await store.find(view, name)) is not None:
        return await _answer(view, name, there, "there is a key of this name: it stays")
    key = await make(
        ctx,
        view,
        name,
        kind,
        derived=data["derived"],
        convergent=data["convergent_encryption"],
        key_size=size,
        exportable=data["exportable"],
        allow_plaintext_backup=data["allow_plaintext_backup"],
        auto_rotate_s=period_s,
    )
    return await _answer(view, name, key)


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """A key's settings, and what may be known of its versions."""
    key = await store.find(view, ctx.fields["name"])
    if key is None:
        raise NotFound("there is no key of this name")
    return await _answer(view, ctx.fields["name"], key, context=ctx.data["context"])


async def listed(ctx: HandlerContext, view: StorageView) -> Response:
    """The names of the keys."""
    names, warnings = await names_in(ctx, view, store.KEYS)
    return Response(data={"keys": names}, warnings=warnings)


async def configure(ctx: HandlerContext, view: StorageView) -> Response:
    """Change a key's settings."""
    name = ctx.fields["name"]
    key = await store.load(view, name)
    misspelt = ctx.data[_TERRAFORMS]
    changes = ctx.data if misspelt is None else {**ctx.data, "min_encryption_version": misspelt}
    changed = key.with_config(changes)
    store.save(view, name, key, changed, {})
    return await _answer(view, name, changed)


async def rotate_now(ctx: HandlerContext, view: StorageView) -> Response:
    """Make a new version."""
    name = ctx.fields["name"]
    key = await rotate(ctx, view, name, await store.load(view, name))
    return await _answer(view, name, key)


async def trim(ctx: HandlerContext, view: StorageView) -> Response:
    """Remove the oldest versions for good."""
    name = ctx.fields["name"]
    key = await store.load(view, name)
    trimmed = key.trimmed(ctx.data["min_available_version"])
    await check_unprotected(view)
    store.save(view, name, key, trimmed, {})
    return await _answer(view, name, trimmed)


async def delete(ctx: HandlerContext, view: StorageView) -> Response:
    """Remove a key and all its versions, if that is allowed."""
    name = ctx.fields["name"]
    key = await store.load(view, name)
    if not key.deletion_allowed:
        raise FailedPrecondition(
            "this key may not be deleted, for what it encrypted would be lost: set deletion_allowed in its config first"
        )
    await check_unprotected(view)
    store.remove(view, name, key)
    return Response()


async def read_config(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    """What holds for all keys of the mount."""
    return Response(data={"disable_upsert": await store.upsert_disabled(view)})


async def write_config(ctx: HandlerContext, view: StorageView) -> Response:
    """Change that."""
    if ctx.data["disable_upsert"] is not None:
        store.disable_upsert(view, ctx.data["disable_upsert"])
    return await read_config(ctx, view)


async def _answer(view: StorageView, name: str, key: Key, *warnings: str, context: bytes = b"") -> Response:
    """A key, and what its owner should know."""
    if len(key.versions) > VERSIONS_GOOD:
        warnings += (f"the key has {len(key.versions)} versions, which every request reads: trim the oldest ones",)
    return Response(data=await _shown(view, name, key, context), warnings=warnings)


async def _shown(view: StorageView, name: str, key: Key, context: bytes) -> dict[str, Any]:
    """A key as Vault shows it. context: what the public keys are derived for."""
    kind = key.kind
    found: dict[str, Any] = {
        "name": name,
        "type": kind.api_name,
        "derived": key.derived,
        "deletion_allowed": key.deletion_allowed,
        "min_available_version": key.min_available,
        "min_decryption_version": key.min_decryption,
        "min_encryption_version": key.min_encryption,
        "latest_version": key.latest,
        "exportable": key.exportable,
        "allow_plaintext_backup": key.allow_plaintext_backup,
        "supports_encryption": kind.encrypts,
        "supports_decryption": kind.encrypts,
        "supports_signing": kind.signs,
        "supports_derivation": kind.derives,
        "auto_rotate_period": key.auto_rotate_s,
        "imported_key": key.imported,
    }
    if key.key_size:
        found["key_size"] = key.key_size
    if key.version_ttl_s:
        found["version_ttl"] = key.version_ttl_s
    if kind.parameter_set:
        found["parameter_set"] = kind.parameter_set
    if key.imported:
        found["imported_key_allow_rotation"] = key.allow_rotation
    if key.backed_up:
        found["backup_info"] = _moment(key.backed_up)
    if key.restored:
        found["restore_info"] = _moment(key.restored)
    if key.derived:
        found |= {"kdf": "hkdf_sha256", "convergent_encryption": key.convergent}
        if key.convergent:
            found["convergent_encryption_version"] = -1  # it is each version's own
    if kind.family is not Family.HMAC:
        usable = {number: one for number, one in sorted(key.versions.items()) if number >= key.min_decryption}
        found["keys"] = {
            str(number): await _version(view, key, number, one, context) if kind.has_public_key else _seconds(one)
            for number, one in usable.items()
        }
    return found


def _seconds(version: Version) -> int:
    return int(version.created.timestamp())


def _moment(moment: Moment) -> dict[str, Any]:
    return {"time": rfc3339(moment.time), "version": moment.version}


async def _version(view: StorageView, key: Key, number: int, version: Version, context: bytes) -> dict[str, Any]:
    kind, public = key.kind, version.public
    if key.derived:
        public = b""
        if context:
            public = public_of(kind, signing_seed(key, number, await store.material(view, key, number), context))
    text = base64.b64encode(public).decode() if kind.family is Family.ED25519 else public_pem(kind, public)
    return {
        "name": f"P-{kind.name.removeprefix('ecdsa-p').upper()}" if kind.family is Family.ECDSA else kind.name,
        "public_key": text,
        "certificate_chain": chain_pem(version.chain),
        "hybrid_public_key": "",
        "creation_time": rfc3339(version.created),
    }
