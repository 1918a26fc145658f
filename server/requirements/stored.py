"""Finds what the stored mounts, their objects and the plugin catalog need from a node."""

import asyncio
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass

from holdfast.core.managed_keys.grants import PATH as MANAGED_KEYS
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount, mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin.helpers.crypto.managed_keys import read_registrations
from holdfast.core.plugin.internal.catalog import Plugin
from holdfast.core.plugin.internal.hooks import resolve_hooks
from holdfast.core.plugin.internal.inventory import NO_INVENTORY, StoredObjects
from holdfast.core.plugin.internal.needs import ManagedHsmKey, Need, PluginFile, PythonPlugin
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import find
from holdfast.core.plugin.walking import scan_tree
from holdfast.core.plugin_host import catalog
from holdfast.proto.errors import NotFound
from holdfast.storage.inconsistency import isolated
from holdfast.storage.transaction import Transaction

_CATALOG = "sys/plugins/catalog/"


@dataclass(frozen=True)
class Requirement:
    """One need of one object."""

    path: str
    """The object's API path, from the root namespace."""
    type: str
    """The type of its mount."""
    need: Need
    is_used: bool = True
    """False for a registered engine, auth method or managed key that none of the selected mounts uses."""


class StoredRequirements:
    """Reads requirements with the inventories of a node's plugins."""

    def __init__(self, plugins: Sequence[Plugin]) -> None:
        self._inventories = {(one.kind, one.type): resolve_hooks(one.engine).inventory for one in plugins}
        self._builtin = {(one.kind, one.type) for one in plugins if one.builtin}

    async def read(self, txn: Transaction, selects: Callable[[Scope, str], bool]) -> list[Requirement]:
        """Return the requirements of all namespaces. selects: takes a namespace, and a mount's path or ""."""
        requirements: list[Requirement] = []
        mounted: set[tuple[str, str]] = set()
        namespaces = await stored_namespaces(txn)
        for scope in map(namespaces.scope, (*namespaces.by_path, "")):  # the catalog is judged after all mounts
            if scope is None or not selects(scope, ""):
                continue
            mounts = await _read_mounts(txn, scope)
            for path, mount in mounts:
                mounted.add((mount.kind.value, mount.type_name))
                if mount.plugin is None and selects(scope, path):
                    async for name, need in self._read_mount(txn, scope, mount):
                        requirements.append(Requirement(scope.path + path + name, mount.type, need))
                await asyncio.sleep(0)
            if selects(scope, MANAGED_KEYS):
                async with isolated(txn):
                    requirements += await _read_managed_keys(txn, scope, [mount for _, mount in mounts])
            if scope.is_root and selects(scope, _CATALOG):
                async with isolated(txn):
                    requirements += await _read_catalog(txn, mounted)
        return requirements

    async def _read_mount(self, txn: Transaction, scope: Scope, mount: Mount) -> AsyncIterator[tuple[str, Need]]:
        plugin = (mount.kind.value, mount.type)
        if plugin not in self._builtin:
            yield "", PythonPlugin(*plugin)
        inventory = self._inventories.get(plugin, NO_INVENTORY)
        if not inventory.applies(mount.options):
            return
        for need in inventory.needs:
            yield "", need
        for objects in inventory.objects:
            async for path, need in _read_objects(txn, mount.records(scope), objects):
                yield path, need


async def _read_mounts(txn: Transaction, scope: Scope) -> list[tuple[str, Mount]]:
    mounts: list[tuple[str, Mount]] = []
    async with isolated(txn):
        with suppress(NotFound):  # a replication filter excludes the namespace from this cluster
            mounts += (await mount_table(txn, scope)).mounts.items()
    return mounts


async def _read_objects(txn: Transaction, prefix: str, objects: StoredObjects) -> AsyncIterator[tuple[str, Need]]:
    if objects.needs is None:
        return
    view = txn.view(prefix)
    names = [name async for name in scan_tree(view, objects.storage_path)] if objects.path.endswith("/") else [""]
    async for name in paced(names):
        mark = txn.read_mark()
        record = None
        async with isolated(txn):
            record = await find(view, objects.storage_path + name, objects.kind)
        txn.discard_reads(mark)  # the transaction would retain every record
        for need in () if record is None else objects.needs(record):
            yield objects.path + name, need


async def _read_managed_keys(txn: Transaction, scope: Scope, mounts: Sequence[Mount]) -> list[Requirement]:
    return [
        Requirement(
            scope.path + MANAGED_KEYS + name,
            "managed-keys",
            ManagedHsmKey(key.label, key.object_id, key.public),
            is_used=any(key.is_granted(mount) for mount in mounts),
        )
        for name, key in (await read_registrations(txn, scope)).items()
    ]


async def _read_catalog(txn: Transaction, mounted: set[tuple[str, str]]) -> list[Requirement]:
    return [
        Requirement(
            f"{_CATALOG}{kind}/{name}",
            "catalog",
            PluginFile(entry.without_secrets()),
            is_used=kind == "database" or (kind, name) in mounted,
        )
        async for kind, name, registration in catalog.registrations(txn)
        for entry in registration.versions.values()
    ]
