"""Translates a paths filter into rules about key prefixes, which sealed nodes can apply.

The rules fail closed: wherever a mount or namespace could be excluded, they exclude every prefix and then list those
that are sent. Data whose path the rules do not know yet therefore stays at the primary."""

import asyncio
import hashlib
from collections.abc import Collection
from dataclasses import dataclass

import msgspec
from msgspec.structs import replace

from holdfast.cluster.replication.extent import Extent, extent_of
from holdfast.cluster.replication.records import Filter, Mode
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MOUNTS_NAME, Mount, MountTable
from holdfast.core.namespaces.table import Namespace, stored_namespaces
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction

_MOUNTS, _NAMESPACES = "shared/mount", "shared/ns"

ENTRIES_MAX = 1000
"""The maximum number of namespaces, and of mounts in one namespace, while a filter is set. Each change to a table also
recomputes and rewrites every filter, which has a rule for each mount and namespace that it sends."""

REMOVED_MAX = 1000
"""The number of removed mounts and namespaces that a deny filter remembers."""

_TARGETS_PER_TURN = 200


@dataclass(frozen=True)
class Target:
    """A mount or namespace that a paths filter may select.

    path: its API path from the root namespace.
    prefix: the prefix of its records' storage keys.
    container: the prefix under which it is stored with others of its kind.
    """

    path: str
    prefix: bytes
    container: bytes
    entry: Mount | Namespace

    @property
    def local(self) -> bool:
        """Return whether the mount is local. The records of a local mount are never replicated."""
        return isinstance(self.entry, Mount) and self.entry.local


@dataclass(frozen=True)
class Layout:
    """All mounts and namespaces of a cluster.

    mount_containers: the prefix of each namespace's mounts, by the namespace's path.
    dropping: the prefixes of removed mounts and namespaces whose records are still being deleted.
    revision: of the latest change to a table.
    loaded: the paths of the namespaces whose mount table this cluster has.
    largest_table: the number of entries in the largest table."""

    targets: tuple[Target, ...]
    namespace_container: bytes
    mount_containers: dict[str, bytes]
    dropping: frozenset[bytes]
    revision: int
    loaded: frozenset[str]
    largest_table: int = 0

    def paths_of(self, prefixes: Collection[bytes]) -> list[str]:
        """Return the present paths of the targets with these prefixes."""
        return [target.path for target in self.targets if target.prefix in prefixes]


async def load_layout(txn: Transaction, *, yielding: bool = False) -> Layout:
    """Read the namespace table and all mount tables. Raises BadRecord.

    yielding: let the event loop run meanwhile, so that the tables may be from different moments."""
    namespaces, namespace_container = await stored_namespaces(txn), txn.physical(_NAMESPACES)
    targets: list[Target] = []
    containers: dict[str, bytes] = {}
    loaded: set[str] = set()
    dropping = list(namespaces.dropping)
    largest_table = len(namespaces.by_path)

    async def add(target: Target) -> None:
        targets.append(target)
        if yielding and len(targets) % _TARGETS_PER_TURN == 0:
            await asyncio.sleep(0)

    for path in ("", *namespaces.by_path):
        scope = namespaces.scope(path) or ROOT
        containers[path] = txn.physical(f"{_NAMESPACES}/{scope.uuid}/mount" if path else _MOUNTS)
        if path:
            prefix = txn.physical(f"{_NAMESPACES}/{scope.uuid}")
            await add(Target(path, prefix, namespace_container, namespaces.by_path[path]))
        record = await txn.get(scope.shared(MOUNTS_NAME))
        if record is None:
            continue  # a filter excluded the namespace from this cluster before it was promoted
        table = MountTable.decode(record)
        loaded.add(path)
        largest_table = max(largest_table, len(table.mounts))
        dropping += table.dropping
        for name, mount in table.mounts.items():
            await add(Target(path + name, txn.physical(mount.records(scope)), containers[path], mount))
    return Layout(
        targets=tuple(targets),
        namespace_container=namespace_container,
        mount_containers=containers,
        dropping=frozenset(map(txn.physical, dropping)),
        revision=max(txn.revisions.values()),
        loaded=frozenset(loaded),
        largest_table=largest_table,
    )


def check_filterable(layout: Layout) -> None:
    """Raise FailedPrecondition if a table has too many entries for a cluster with paths filters."""
    if layout.largest_table > ENTRIES_MAX:
        raise FailedPrecondition(
            f"a cluster with paths filters can have at most {ENTRIES_MAX} namespaces, and {ENTRIES_MAX} mounts in each"
            " namespace: remove some of them, or replicate without filters"
        )


def excluded_targets(chosen: Filter, layout: Layout) -> list[Target]:
    """Return the mounts and namespaces that a paths filter excludes.

    A filter remembers which mounts and namespaces its paths named, and follows them if they move. A deny filter
    excludes those, and also whatever is at its paths now. An allow filter sends only the remembered ones, so a
    different mount that later takes the same path is excluded.
    """
    named = tuple(layout.paths_of(chosen.named))
    if not chosen.allow:
        return [target for target in layout.targets if target.path.startswith((*chosen.paths, *named))]

    def is_sent(target: Target) -> bool:
        # An allowed mount needs the policies of the namespaces that contain it.
        contains_named = isinstance(target.entry, Namespace) and any(one.startswith(target.path) for one in named)
        return target.local or contains_named or target.path.startswith(named)

    return [target for target in layout.targets if not is_sent(target)]


