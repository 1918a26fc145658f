"""Handlers for `keys` and `config/keys`: create, read, configure, rotate, trim and delete keys."""

import base64
from typing import Any

from holdfast.core.plugin import Boolean, Duration, HandlerContext, Integer, Response, StorageView, Text
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.helpers.crypto.hsm import Hsm
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.plugin.internal.error_kinds import MISSING_PARAMETER
from holdfast.core.plugin.names import names_in
from holdfast.engines.transit import soft_delete, store
from holdfast.engines.transit.certificates import chain_pem
from holdfast.engines.transit.ciphers import signing_seed
from holdfast.engines.transit.encryption import CONTEXT
from holdfast.engines.transit.hsm import create_version
from holdfast.engines.transit.key_creation import create_key
from holdfast.engines.transit.key_rotation import rotate
from holdfast.engines.transit.key_types import (
    DEFAULT,
    HMAC_BYTES_MAX,
    HMAC_BYTES_MIN,
    NAMES,
    Family,
    TypeName,
    public_key_bytes,
    public_pem,
    type_of,
)
from holdfast.engines.transit.keyring import BackupEvent, Key, Version, check_period
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

VERSIONS_WARNING_THRESHOLD = 1000
"""Responses include a warning above this number of versions. The hard limit is `store.KEY_BYTES_MAX`."""

_CACHE_SIZE_MIN = 10
_TERRAFORM_ALIAS = "min_encryption_versoin"

TYPE = TypeName("The key type. Defaults to aes256-gcm96.", choices=NAMES)
PARAMETER_SET = Text("The parameter set: 44, 65 or 87 for ml-dsa; 768 or 1024 for ml-kem.", bytes_max=8)
DERIVED = Boolean("Enable key derivation: each request must send a context.", default=False)
EXPORTABLE = Boolean("Allow exporting the key material. Cannot be disabled once enabled.", default=False)
BACKUP = Boolean("Allow plaintext backups of the key. Cannot be disabled once enabled.", default=False)
AUTO_ROTATE = Duration("The interval of automatic rotation: at least an hour, or 0 to disable it.", default=0)

CREATE = {
    "type": TYPE,
    "parameter_set": PARAMETER_SET,
    "key_size": Integer(
        f"For type hmac: the key size, {HMAC_BYTES_MIN} to {HMAC_BYTES_MAX} bytes. Defaults to {HMAC_BYTES_MIN},"
        " except in Vault's API, which requires it.",
        default=0,
    ),
    "derived": DERIVED,
    "convergent_encryption": Boolean(
        "Produce the same ciphertext for the same plaintext and context. Requires derived.", default=False
    ),
    "exportable": EXPORTABLE,
    "allow_plaintext_backup": BACKUP,
    "auto_rotate_period": AUTO_ROTATE,
    "context": CONTEXT,
}
CONFIG = {
    "min_decryption_version": Integer("The oldest version that may decrypt and verify."),
    "min_encryption_version": Integer("The oldest version that may encrypt and sign. 0 sets no minimum."),
    _TERRAFORM_ALIAS: Integer(
        "An alias of min_encryption_version that Terraform's provider sends.", deprecated="min_encryption_version"
    ),
    "deletion_allowed": Boolean("Allow deleting the key.", null_value=False),
    "exportable": EXPORTABLE,
    "allow_plaintext_backup": BACKUP,
    "auto_rotate_period": Duration(AUTO_ROTATE.help),
    "version_ttl": Duration("The time after which new versions expire. 0 means never."),
    "rotation_policy": Metadata(
        "With auto_rotate_period and version_ttl: the periods as Azure clients see them. timeBeforeExpiry"
        " counts from the latest version's expiry, and notifyBeforeExpiry reports it in sys/attention.",
        count_max=3,
        bytes_max=256,
    ),
    "duplicates_dismissed_through": Integer(
        "The newest version that is a deliberate copy of another key's. sys/attention reports only later duplicates.",
        minimum=0,
    ),
}
TRIM = {"min_available_version": Integer("The oldest version to retain.", required=True)}
READ = {"context": CONTEXT}
UPSERT = {"disable_upsert": Boolean("Do not create a missing key on an encrypt request.")}
CACHE = {
    "size": Integer(
        f"The number of keys that Vault would cache: 0 for no limit, or at least {_CACHE_SIZE_MIN}. It is stored for"
        " compatibility and has no effect.",
        default=0,
    )
}


