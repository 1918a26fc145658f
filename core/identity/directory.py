"""The identity store of one namespace, as one request sees it.

entity/<id>                          the entity with its aliases, and the ids of the groups that it is in
entity-name/<name in lower case>     its id
moved/<id>                           the id of the entity that this one was merged into
alias/<id>                           the id of its entity
alias-of/<accessor>/<hash of name>   the id of its entity: a login reads this and the entity
group/<id>                           the group with its alias, the groups in it and those that it is in
group-name/<name in lower case>      its id
group-alias/<id>                     the id of its group
group-alias-of/<accessor>/<hash>     the id of its group
member/<group>/<entity>              empty: for showing a group's members. What counts stands in the entity.
mfa                                  how second factors are proven, and by whom (`mfa/settings.py`)
factor/<entity>/<method>             an entity's second factor (`mfa/factors.py`)

Every index is written with the record that it leads to, in one batch. Names are found as they are spelled; two that
differ in case only cannot stand beside one another.
"""

from __future__ import annotations

import hashlib
from collections.abc import AsyncGenerator, Callable, Sequence
from typing import TypeVar
from uuid import UUID

from holdfast.core.identity.records import Alias, Entity, Group, decode, encode
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.names import all_names, scan
from holdfast.proto.errors import AlreadyExists, Corruption

N = TypeVar("N", Entity, Group)


