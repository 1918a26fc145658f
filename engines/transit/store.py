"""Storage of transit keys. The layout of the mount's view:

keys/<name>              the key's metadata (`keyring.Key`)
material/<id>/<version>  the secrets of a version (`keyring.Material`)
deleted/<name>           a soft-deleted key (`soft_delete.py`)
due/<hour>/<name>        an index of automatic rotations, by hours since the Unix epoch
due-backfill             the progress of checking that index once (`key_rotation.py`)
hsm-leftover/…           HSM objects to destroy (`core/plugin/helpers/crypto/hsm.py`)
config/no-upsert         present if an encrypt request must not create a missing key
config/cache             the value of Vault's cache-config (`CacheConfig`)
wrapping                 the private wrapping key for imports, generated on first use

All records of a key change atomically in one batch. Key ids are random, so a key that is re-created under the same name
never uses the previous key's material.
"""

from collections.abc import Mapping

import msgspec

from holdfast.core.plugin import MALFORMED, StorageView, records
from holdfast.core.plugin.attention import read_briefly
from holdfast.core.plugin.bad_records import MissingRecord, NewerRecord, undecodable
from holdfast.core.plugin.helpers.crypto.hsm import label_of, mark_for_destruction
from holdfast.core.plugin.helpers.hour_index import entry_at
from holdfast.core.plugin.helpers.mount_keys import load_adopted_keys
from holdfast.core.plugin.helpers.soft_delete import check_unprotected, rules
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.internal.needs import HsmKey
from holdfast.core.plugin.names import paced
from holdfast.engines.transit.keyring import Key, Material
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument

KEYS = "keys"
DELETED = "deleted"
DUE = "due"
_CONFIG = "config/no-upsert"
_CACHE = "config/cache"
_WRAPPING = "wrapping"

KEY_BYTES_MAX = 1024 * 1024
"""The maximum size of a key record: about 48,000 symmetric versions or 1,800 rsa-4096 versions."""

_DECODER = msgspec.msgpack.Decoder(Key)
_MATERIAL_DECODER = msgspec.msgpack.Decoder(Material)


class CacheConfig(msgspec.Struct, frozen=True, kw_only=True):
    """Vault's cache configuration, which is stored only to be read back."""

    format: int = 1
    size: int


async def find(view: StorageView, name: str) -> Key | None:
    """Return a key, or None if it does not exist."""
    return await view.parsed(f"{KEYS}/{name}", decode_key)


async def load(view: StorageView, name: str, kind: str = "encryption key") -> Key:
    """Return a key. Raises InvalidArgument if it does not exist, as Vault clients expect. kind: its noun in errors."""
    key = await find(view, name)
    if key is None:
        raise InvalidArgument(f"{kind} not found: create it at keys/<name>", field="name", details=MISSING_PREREQUISITE)
    return key


async def material(view: StorageView, key: Key, version: int) -> Material:
    """Return the secrets of a version. Raises FailedPrecondition if the version is in an HSM."""
    return _version_material(await view.get(_material_path(key, version)))


def _material_path(key: Key, version: int) -> str:
    if key.versions[version].hsm:
        raise FailedPrecondition("this key is in an HSM and never leaves it: use the HSM's own backup")
    return f"material/{key.id}/{version}"


def _version_material(record: bytes | None) -> Material:
    if record is None:
        raise MissingRecord("a key version has no key material")
    return _material(record)


async def all_material(view: StorageView, key: Key) -> dict[int, Material]:
    """Return the secrets of all versions. They change only with the key's record, so they are not preconditions."""
    secrets = {}
    async for number in paced(key.versions):
        secrets[number] = _version_material(await read_briefly(view, _material_path(key, number)))
    return secrets


async def wrapping_key(view: StorageView) -> bytes | None:
    """Return the private wrapping key for imports, or None if it has not been generated yet."""
    record = await view.get(_WRAPPING)
    return None if record is None else _material(record).key


async def unwrapping_keys(view: StorageView) -> list[bytes]:
    """Return the private wrapping key, if any, and those that were adopted from other histories."""
    stored = [await view.get(_WRAPPING), *await load_adopted_keys(view, _WRAPPING)]
    return [_material(record).key for record in stored if record is not None]


def save_wrapping_key(view: StorageView, key: bytes) -> None:
    """Store the private wrapping key for imports."""
    view.put(_WRAPPING, msgspec.msgpack.encode(Material(key=key, hmac_key=b"")))


def _material(record: bytes) -> Material:
    try:
        decoded = _MATERIAL_DECODER.decode(record)
    except MALFORMED:
        # Not chained: the cause may quote the record.
        raise undecodable("a key version", record) from None
    _check_format(decoded.format, record)
    return decoded


class MaterialCache:
    """A per-request cache of a key's material, by version."""

    def __init__(self, view: StorageView, key: Key) -> None:
        self._view = view
        self._key = key
        self._read: dict[int, Material] = {}

    async def of(self, version: int) -> Material:
        """Return the material of a version."""
        if version not in self._read:
            self._read[version] = await material(self._view, self._key, version)
        return self._read[version]