async def create(ctx: HandlerContext, view: StorageView) -> Response:
    """Create a key. An existing key is left unchanged."""
    data, name = ctx.data, ctx.fields["name"]
    kind = type_of(data["type"] or DEFAULT, data["parameter_set"])
    size = data["key_size"]
    if kind.family is not Family.HMAC and size:
        raise InvalidArgument("key_size is valid only for keys of type hmac", field="key_size")
    if kind.family is Family.HMAC:
        if ctx.vault_api and not size:
            raise InvalidArgument(
                f"key_size is missing: set {HMAC_BYTES_MIN} to {HMAC_BYTES_MAX}",
                field="key_size",
                details=MISSING_PARAMETER,
            )
        size = size or HMAC_BYTES_MIN
        if not HMAC_BYTES_MIN <= size <= HMAC_BYTES_MAX:
            raise InvalidArgument(f"key_size must be {HMAC_BYTES_MIN} to {HMAC_BYTES_MAX} bytes", field="key_size")
    period_s = check_period(data["auto_rotate_period"])
    if (existing := await store.find(view, name)) is not None:
        return await _key_response(view, name, existing, "a key with this name already exists and was not changed")
    key = await create_key(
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
    return await _key_response(view, name, key)


async def read(ctx: HandlerContext, view: StorageView) -> Response:
    """Return a key's configuration and version metadata."""
    key = await store.find(view, ctx.fields["name"])
    if key is None:
        raise NotFound("no key with this name exists")
    return await _key_response(view, ctx.fields["name"], key, context=ctx.data["context"])


async def read_configuration(ctx: HandlerContext, view: StorageView) -> Response:
    """Return the settings that `configure` changes."""
    return await _key_response(view, ctx.fields["name"], await store.load(view, ctx.fields["name"]))


async def list_keys(ctx: HandlerContext, view: StorageView) -> Response:
    """List the key names."""
    names, warnings = await names_in(ctx, view, store.KEYS)
    return Response(data={"keys": names}, warnings=warnings)


async def configure(ctx: HandlerContext, view: StorageView) -> Response:
    """Update a key's configuration."""
    name = ctx.fields["name"]
    key = await store.load(view, name)
    misspelt = ctx.data[_TERRAFORM_ALIAS]
    changes = ctx.data if misspelt is None else {**ctx.data, "min_encryption_version": misspelt}
    changed = key.with_config(changes)
    await store.save(view, name, key, changed, {})
    return await _key_response(view, name, changed)


async def rotate_now(hsm: Hsm, ctx: HandlerContext, view: StorageView) -> Response:
    """Rotate a key by generating a new version."""
    name = ctx.fields["name"]
    key = await store.load(view, name)

    async def describe(view: StorageView, rotated: Key) -> dict[str, Any]:
        return await _describe_key(view, name, rotated, b"")

    if key.in_hsm:
        return await create_version(hsm, ctx, view, key, key.kind, lambda rotated: rotated, describe)
    return await _key_response(view, name, await rotate(ctx, view, name, key))


async def trim(ctx: HandlerContext, view: StorageView) -> Response:
    """Permanently remove the oldest versions."""
    name = ctx.fields["name"]
    key = await store.load(view, name)
    trimmed = key.trimmed(ctx.data["min_available_version"])
    await soft_delete.check_may_destroy(ctx, view, name)
    await store.save(view, name, key, trimmed, {})
    return await _key_response(view, name, trimmed)


async def delete(ctx: HandlerContext, view: StorageView) -> Response:
    """Delete a key and all its versions, if deletion is allowed. That is permanent, except in an Azure vault."""
    name = ctx.fields["name"]
    key = await store.load(view, name)
    if not key.deletion_allowed:
        raise FailedPrecondition(
            "deletion is not allowed for this key, because its ciphertexts would become unreadable: set"
            " deletion_allowed in its configuration first"
        )
    await soft_delete.remove_or_retain(ctx, view, name, key)
    return Response()


async def read_config(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001  (the contract's form)
    """Return the configuration that applies to all keys of the mount."""
    return Response(data={"disable_upsert": await store.upsert_disabled(view)})


async def write_config(ctx: HandlerContext, view: StorageView) -> Response:
    """Update the configuration that applies to all keys of the mount."""
    if ctx.data["disable_upsert"] is not None:
        store.disable_upsert(view, ctx.data["disable_upsert"])
    return await read_config(ctx, view)


async def read_cache_config(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    """Return the stored cache size."""
    return Response(data={"size": await store.load_cache_size(view)})


async def write_cache_config(ctx: HandlerContext, view: StorageView) -> Response:
    """Store the cache size, and warn that a limit has no effect."""
    size = ctx.data["size"]
    if 0 < size < _CACHE_SIZE_MIN:
        raise InvalidArgument(f"size must be 0 or a value greater or equal to {_CACHE_SIZE_MIN}", field="size")
    store.save_cache_size(view, size)
    warning = "size has no effect: key metadata is held in the node's bounded cache, which all mounts share"
    return Response(data={"size": size}, warnings=(warning,) if size else ())


async def _key_response(view: StorageView, name: str, key: Key, *warnings: str, context: bytes = b"") -> Response:
    """Build the response for a key, adding a warning if it has too many versions."""
    if len(key.versions) > VERSIONS_WARNING_THRESHOLD:
        warnings += (
            f"the key has {len(key.versions)} versions, which slows every request down: trim the oldest versions",
        )
    return Response(data=await _describe_key(view, name, key, context), warnings=warnings)


async def _describe_key(view: StorageView, name: str, key: Key, context: bytes) -> dict[str, Any]:
    """Describe a key in Vault's response format. `context` is used to derive the public keys of a derived key."""
    kind = key.kind
    data: dict[str, Any] = {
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
        data["key_size"] = key.key_size
    if key.version_ttl_s:
        data["version_ttl"] = key.version_ttl_s
    if key.rotation_policy:
        data["rotation_policy"] = key.rotation_policy
    if key.duplicates_dismissed_through:
        data["duplicates_dismissed_through"] = key.duplicates_dismissed_through
    if kind.parameter_set:
        data["parameter_set"] = kind.parameter_set
    if key.imported:
        data["imported_key_allow_rotation"] = key.allow_rotation
    if key.backed_up:
        data["backup_info"] = _describe_backup_event(key.backed_up)
    if key.restored:
        data["restore_info"] = _describe_backup_event(key.restored)
    if key.derived:
        data |= {"kdf": "hkdf_sha256", "convergent_encryption": key.convergent}
        if key.counter_kdf:
            data |= dict.fromkeys(("kdf", "kdf_mode"), "hmac-sha256-counter")
        if key.convergent:
            data["convergent_encryption_version"] = -1  # the scheme is set per version
    if kind.family is not Family.HMAC:
        usable = {number: version for number, version in sorted(key.versions.items()) if number >= key.min_decryption}
        data["keys"] = {
            str(number): await _describe_version(view, key, number, version, context)
            if kind.has_public_key
            else _seconds(version)
            for number, version in usable.items()
        }
    return data


def _seconds(version: Version) -> int:
    return int(version.created.timestamp())


def _describe_backup_event(moment: BackupEvent) -> dict[str, Any]:
    return {"time": rfc3339(moment.time), "version": moment.version}


async def _describe_version(
    view: StorageView, key: Key, number: int, version: Version, context: bytes
) -> dict[str, Any]:
    kind, public = key.kind, version.public
    if key.derived:
        public = b""
        if context:
            public = public_key_bytes(kind, signing_seed(key, number, await store.material(view, key, number), context))
    text = base64.b64encode(public).decode() if kind.family is Family.ED25519 else public_pem(kind, public)
    return {
        "name": f"P-{kind.name.removeprefix('ecdsa-p').upper()}" if kind.family is Family.ECDSA else kind.name,
        "public_key": text,
        "certificate_chain": chain_pem(version.chain),
        "hybrid_public_key": "",
        "creation_time": rfc3339(version.created),
    }
