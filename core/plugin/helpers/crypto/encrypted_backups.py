"""Backups of single things that whoever keeps them cannot read: encrypted under a key that never leaves the mount.

They open in that mount alone, as long as it is there: for all that a cluster has, there are snapshots.
"""

from __future__ import annotations

import zlib
from collections.abc import Callable
from typing import Protocol

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.core.plugin.contract import Compute, HandlerContext, StorageView
from holdfast.core.request import Operation
from holdfast.proto.errors import Corruption, FailedPrecondition, InvalidArgument, PermissionDenied

BACKUP_BYTES_MAX = 1024 * 1024
"""The largest backup: a request takes no more."""

_FORMAT = b"\x01"
_KEY_BYTES, _NONCE_BYTES = 32, 12
_UNPACKED_BYTES_MAX = 16 * BACKUP_BYTES_MAX


class Means(Protocol):
    """What a request is given."""

    @property
    def random_bytes(self) -> Callable[[int], bytes]: ...
    @property
    def compute(self) -> Compute: ...


async def sealed(means: Means, view: StorageView, path: str, kind: str, content: bytes) -> bytes:
    """A backup. path: where the mount keeps its key, made here when there is none. kind: what it is of; it opens as
    nothing else. Raises FailedPrecondition for what is too large."""
    key = await _key(view, path)
    if key is None:
        key = means.random_bytes(_KEY_BYTES)
        view.put(path, key)
    nonce = means.random_bytes(_NONCE_BYTES)
    packed = await means.compute(zlib.compress, content) if len(content) <= _UNPACKED_BYTES_MAX else content
    backup = _FORMAT + nonce + AESGCM(key).encrypt(nonce, packed, _FORMAT + kind.encode())
    if len(backup) > BACKUP_BYTES_MAX // 4 * 3:  # it travels as base64
        raise FailedPrecondition("this is too large for a backup of its own: remove old versions first")
    return backup


async def opened(view: StorageView, path: str, kind: str, backup: bytes) -> bytes:
    """The content of a backup. Raises InvalidArgument for what is none of this mount's."""
    key = await _key(view, path)
    nonce, text = backup[1 : 1 + _NONCE_BYTES], backup[1 + _NONCE_BYTES :]
    if key is not None and backup.startswith(_FORMAT) and len(nonce) == _NONCE_BYTES:
        try:
            return zlib.decompressobj().decompress(
                AESGCM(key).decrypt(nonce, text, _FORMAT + kind.encode()), _UNPACKED_BYTES_MAX
            )
        except (InvalidTag, ValueError):
            pass
    raise InvalidArgument(f"this is no backup of a {kind} that was made in this mount", field="backup")


async def check_may_create(ctx: HandlerContext, path: str) -> None:
    """Raise PermissionDenied unless the caller may create what a backup holds. path: where, relative to the mount."""
    if not await ctx.allows(Operation.CREATE, path):
        raise PermissionDenied("permission denied: the token's policies do not allow to create what this backup holds")


async def _key(view: StorageView, path: str) -> bytes | None:
    key = await view.get(path)
    if key is not None and len(key) != _KEY_BYTES:
        raise Corruption("the key of this mount's backups is damaged: restore this node from its peers")
    return key
