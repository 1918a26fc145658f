"""Where a key stands in the mount's view:

keys/<name>              what may be known of it (`keyring.Key`)
material/<id>/<version>  the secrets of a version (`keyring.Material`)
deleted/<name>           a key that was deleted and can be brought back (`recovery.py`)
due/<hour>/<name>        there when it is to be rotated by itself in that hour, counted from 1970
hsm-leftover/…           what is to be destroyed in the hardware security module (`core/plugin/helpers/crypto/hsm.py`)
config/no-upsert         there when encrypting under a name that has no key makes none
wrapping                 the private key that what is imported is wrapped for, once it was asked for

All of a key changes in one batch. A key's id is random, so that one made anew under an old name never meets the old
one's.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import datetime

import msgspec

from holdfast.core.plugin import MALFORMED, StorageView
from holdfast.core.plugin.helpers.crypto.hsm import label_of, mark_for_destruction
from holdfast.engines.transit.keyring import Key, Material
from holdfast.proto.errors import Corruption, FailedPrecondition, InvalidArgument

KEYS = "keys"
DUE = "due"
_CONFIG = "config/no-upsert"
_WRAPPING = "wrapping"

KEY_BYTES_MAX = 1024 * 1024
"""The largest record of a key: some 48,000 symmetric versions, or 1,800 of rsa-4096."""

_DECODER = msgspec.msgpack.Decoder(Key)
_MATERIAL_DECODER = msgspec.msgpack.Decoder(Material)


async def find(view: StorageView, name: str) -> Key | None:
    """A key, if there is one."""
    return await view.parsed(f"{KEYS}/{name}", _parse)


async def load(view: StorageView, name: str) -> Key:
    """A key that a request needs. Raises InvalidArgument, which is how Vault's clients know it."""
    key = await find(view, name)
    if key is None:
        raise InvalidArgument("no key with this name exists: create it at keys/<name>", field="name")
    return key


async def material(view: StorageView, key: Key, version: int) -> Material:
    """The secrets of a version. Raises FailedPrecondition for one that is in a hardware security module."""
    if key.versions[version].hsm:
        raise FailedPrecondition("this key is in an HSM and never leaves it: use the HSM's own backup")
    record = await view.get(f"material/{key.id}/{version}")
    if record is None:
        raise Corruption("a key version has no key material: restore this node from its peers")
    return _material(record)


async def wrapping_key(view: StorageView) -> bytes | None:
    """The private key that what is imported is wrapped for; None before it was asked for."""
    record = await view.get(_WRAPPING)
    return None if record is None else _material(record).key


def save_wrapping_key(view: StorageView, key: bytes) -> None:
    """Store that."""
    view.put(_WRAPPING, msgspec.msgpack.encode(Material(key=key, hmac_key=b"")))


def _material(record: bytes) -> Material:
    try:
        found = _MATERIAL_DECODER.decode(record)
    except MALFORMED:
        # Not chained: the cause may quote the record.
        raise Corruption("a key version is corrupt: restore this node from its peers") from None
    _check_format(found.format)
    return found


class Materials:
    """The secrets of a key's versions, each read once for a request."""

    def __init__(self, view: StorageView, key: Key) -> None:
        self._view = view
        self._key = key
        self._read: dict[int, Material] = {}

    async def of(self, version: int) -> Material:
        """Those of one version."""
        if version not in self._read:
            self._read[version] = await material(self._view, self._key, version)
        return self._read[version]


def save(view: StorageView, name: str, before: Key | None, after: Key, secrets: Mapping[int, Material]) -> None:
    """Store a key as it is after a change, with the material of its newer versions."""
    if after != before:
        record = msgspec.msgpack.encode(after)
        if len(record) > KEY_BYTES_MAX:
            raise FailedPrecondition("the key has reached its maximum number of versions: trim the oldest versions")
        view.put(f"{KEYS}/{name}", record)
    for version in _versions(before) - (after.versions.keys() if before and before.id == after.id else set()):
        assert before is not None, "it has versions"
        view.delete(f"material/{before.id}/{version}")
        if which := before.versions[version].hsm:
            mark_for_destruction(view, f"{label_of(before.id)}:{which.hex()}")
    for version, secret in secrets.items():
        view.put(f"material/{after.id}/{version}", msgspec.msgpack.encode(secret))
    _schedule(view, name, before, after)


def remove(view: StorageView, name: str, key: Key) -> None:
    """Remove a key whole."""
    set_aside(view, name, key)
    remove_material(view, key)


def set_aside(view: StorageView, name: str, key: Key) -> None:
    """Remove a key's record and leave its material, so that `save` brings the key back."""
    view.delete(f"{KEYS}/{name}")
    _schedule(view, name, key, None)


def remove_material(view: StorageView, key: Key) -> None:
    """Remove that for good."""
    for version in key.versions:
        view.delete(f"material/{key.id}/{version}")
    if key.in_hsm:
        mark_for_destruction(view, label_of(key.id))


async def upsert_disabled(view: StorageView) -> bool:
    """Whether encrypting under a name that has no key makes none."""
    return await view.get(_CONFIG) is not None


def disable_upsert(view: StorageView, disabled: bool) -> None:  # noqa: FBT001
    """Change that."""
    if disabled:
        view.put(_CONFIG, b"\x01")
    else:
        view.delete(_CONFIG)


def hour_of(moment: datetime) -> int:
    """The hour that a moment is in, counted from 1970."""
    return int(moment.timestamp()) // 3600


def _schedule(view: StorageView, name: str, before: Key | None, after: Key | None) -> None:
    was, will_be = (key and key.rotates_at and hour_of(key.rotates_at) for key in (before, after))
    if was == will_be:
        return
    if was:
        view.delete(f"{DUE}/{was}/{name}")
    if will_be:
        view.put(f"{DUE}/{will_be}/{name}", b"")


def _versions(key: Key | None) -> set[int]:
    return set() if key is None else set(key.versions)


def _parse(record: bytes | None) -> Key | None:
    if record is None:
        return None
    try:
        key = _DECODER.decode(record)
        _check_format(key.format)
        _ = key.kind, key.versions[key.latest]
    except (*MALFORMED, KeyError):
        raise Corruption("a key's record is corrupt: restore this node from its peers") from None
    return key


def _check_format(number: int) -> None:
    if number != 1:
        raise Corruption(f"a key has the unsupported format {number}: upgrade this node")
