"""Finds the object that a storage record belongs to: its API path, its kind and its name."""

import re
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace

from holdfast.core.identity.layout import LAYOUT as IDENTITY
from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.mounts.table import MOUNTS_NAME, Mount, MountTable
from holdfast.core.namespaces.table import TABLE_PATH, Namespaces
from holdfast.core.notifications import records as notifications
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.helpers import deleted_connections
from holdfast.core.plugin.helpers.due_index import DUE
from holdfast.core.plugin.internal.layout import Layout, Load, Lookup, ObjectKind, Owner
from holdfast.core.plugin.internal.merging import LOCAL
from holdfast.core.plugin.records import decoded
from holdfast.core.recovery.restore.records import Declarations, MountRef
from holdfast.storage.paths import local_path

History = Callable[[str], Awaitable[bytes | None]]
"""Returns the record at a storage path, such as `Transaction.get`."""

AREA = re.compile(r"((?:shared|local)/(?:ns/([^/]+)/)?(?:core/)?(mount/[^/]+|[^/]+))(?:/(.*))?", re.DOTALL)
"""A storage path: its area (a mount, or a part of the core), namespace id, area name, and the path within the area."""


@dataclass(frozen=True, kw_only=True)
class NamedObject:
    """An object as an operator knows it. Its paths begin with its namespace."""

    kind: str
    path: str
    """Its API path."""
    name: str
    """What people call it, if its path has only IDs; otherwise empty."""
    record: str
    """The storage path of its main record. It is the same for the object's indexes, and identifies the object."""
    lookup: Lookup
    parent: str
    """The storage path of a record whose deletion includes this object; empty if there is none."""
    needs: tuple[str, ...]
    """The storage paths of the records that it shares with other objects."""


@dataclass(frozen=True)
class _Area:
    prefix: str
    api_path: str
    layout: Layout

    def locate(self, path: str) -> str:
        if path.startswith(LOCAL):
            return f"{local_path(self.prefix)}/{path.removeprefix(LOCAL)}"
        return f"{self.prefix}/{path}"


class ObjectNames:
    """Names the records of two histories.

    histories: a name comes from the first that has the record.
    tables: the same histories, in the order in which they decide the paths of mounts and namespaces.
    """

    def __init__(self, plugins: Declarations, histories: Sequence[History], tables: Sequence[History] = ()) -> None:
        self._plugins = plugins
        self._histories = histories
        self._tables = tables or histories
        self._scopes: dict[str, Scope] = {}
        self._mounts: dict[str, dict[str, tuple[str, Mount]]] = {}

    async def find(self, storage_path: str) -> NamedObject | None:
        """Return the object that a record belongs to; None if no layout declares one, or its records are damaged."""
        with suppress(BadRecord):
            if (located := await self._locate(storage_path)) is not None:
                area, path = located
                owner = await _find_owner(area.layout, path, lambda other: self._load(area.locate(other)))
                if owner is not None:
                    return NamedObject(
                        kind=owner.kind,
                        path=area.api_path + owner.path,
                        name=owner.name,
                        record=area.locate(owner.record),
                        lookup=(owner.lookup or Lookup(owner.path)).below(area.api_path),
                        parent=owner.parent and area.locate(owner.parent),
                        needs=tuple(map(area.locate, owner.needs)),
                    )
        return None

    async def is_derived(self, storage_path: str) -> bool:
        """Return whether a record without an object is only an index, a cache or a schedule."""
        if (located := await self._locate(storage_path)) is None:
            return False
        area, path = located
        return path.startswith((*_DERIVED, *area.layout.derived))

    async def _load(self, storage_path: str) -> bytes | None:
        for history in self._histories:
            if (record := await history(storage_path)) is not None:
                return record
        return None

    async def _locate(self, storage_path: str) -> tuple[_Area, str] | None:
        """Return a record's area, and its path in that area."""
        if (match := AREA.fullmatch(storage_path)) is None:
            return None
        prefix, namespace_id, name, path = match.groups()
        if not path or (scope := await self._find_scope(namespace_id or "")) is None:
            return None
        if name in _CORE_AREAS:
            api_path, layout = _CORE_AREAS[name]
            return _Area(prefix, scope.path + api_path, layout), path
        if not name.startswith("mount/") or (found := await self._find_mount(scope, name.partition("/")[2])) is None:
            return None
        mount_path, mount = found
        reference = MountRef(
            prefix=mount.records(scope), kind=mount.kind, type=mount.type, path=scope.path + mount_path
        )
        area = _Area(reference.prefix, reference.path, self._plugins.hooks(reference).layout)
        return area, path if prefix == area.prefix else LOCAL + path

    async def _find_scope(self, uuid: str) -> Scope | None:
        if not self._scopes:
            self._scopes[ROOT.uuid] = ROOT
            for history in self._tables:
                for path, namespace in Namespaces.decode(await history(TABLE_PATH)).by_path.items():
                    self._scopes.setdefault(namespace.uuid, Scope(namespace.id, namespace.uuid, path))
        return self._scopes.get(uuid)

    async def _find_mount(self, scope: Scope, uuid: str) -> tuple[str, Mount] | None:
        if scope.uuid not in self._mounts:
            mounts = self._mounts[scope.uuid] = {}
            for history in self._tables:
                if (record := await history(scope.shared(MOUNTS_NAME))) is not None:
                    for path, mount in MountTable.decode(record).mounts.items():
                        mounts.setdefault(mount.uuid, (path, mount))
        return self._mounts[scope.uuid].get(uuid)


async def _find_owner(layout: Layout, path: str, load: Load) -> Owner | None:
    """Find the owner of a record, which may be one that a plugin helper writes for another."""
    folder, _, rest = path.partition("/")
    if folder == DUE:
        return await layout.find_owner(rest.partition("/")[2].replace(":", "/", 1), load)
    if _MANAGED_ACCOUNT.fullmatch(path) and (manager := await load(path)):
        return await layout.find_owner(manager.decode(errors="replace"), load)
    if folder == deleted_connections.FOLDER:
        owner = await layout.find_owner(rest.rpartition("/")[0], load)
        return owner and replace(owner, needs=(*owner.needs, deleted_connections.COUNTER))
    return await layout.find_owner(path, load)


async def _find_policy(path: str, _load: Load) -> Owner:
    return Owner(kind="policy", record=path, path=path)


async def _find_managed_key(path: str, _load: Load) -> Owner:
    return Owner(kind="key", record=path, path=path)


async def _find_subscription(path: str, load: Load) -> Owner | None:
    """The subscriptions of all namespaces are in one folder."""
    if not path.startswith("subscriptions/"):
        return None
    subscription = decoded(notifications.Subscription, await load(path))
    if subscription is None:
        return None
    return Owner(kind="subscription", record=path, path=subscription.api_path)


_MANAGED_ACCOUNT = re.compile("managed/[0-9a-f]{64}")

_DERIVED = (f"{DUE}/", "intent/", f"{LOCAL}observed/", deleted_connections.COUNTER)

_CORE_AREAS = {
    "identity": ("identity/", IDENTITY),
    "policy": ("sys/policies/acl/", Layout(find=_find_policy)),
    "password-policy": ("sys/policies/password/", Layout(find=_find_policy)),
    "managed-keys": ("sys/managed-keys/pkcs11/", Layout(find=_find_managed_key)),
    "token": ("auth/token/", Layout(ObjectKind("role", "role/", "roles/"))),
    "notifications": (
        "",
        Layout(ObjectKind("configuration", "destinations", f"{notifications.MOUNT}config"), find=_find_subscription),
    ),
}
