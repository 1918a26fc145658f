"""Blocks a secret that the primary cannot decrypt."""

from collections.abc import Callable, Sequence
from functools import cache

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.plugin.internal.merging import Ciphertext
from holdfast.core.recovery.unsent.merging import MergedArea
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.transaction import Transaction

_RECOVER = "`unsent read` the value, and write it at the primary"


class TransitKeys:
    """The keys of one namespace. find_area: returns the unsent records of a mount, given its storage prefix."""

    def __init__(self, scope: Scope, find_area: Callable[[str], MergedArea]) -> None:
        self._scope = scope
        self._find_area = cache(find_area)

    async def find_obstacle(self, ciphertexts: Sequence[Ciphertext], txn: Transaction) -> str:
        """Return why a secret with these values must not be applied; empty if it may."""
        for ciphertext in ciphertexts:
            mount_path, _, name = ciphertext.key.rpartition("/")
            mounts = await self._find_mounts(f"{mount_path}/", txn)
            areas = [self._find_area(mount.records(self._scope)) for mount in mounts]
            errors = [await area.try_decrypting(name, ciphertext.data, txn, as_unsent=False) for area in areas]
            collides = any(isinstance(error, InvalidArgument) for error in errors)
            if None in errors or (ciphertext.is_stored and not collides):
                continue
            unsent = [await area.try_decrypting(name, ciphertext.data, txn, as_unsent=True) for area in areas]
            # An old version that the former primary could not read either is no loss.
            if ciphertext.is_served or not areas or None in unsent:
                return _explain(ciphertext, collides=collides)
        return ""

    async def _find_mounts(self, path: str, txn: Transaction) -> list[Mount]:
        """Return the mounts that a read would try (`mounts/moved_keys.py`)."""
        table = await find_mount_table(txn, self._scope)
        mounts = {} if table is None else table.mounts
        return [mount for current, mount in mounts.items() if path in (current, *mount.former_paths)]


def _explain(ciphertext: Ciphertext, *, collides: bool) -> str:
    if ciphertext.is_stored:
        return f"the primary has this value, but its own key {ciphertext.key} cannot decrypt it: {_RECOVER}"
    if collides:
        return f"the primary's key {ciphertext.key} is another one, so the secret stays as it is: {_RECOVER}"
    return f"the primary cannot decrypt it with the key {ciphertext.key}: re-apply or enable that first, or {_RECOVER}"