class Directory:
    """Reads and writes records with their indexes. A record read or put is remembered, so that a walk over groups
    decodes each once."""

    def __init__(self, view: StorageView) -> None:
        self._view = view
        self._groups: dict[str, Group | None] = {}

    # --- entities

    async def entity(self, id_: str) -> Entity | None:
        """The entity of an id; None when there is none, or it was merged into another."""
        record = await self._get("entity", id_)
        return None if record is None else decode(record, Entity)

    async def moved(self, id_: str) -> Entity | None:
        """The entity of an id, or the one that this was merged into."""
        if (entity := await self.entity(id_)) is not None:
            return entity
        target = await self._get("moved", id_)
        return None if target is None else await self._led_to(target)

    async def entity_named(self, name: str) -> Entity | None:
        """The entity of a name, as it is spelled."""
        entity = await self._entity_by(f"entity-name/{name.lower()}") if name else None
        return entity if entity is not None and entity.name == name else None

    async def entity_of_alias(self, accessor: str, name: str) -> Entity | None:
        """The entity that a mount knows under a name. Both records are kept: who logs in does so again."""
        id_ = await self._view.parsed(_alias_path("alias-of", accessor, name), _id)
        entity = None if id_ is None else _there(await self._view.parsed(f"entity/{id_}", _entity))
        return entity and _with(entity, any(_place(alias) == (accessor, name) for alias in entity.aliases))

    async def entity_of_alias_id(self, id_: str) -> Entity | None:
        """The entity that has an alias."""
        record = await self._get("alias", id_)
        entity = None if record is None else await self._led_to(record)
        return entity and _with(entity, any(alias.id == id_ for alias in entity.aliases))

    async def put_entity(self, entity: Entity, before: Entity | None = None) -> None:
        """Store an entity and what leads to it. before: how it is stored; None for a new one. Raises AlreadyExists when
        its name or one of its aliases is another's."""
        if before is None or before.name.lower() != entity.name.lower():
            if before is not None:
                self._view.delete(f"entity-name/{before.name.lower()}")
            await self._claim(
                f"entity-name/{entity.name.lower()}",
                entity.id,
                "an entity with this name, in this or another case of letters",
            )
        kept = {alias.id: alias for alias in entity.aliases}
        known = {} if before is None else {alias.id: alias for alias in before.aliases}
        for id_, alias in known.items():
            if id_ not in kept:
                self._view.delete(f"alias/{id_}")
            if id_ not in kept or _place(kept[id_]) != _place(alias):
                self._view.delete(_alias_path("alias-of", *_place(alias)))
        for id_, alias in kept.items():
            if id_ not in known:
                self._view.put(f"alias/{id_}", entity.id.encode())
            if id_ not in known or _place(known[id_]) != _place(alias):
                await self._claim(
                    _alias_path("alias-of", *_place(alias)), entity.id, "an alias of this mount with this name"
                )
        joined = set(entity.groups)
        left = set() if before is None else set(before.groups)
        for group in sorted(left - joined):
            self._view.delete(f"member/{group}/{entity.id}")
        for group in sorted(joined - left):
            self._view.put(f"member/{group}/{entity.id}", b"")
        for moved in sorted(set(entity.merged) - (set() if before is None else set(before.merged))):
            self._view.put(f"moved/{moved}", entity.id.encode())
        self._view.put(f"entity/{entity.id}", encode(entity))

    def drop_entity(self, entity: Entity) -> None:
        """Remove an entity and all that leads to it."""
        self._view.delete(f"entity/{entity.id}")
        self._view.delete(f"entity-name/{entity.name.lower()}")
        for alias in entity.aliases:
            self._view.delete(f"alias/{alias.id}")
            self._view.delete(_alias_path("alias-of", *_place(alias)))
        for group in entity.groups:
            self._view.delete(f"member/{group}/{entity.id}")
        for moved in entity.merged:
            self._view.delete(f"moved/{moved}")

    async def hand_on_factors(self, from_id: str, to_id: str = "") -> None:
        """Give the second factors of an entity that goes to another, but for methods that the other has one of; without
        one they go, too."""
        for method in await all_names(self._view, f"factor/{from_id}"):
            path, other = f"factor/{from_id}/{method}", f"factor/{to_id}/{method}"
            record = await self._view.get(path)
            if record is not None:
                self._view.delete(path)
                if to_id and await self._view.get(other) is None:
                    self._view.put(other, record)

    # --- groups

    async def group(self, id_: str) -> Group | None:
        """The group of an id."""
        if id_ not in self._groups:
            record = await self._get("group", id_)
            self._groups[id_] = None if record is None else decode(record, Group)
        return self._groups[id_]

    async def group_named(self, name: str) -> Group | None:
        """The group of a name, as it is spelled."""
        group = await self._group_by(f"group-name/{name.lower()}") if name else None
        return group if group is not None and group.name == name else None

    async def group_of_alias(self, accessor: str, name: str) -> Group | None:
        """The external group that a mount knows under a name."""
        group = await self._group_by(_alias_path("group-alias-of", accessor, name))
        return group and _with(group, group.alias is not None and _place(group.alias) == (accessor, name))

    async def group_of_alias_id(self, id_: str) -> Group | None:
        """The group that has an alias."""
        record = await self._get("group-alias", id_)
        group = None if record is None else _there(await self.group(record.decode()))
        return group and _with(group, group.alias is not None and group.alias.id == id_)

    async def put_group(self, group: Group, before: Group | None = None) -> None:
        """Store a group and what leads to it. Raises AlreadyExists as `put_entity`."""
        if before is None or before.name.lower() != group.name.lower():
            if before is not None:
                self._view.delete(f"group-name/{before.name.lower()}")
            await self._claim(
                f"group-name/{group.name.lower()}",
                group.id,
                "a group with this name, in this or another case of letters",
            )
        known, kept = None if before is None else before.alias, group.alias
        if known is not None and (kept is None or kept.id != known.id):
            self._view.delete(f"group-alias/{known.id}")
        if known is not None and (kept is None or _place(kept) != _place(known)):
            self._view.delete(_alias_path("group-alias-of", *_place(known)))
        if kept is not None:
            self._view.put(f"group-alias/{kept.id}", group.id.encode())
            if known is None or _place(known) != _place(kept):
                await self._claim(
                    _alias_path("group-alias-of", *_place(kept)), group.id, "a group alias of this mount with this name"
                )
        self._replace(group)

    async def drop_group(self, group: Group) -> None:
        """Remove a group and all that leads to it but the entities, in which its id means nothing then, and the
        records of its members."""
        self._view.delete(f"group/{group.id}")
        self._view.delete(f"group-name/{group.name.lower()}")
        if group.alias is not None:
            self._view.delete(f"group-alias/{group.alias.id}")
            self._view.delete(_alias_path("group-alias-of", *_place(group.alias)))
        self._groups[group.id] = None

    def _replace(self, group: Group) -> None:
        self._view.put(f"group/{group.id}", encode(group))
        self._groups[group.id] = group

    async def members(self, group_id: str, *, limit: int) -> Sequence[str]:
        """The ids of up to `limit` entities in a group; what is committed, and no precondition."""
        return await self._view.list(f"member/{group_id}", limit=limit)

    async def all_members(self, group_id: str) -> list[str]:
        """The sorted ids of all entities in a group; committed state, and no precondition."""
        return await all_names(self._view, f"member/{group_id}")

    def drop_members(self, group_id: str, entity_ids: Sequence[str]) -> None:
        """Remove records of a group's members."""
        for entity_id in entity_ids:
            self._view.delete(f"member/{group_id}/{entity_id}")

    # --- pages

    def scan(self, kind: str, after: str) -> AsyncGenerator[str, None]:
        """Yield the names directly below one of the parts above, in storage order."""
        return scan(self._view, kind, after)

    async def named_by(self, kind: str, key: str) -> str:
        """What an index leads to."""
        record = await self._view.get(f"{kind}/{key}")
        return "" if record is None else record.decode()

    async def _get(self, kind: str, id_: str) -> bytes | None:
        """By an id that a caller gave: one that cannot be one is no one's."""
        return await self._view.get(f"{kind}/{id_}") if is_id(id_) else None

    async def _entity_by(self, path: str) -> Entity | None:
        record = await self._view.get(path)
        return None if record is None else await self._led_to(record)

    async def _led_to(self, record: bytes) -> Entity:
        return _there(await self.entity(record.decode()))

    async def _group_by(self, path: str) -> Group | None:
        record = await self._view.get(path)
        return None if record is None else _there(await self.group(record.decode()))

    async def _claim(self, path: str, id_: str, what: str) -> None:
        taken = await self._view.get(path)
        if taken is not None and taken.decode() != id_:
            raise AlreadyExists(f"there is {what}: choose another, or change that one")
        self._view.put(path, id_.encode())