def sends(chosen: Filter, path: str, prefix: bytes) -> bool:
    """Return whether a paths filter selects a replicated mount, which its rules need not know yet or any more."""
    if chosen.allow:
        return prefix.startswith(chosen.named)
    return not (prefix.startswith(chosen.named) or path.startswith(chosen.paths) or _digest(prefix) in chosen.removed)


def replace_filter(old: Filter, wanted: Filter, layout: Layout) -> Filter:
    """Return the paths filter `wanted` with its storage key prefix rules computed, to be stored in place of `old`."""
    if not wanted.active:
        return _with_change(Filter(), old, layout) if old.active else old
    if (wanted.allow, {*wanted.named}, {*wanted.paths}) == (old.allow, {*old.named}, {*old.paths}):
        return update_filter(old, layout)
    return _with_new_version(_with_rules(_with_removed(wanted, old, layout), layout), old, layout)


def update_filter(old: Filter, layout: Layout, *, empty: Collection[bytes] = (), prune: bool = False) -> Filter:
    """Return a paths filter with its key prefix rules updated for the current mounts and namespaces (`layout`).

    The filter's version changes only if the secondary has to compare its data with the primary's.

    empty: prefixes that have no records yet, so that ordinary streaming delivers all of their records.
    prune: whether the secondary has applied the layout. Until then it needs the rules for removed mounts and
        namespaces, to receive the deletions of their records.
    """
    if not old.allow and not old.paths:  # stored by 0.2.0, which did not store paths
        paths = tuple(layout.paths_of(old.named))
        return _with_new_version(_with_rules(replace(old, paths=paths), layout), old, layout) if paths else old
    new = old
    if not old.allow:
        named, removed = set(old.named), set(old.removed)
        denied = (
            target.prefix
            for target in layout.targets
            if target.prefix in named or target.path in old.paths or (removed and _digest(target.prefix) in removed)
        )
        new = _with_removed(replace(old, named=tuple(denied)), old, layout)
    new = _with_rules(new, layout)
    known = {
        layout.namespace_container,
        *layout.mount_containers.values(),
        *(known_target.prefix for known_target in layout.targets),
    }
    dropping = tuple(layout.dropping)

    def add_removed(rules: tuple[bytes, ...], old_rules: tuple[bytes, ...]) -> tuple[bytes, ...]:
        removed = (rule for rule in old_rules if rule not in known and (not prune or rule.startswith(dropping)))
        return tuple(sorted({*rules, *removed}))

    new = replace(new, without=add_removed(new.without, old.without), within=add_removed(new.within, old.within))
    before, after = _extent(old), _extent(new)
    if any(
        before.has(known_target.prefix) != after.has(known_target.prefix) and known_target.prefix not in empty
        for known_target in layout.targets
    ):
        return _with_new_version(new, old, layout)
    return replace(new, version=before.name)


def _with_removed(new: Filter, old: Filter, layout: Layout) -> Filter:
    """Return the paths filter `new`, remembering what `old` denied that does not exist now."""
    existing = {target.prefix for target in layout.targets}
    just_removed = () if old.allow else (_digest(prefix) for prefix in old.named if prefix not in existing)
    removed = dict.fromkeys((*old.removed, *just_removed))
    for prefix in existing if removed else ():  # a restore of the cluster brings mounts back
        removed.pop(_digest(prefix), None)
    overflowed = old.removed_overflowed or len(removed) > REMOVED_MAX
    return replace(new, removed=tuple(removed)[-REMOVED_MAX:], removed_overflowed=overflowed)


def _digest(prefix: bytes) -> bytes:
    return hashlib.blake2b(prefix, digest_size=8).digest()


def _with_rules(chosen: Filter, layout: Layout) -> Filter:
    excluded = {target.prefix for target in excluded_targets(chosen, layout)}
    named = tuple(layout.paths_of(chosen.named))
    without = {layout.namespace_container, layout.mount_containers[""]}
    for path, container in layout.mount_containers.items():
        wholly_allowed = chosen.allow and path.startswith(named)
        if not wholly_allowed and any(listed.startswith(path) for listed in (*chosen.paths, *named)):
            without.add(container)
    closed = (target for target in layout.targets if target.container in without and not target.local)
    within = {target.prefix for target in closed if target.prefix not in excluded}
    return replace(chosen, without=tuple(sorted(without)), within=tuple(sorted(within)))


def _with_new_version(new: Filter, old: Filter, layout: Layout) -> Filter:
    material = msgspec.msgpack.encode((_extent(old).name, new.without, new.within))
    return _with_change(replace(new, version=hashlib.blake2b(material, digest_size=8).digest()), old, layout)


def _with_change(new: Filter, old: Filter, layout: Layout) -> Filter:
    """Return the paths filter `new`, annotated with the key prefixes that it adds to `old` and a
    secondary must copy.
    """
    before, after = _extent(old), _extent(new)
    added: list[bytes] = []
    for prefix in sorted(
        target.prefix for target in layout.targets if after.has(target.prefix) and not before.has(target.prefix)
    ):
        if not added or not prefix.startswith(added[-1]):  # a namespace includes its mounts
            added.append(prefix)
    return replace(new, base=before.name, added=tuple(added))


def _extent(chosen: Filter) -> Extent:
    return extent_of(Mode.PERFORMANCE, chosen)
