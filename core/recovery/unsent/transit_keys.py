"""Applies a secret only together with the transit key versions that decrypt it."""

from collections.abc import Callable, Sequence
from dataclasses import replace
from functools import cache

from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, find_mount_table
from holdfast.core.plugin.internal.merging import Ciphertext
from holdfast.core.recovery.merge.planning import Page
from holdfast.core.recovery.unsent.change import Plan
from holdfast.core.recovery.unsent.merging import MergedArea
from holdfast.proto.errors import Fatal, HoldfastError, InvalidArgument
from holdfast.storage.transaction import Transaction

_RECOVER = "`unsent read` the value, and write it at the primary"


class TransitKeys:
    """The keys of one namespace. find_area: returns the unsent records of a mount, given its storage prefix."""

    def __init__(self, scope: Scope, find_area: Callable[[str], MergedArea]) -> None:
        self._scope = scope
        self._find_area = cache(find_area)

    async def provide(self, plan: Plan | None, ciphertexts: Sequence[Ciphertext], txn: Transaction) -> Plan | None:
        """Return a plan that first adopts the key versions which it needs, or a blocked one."""
        adoptions: dict[str, Sequence[Page]] = {}
        for ciphertext in ciphertexts:
            mount_path, _, name = ciphertext.key.rpartition("/")
            mounts = await self._find_mounts(f"{mount_path}/", txn)
            areas = [self._find_area(mount.records(self._scope)) for mount in mounts]
            errors = [await _find_error(area, name, ciphertext, txn) for area in areas]
            if None in errors:
                continue
            collides = any(isinstance(error, InvalidArgument) for error in errors)
            if ciphertext.is_stored and not collides:
                continue
            if pages := await _find_adoption(areas, name, ciphertext, txn):
                adoptions[ciphertext.key] = pages
            elif ciphertext.is_served or await _could_be_lost(areas, name, ciphertext, txn):
                return Plan("write", blocked=_explain(ciphertext, collides=collides))
        if plan is None or not plan.pages or not adoptions:
            return plan
        pages = [page for pages in adoptions.values() for page in pages]
        return replace(plan, pages=[*pages, *plan.pages], shares_batch=False)

    async def _find_mounts(self, path: str, txn: Transaction) -> list[Mount]:
        """Return the mounts that a read would try (`mounts/moved_keys.py`)."""
        table = await find_mount_table(txn, self._scope)
        mounts = {} if table is None else table.mounts
        return [mount for current, mount in mounts.items() if path in (current, *mount.former_paths)]


async def _find_error(
    area: MergedArea, name: str, ciphertext: Ciphertext, txn: Transaction, pages: Sequence[Page] | None = ()
) -> HoldfastError | None:
    try:
        await area.check_decrypts(name, ciphertext.data, txn, pages)
    except Fatal:
        raise
    except HoldfastError as error:
        return error
    return None


async def _find_adoption(
    areas: Sequence[MergedArea], name: str, ciphertext: Ciphertext, txn: Transaction
) -> Sequence[Page]:
    """Return the writes of a key's change that need no flag, if they make a value readable."""
    for area in areas:
        pages = await area.plan_key_adoption(name, txn)
        if pages and await _find_error(area, name, ciphertext, txn, pages) is None:
            return pages
    return ()


async def _could_be_lost(areas: Sequence[MergedArea], name: str, ciphertext: Ciphertext, txn: Transaction) -> bool:
    """Return False for an old version that the former primary could not read either."""
    return not areas or None in [await _find_error(area, name, ciphertext, txn, None) for area in areas]


def _explain(ciphertext: Ciphertext, *, collides: bool) -> str:
    if ciphertext.is_stored:
        return f"the primary has this value, but its own key {ciphertext.key} cannot decrypt it: {_RECOVER}"
    if collides:
        return f"the primary's key {ciphertext.key} is another one, so the secret stays as it is: {_RECOVER}"
    return f"the primary cannot decrypt it with the key {ciphertext.key}: re-apply or enable that first, or {_RECOVER}"
