"""What a performance secondary gets, as people say it: by the paths of mounts and namespaces. What is stored of that
are the beginnings of keys, which sealed nodes understand."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import Any

from holdfast.cluster.raft.consensus import Consensus
from holdfast.cluster.replication.extent import extent_of
from holdfast.cluster.replication.records import Filter, Invitation, Secondary
from holdfast.cluster.replication.replication import Replication
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MOUNTS_NAME, mount_table
from holdfast.core.namespaces.table import Namespaces, stored_namespaces
from holdfast.proto.errors import InvalidArgument, NotFound
from holdfast.storage.barrier import Barrier
from holdfast.storage.transaction import Transaction

EVERY_S = 2.0

_MOUNTS, _NAMESPACES = "shared/mount", "shared/ns"


class PathFilters:
    """Reads and changes them, on the leader of the primary. barrier: the open one; raises Sealed."""

    def __init__(self, replication: Replication, consensus: Consensus, barrier: Callable[[], Barrier]) -> None:
        self._replication = replication
        self._consensus = consensus
        self._barrier = barrier

    async def set(self, name: str, paths: Sequence[str], *, allow: bool = False) -> None:
        """Have a secondary get nothing below these paths; allow: nothing else of mounts and namespaces. Raises
        InvalidArgument for one that is none of a mount or a namespace."""
        places = await self._places()
        prefixes = {path: prefix for prefix, path in places.items()}
        wanted = [path.strip().strip("/") + "/" for path in paths]
        for path in wanted:
            if path not in prefixes:
                raise InvalidArgument("paths must be those of mounts or namespaces, as they are listed", field="paths")
        named = tuple(prefixes[path] for path in wanted)
        await self._replication.transitions.filter(name, await self._rules(places, named, allow=allow))

    async def shown(self, name: str) -> dict[str, Any]:
        """The filter of a secondary. Raises NotFound."""
        found = self._replication.transitions.filter_of(name)
        if found is None:
            raise NotFound("there is no performance secondary of this id: see the status")
        places = await self._places()
        paths = [places.get(prefix, "(gone)") for prefix in found.named]
        return {"mode": "allow" if found.allow else "deny", "paths": paths}

    async def recipients(self, path: str) -> list[str]:
        """The secondaries, of either kind, that get what is in the mount of this path."""
        standing = self._replication.standings.current
        prefix = next((prefix for prefix, place in (await self._places()).items() if place == path), None)
        if standing is None or prefix is None:
            return []
        return [one.id for one in standing.secondaries if extent_of(one.mode, one.filter).has(prefix)]

    async def step(self) -> float:
        """Have filters follow the namespaces that were made since: until then no secondary that is filtered by
        namespaces gets those. For the leader."""
        standing = self._replication.standings.current
        known: tuple[Secondary | Invitation, ...] = ()
        if standing is not None:
            known = (*standing.secondaries, *standing.invitations)
        filtered = [one for one in known if one.filter.named]
        if filtered and self._consensus.leads() and not self._replication.standings.secondary:
            places = await self._places()
            for one in filtered:
                rules = await self._rules(places, one.filter.named, allow=one.filter.allow)
                if rules != one.filter:
                    await self._replication.transitions.filter(one.id, rules)
        return EVERY_S

    async def _rules(self, places: Mapping[bytes, str], named: tuple[bytes, ...], *, allow: bool) -> Filter:
        """What follows from the names for the namespaces that there are. Those made later are left out at first."""
        barrier, namespaces = self._barrier(), await self._namespaces()
        paths = [places[prefix] for prefix in named if prefix in places]
        of_namespaces = {
            barrier.physical(f"{_NAMESPACES}/{one.uuid}"): path for path, one in namespaces.by_path.items()
        }
        without, within = [] if allow else list(named), list(named) if allow else []
        if allow:
            without.append(barrier.physical(_MOUNTS))
        if allow or any(prefix in of_namespaces for prefix in named):
            without.append(barrier.physical(_NAMESPACES))
        for prefix, path in of_namespaces.items() if barrier.physical(_NAMESPACES) in without else ():
            below = any(path.startswith(one) for one in paths if one in namespaces.by_path)
            if below is allow:
                within.append(prefix)
            elif allow and any(one.startswith(path) for one in paths):  # what is allowed in there needs its policies
                within.append(prefix)
                without.append(barrier.physical(f"{_NAMESPACES}/{namespaces.by_path[path].uuid}/mount"))
        return Filter(allow=allow, named=named, without=tuple(sorted(set(without))), within=tuple(sorted(set(within))))

    async def _namespaces(self) -> Namespaces:
        return await stored_namespaces(Transaction(self._consensus, self._barrier()))

    async def _places(self) -> dict[bytes, str]:
        """The mounts and namespaces by what the keys of their records begin with."""
        barrier = self._barrier()
        transaction, namespaces = Transaction(self._consensus, barrier), await self._namespaces()
        found: dict[bytes, str] = {}
        for path in ["", *namespaces.by_path]:
            scope = ROOT if not path else namespaces.scope(path)
            assert scope is not None
            if path:
                found[barrier.physical(f"{_NAMESPACES}/{scope.uuid}")] = path
            if await transaction.get(scope.shared(MOUNTS_NAME)) is None:
                continue  # a filter excluded the namespace from this cluster before it was promoted
            for mount, what in (await mount_table(transaction, scope)).mounts.items():
                found[barrier.physical(what.records(scope))] = path + mount
        return found
