"""Opaque backups of single objects, encrypted under a key that never leaves the mount.

They can be restored only to the same mount, while it exists. Use snapshots to back up a whole cluster.

The key is derived from the keyring and the mount's UUID, so a snapshot or a secondary from before the first backup has
it too. It is also stored, because the keyring changes.
"""

import zlib
from collections.abc import Callable
from typing import Protocol

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

from holdfast.core.plugin.helpers.mount_keys import load_adopted_keys
from holdfast.core.plugin.internal.contract import Compute, HandlerContext, StorageView
from holdfast.core.request import Operation
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, PermissionDenied
from holdfast.storage.bad_records import UndecodableRecord
from holdfast.storage.view import View, transaction_of

BACKUP_BYTES_MAX = 1024 * 1024
"""The maximum size of a backup, which must fit in a request."""

_FORMAT = b"\x01"
_KEY_BYTES, _NONCE_BYTES = 32, 12
_UNPACKED_BYTES_MAX = 16 * BACKUP_BYTES_MAX


class BackupContext(Protocol):
    """The parts of a handler context that a backup needs."""

    @property
    def random_bytes(self) -> Callable[[int], bytes]: ...
    @property
    def compute(self) -> Compute: ...


async def encrypt_backup(context: BackupContext, view: StorageView, path: str, kind: str, content: bytes) -> bytes:
    """Return an encrypted backup. Raises FailedPrecondition if the content is too large.

    path: the storage path of the mount's backup key, which is stored on first use.
    kind: the type of object; the backup can be restored only as that type.
    """
    key = await _key(view, path)
    if key is None:
        key = next(iter(_derive_keys(view, path)), None) or context.random_bytes(_KEY_BYTES)
        view.put(path, key)
    nonce = context.random_bytes(_NONCE_BYTES)
    packed = await context.compute(zlib.compress, content) if len(content) <= _UNPACKED_BYTES_MAX else content
    backup = _FORMAT + nonce + AESGCM(key).encrypt(nonce, packed, _FORMAT + kind.encode())
    if len(backup) > BACKUP_BYTES_MAX // 4 * 3:  # it is sent as base64
        raise FailedPrecondition("the object is too large for a backup: remove old versions first")
    return backup


async def decrypt_backup(view: StorageView, path: str, kind: str, backup: bytes) -> bytes:
    """Decrypt a backup. Raises InvalidArgument unless this mount created it for this kind of object."""
    keys = [await _key(view, path), *_derive_keys(view, path), *await load_adopted_keys(view, path)]
    nonce, text = backup[1 : 1 + _NONCE_BYTES], backup[1 + _NONCE_BYTES :]
    is_well_formed = backup.startswith(_FORMAT) and len(nonce) == _NONCE_BYTES
    for key in filter(None, keys if is_well_formed else ()):
        try:
            return zlib.decompressobj().decompress(
                AESGCM(key).decrypt(nonce, text, _FORMAT + kind.encode()), _UNPACKED_BYTES_MAX
            )
        except InvalidTag, ValueError:
            pass
    raise InvalidArgument(f"backup is not a {kind} backup that was created by this mount", field="backup")


async def check_may_create(ctx: HandlerContext, path: str) -> None:
    """Raise PermissionDenied unless the caller may create the object in a backup. path: relative to the mount."""
    if not await ctx.allows(Operation.CREATE, path):
        raise PermissionDenied(
            "permission denied: the token's policies do not allow creating the object in this backup"
        )


def _derive_keys(view: StorageView, path: str) -> list[bytes]:
    """Return the mount's derived keys, or none for a view that no node provided."""
    return transaction_of(view).derive_keys(f"{view.prefix}/{path}") if isinstance(view, View) else []


async def _key(view: StorageView, path: str) -> bytes | None:
    key = await view.get(path)
    if key is not None and len(key) != _KEY_BYTES:
        raise UndecodableRecord("this mount's backup key has the wrong length", key)
    return key
