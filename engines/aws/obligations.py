"""The AWS engine's obligations: the keys of a root rotation, and deleted users and keys that IAM did not find."""

from collections.abc import AsyncIterator
from contextlib import suppress

from msgspec.structs import replace

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.diagnostics import stored_records
from holdfast.core.plugin.helpers.due_index import AGAIN_S, DUE, delete_entries, find_entries
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.obligations import Obligation, ObligationStore
from holdfast.core.plugin.records import find
from holdfast.core.plugin.side_effects import LATE_S
from holdfast.core.plugin.walking import scan_tree
from holdfast.engines.aws.records import CONFIG, ROOT, STATIC, USERS, RootConfig, StaticRole

ROOT_PATH = f"{CONFIG}/{ROOT}"

CONSISTENT_AFTER_S = 600
"""The age in seconds after which a user or key that IAM does not find is assumed not to exist."""

_ROTATION = "rotation:"
"""Begins the name of a rotation's obligation. A user's has the user's name, which has no colon."""


def user_obligation(name: str, *, due: float, search_until: float) -> Obligation:
    """Return the obligation to delete a user."""
    return Obligation(description=f"the IAM user {name}", target={}, account=name, due=due, search_until=search_until)


async def search_for_key(view: StorageView, role: StaticRole, key_id: str, now: float) -> None:
    """Repeat the deletion of a static role's key that IAM did not find, if the key may still appear."""
    consistent_at = role.rotated + CONSISTENT_AFTER_S
    if now < consistent_at:
        obligation = Obligation(
            description=f"the access key {key_id} of {role.username}",
            target={"key_id": key_id},
            account=role.username,
            due=now + AGAIN_S,
            search_until=consistent_at,
        )
        await OBLIGATIONS.save(view, f"key:{key_id}", obligation)


def rotation_name(root: RootConfig) -> str:
    """Return the name of a rotation's obligation, which is the same before and after the new key is stored."""
    return _ROTATION + (root.retired or root.access_key).encode().hex()[:128]


def rotation_obligation(root: RootConfig, due: float) -> Obligation:
    """Return the obligation to delete the key that a rotation has replaced, or may have created."""
    unfinished = f"that an unfinished rotate-root may have created at {rfc3339_of(root.changing)}"
    return Obligation(
        description=f"the access key {root.retired or unfinished}",
        target={"retired": root.retired, "since": root.changing, "current": root.access_key},
        due=due,
        writing_until=root.changing and min(root.changing + LATE_S, due),
    )


async def is_in_use(obligation: Obligation, view: StorageView) -> bool:
    """Implement `Removals.is_in_use`."""
    root = await find(view, ROOT_PATH, RootConfig) or RootConfig()
    return bool(root.access_key) and root.access_key == obligation.target.get("retired")


async def describe_in_use(view: StorageView) -> AsyncIterator[str]:
    """Implement `Removals.describe_in_use`."""
    async for name, role in stored_records(view, STATIC, StaticRole):
        for key_id in filter(None, (role.key[0], role.before)):
            yield f"the access key {key_id} of {role.username} in {STATIC}/{name}"
        if role.next_password:
            yield f"the access key of {role.username} that an unfinished rotation of {STATIC}/{name} may have created"
    root = await find(view, ROOT_PATH, RootConfig)
    if root is not None and root.access_key:
        yield f"the access key {root.access_key} in {ROOT_PATH}"


class _LegacyQueue:
    """Implements `LegacyQueue`. It has only entries in the due index, and a rotation's fields in `RootConfig`."""

    async def names(self, view: StorageView) -> set[str]:
        names = set()
        with suppress(BadRecord):  # an unreadable configuration must not prevent an unmount
            if (root := await _find_rotating(view)) and await find_entries(view, CONFIG, ROOT):
                names.add(rotation_name(root))
        # Static roles can fill too many slots for preconditions. Only revocations queue users, and they come first.
        with view.listings(checked=False):
            async for entry in scan_tree(view, DUE):
                folder, _, name = entry.partition("/")[2].partition(":")
                if folder == USERS:
                    names.add(name)
        return names

    async def load(self, view: StorageView, name: str) -> Obligation | None:
        entries = await find_entries(view, *_index_name(name))
        if not entries:
            return None
        obligation = user_obligation(name, due=min(entries), search_until=max(entries))
        if name.startswith(_ROTATION):
            root = await _find_rotating(view)
            if root is None or rotation_name(root) != name:
                return None
            obligation = rotation_obligation(root, min(entries))
        return replace(obligation, problem=max(entries.values()))

    async def delete(self, view: StorageView, name: str) -> None:
        await delete_entries(view, *_index_name(name))


async def _find_rotating(view: StorageView) -> RootConfig | None:
    root = await find(view, ROOT_PATH, RootConfig)
    return root if root is not None and (root.changing or root.retired) else None


def _index_name(name: str) -> tuple[str, str]:
    return (CONFIG, ROOT) if name.startswith(_ROTATION) else (USERS, name)


OBLIGATIONS = ObligationStore("aws", _LegacyQueue())