async def check_name_available(view: StorageView, name: str) -> None:
    """Raise AlreadyExists while a soft-deleted key has this name, since a new key would prevent its recovery."""
    if await view.get(f"{DELETED}/{name}") is not None:
        raise AlreadyExists("a deleted key has this name: recover it or purge it")


async def save(view: StorageView, name: str, before: Key | None, after: Key, secrets: Mapping[int, Material]) -> None:
    """Store an updated key and the material of its new versions, and delete the material of removed versions.

    Raises AlreadyExists for a new key with the name of a soft-deleted one, and FailedPrecondition for a change that
    an Azure vault forbids.
    """
    kept = before if before is not None and before.id == after.id else None
    if ways_out(after) - ways_out(kept) and (await rules(view)).azure_vault:
        raise FailedPrecondition(
            "the keys of an Azure vault cannot be made exportable, or restored from a plaintext backup: use"
            " sealed-backup/<name>, or another transit mount"
        )
    if before is not None and (kept is None or before.versions.keys() - after.versions.keys()):
        await check_unprotected(view)
    await _write(view, name, before, after, secrets)


async def reinstate(view: StorageView, name: str, key: Key, secrets: Mapping[int, Material]) -> None:
    """Store a key that this mount has had before, with the settings that it had. Raises AlreadyExists."""
    await _write(view, name, None, key, secrets)


def ways_out(key: Key | None) -> set[str]:
    """Return the enabled settings that let a key's material leave the mount."""
    return {name for name in ("exportable", "allow_plaintext_backup") if key is not None and getattr(key, name)}


async def _write(view: StorageView, name: str, before: Key | None, after: Key, secrets: Mapping[int, Material]) -> None:
    if before is None:
        await check_name_available(view, name)
    if after != before:
        record = msgspec.msgpack.encode(after)
        if len(record) > KEY_BYTES_MAX:
            raise FailedPrecondition("the key has reached its maximum number of versions: trim the oldest versions")
        view.put(f"{KEYS}/{name}", record)
    for version in _versions(before) - (after.versions.keys() if before and before.id == after.id else set()):
        assert before is not None, "it has versions"
        view.delete(f"material/{before.id}/{version}")
        if object_id := before.versions[version].hsm:
            mark_for_destruction(view, f"{label_of(before.id)}:{object_id.hex()}")
    for version, secret in secrets.items():
        view.put(f"material/{after.id}/{version}", msgspec.msgpack.encode(secret))
    _schedule(view, name, before, after)


async def remove(view: StorageView, name: str, key: Key) -> None:
    """Delete a key's record and its material. Raises FailedPrecondition under purge protection."""
    await check_unprotected(view)
    remove_metadata(view, name, key)
    remove_material(view, key)


def remove_metadata(view: StorageView, name: str, key: Key) -> None:
    """Delete a key's record but retain its material, so that `reinstate` can restore the key."""
    view.delete(f"{KEYS}/{name}")
    _schedule(view, name, key, None)


def remove_material(view: StorageView, key: Key) -> None:
    """Permanently delete the material of all versions of a key."""
    for number, version in key.versions.items():
        if version.hsm:  # a recovered key may have the same label
            mark_for_destruction(view, f"{label_of(key.id)}:{version.hsm.hex()}")
        else:
            view.delete(f"material/{key.id}/{number}")


async def upsert_disabled(view: StorageView) -> bool:
    """Return whether encrypt requests are prevented from creating missing keys."""
    return await view.get(_CONFIG) is not None


def disable_upsert(view: StorageView, disabled: bool) -> None:  # noqa: FBT001
    """Set whether encrypt requests are prevented from creating missing keys."""
    if disabled:
        view.put(_CONFIG, b"\x01")
    else:
        view.delete(_CONFIG)


async def load_cache_size(view: StorageView) -> int:
    """Return the size that was written to cache-config, or 0."""
    config = await records.find(view, _CACHE, CacheConfig)
    return config.size if config else 0


def save_cache_size(view: StorageView, size: int) -> None:
    """Store the size of cache-config."""
    records.save(view, _CACHE, CacheConfig(size=size))


def _schedule(view: StorageView, name: str, before: Key | None, after: Key | None) -> None:
    old, new = (entry_at(DUE, key.rotates_at, name) if key and key.rotates_at else "" for key in (before, after))
    if old == new:
        return
    if old:
        view.delete(old)
    if new:
        view.put(new, b"")


def _versions(key: Key | None) -> set[int]:
    return set() if key is None else set(key.versions)


def decode_key(record: bytes | None) -> Key | None:
    """Parse a key's record. Raises BadRecord."""
    if record is None:
        return None
    try:
        key = _DECODER.decode(record)
        _check_format(key.format, record)
        _ = key.kind, key.versions[key.latest]
    except (*MALFORMED, KeyError):
        raise undecodable("a key's record", record) from None
    return key


# Every operation needs the key, so it stays cached after a year of hourly rotations.
vars(decode_key).update(bytes_max=256 * 1024, expansion=10)


def _check_format(number: int, record: bytes) -> None:
    if number != 1:
        raise NewerRecord(f"a key has the unsupported format {number}: upgrade this node", record)


def hsm_keys(key: Key) -> list[HsmKey]:
    """Return the HSM objects of a key's versions."""
    return [HsmKey(label_of(key.id), version.hsm) for version in key.versions.values() if version.hsm]