def _there(found: N | None) -> N:
    if found is None:
        raise Corruption("an index of the identity store leads nowhere: restore this node from its peers")
    return found


def _with(found: N, has_it: bool) -> N:  # noqa: FBT001
    """What an index led to, if it has what it was found by: half of another write may be seen, which the request is
    evaluated again for."""
    return _there(found if has_it else None)


def _id(record: bytes | None) -> str | None:
    return None if record is None else record.decode()


def _entity(record: bytes | None) -> Entity | None:
    return None if record is None else decode(record, Entity)


def is_id(text: str) -> bool:
    """Whether a text has the form of an id: then it is one segment of a path."""
    return len(text) == _ID_CHARS and text.replace("-", "").isalnum() and text.isascii()


_ID_CHARS = 36


def new_id(random_bytes: Callable[[int], bytes]) -> str:
    """A new id: a random UUID."""
    return str(UUID(bytes=random_bytes(16), version=4))


def made_up_name(kind: str, id_: str) -> str:
    """The name of an entity or a group that was given none, as Vault's."""
    return f"{kind}_{id_[:8]}{id_[24:28]}"


def _place(alias: Alias) -> tuple[str, str]:
    return alias.mount_accessor, alias.name


def _alias_path(kind: str, accessor: str, name: str) -> str:
    """Names may hold anything and be long: what stands in the path is their hash."""
    return f"{kind}/{accessor}/{hashlib.sha256(name.encode(errors='surrogatepass')).hexdigest()}"
