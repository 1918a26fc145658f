"""The identity store of one namespace, as seen by one request.

entity/<id>                          the entity, with its aliases and the IDs of its groups
entity-groups/<id>                   replaces the `groups` of a large entity record
entity-name/<`name_key`>             the entity's ID
moved/<id>                           the ID of the entity that this one was merged into
alias/<id>                           the ID of the alias's entity
alias-of/<accessor>/<hash of name>   the ID of the alias's entity; a login reads this and the entity
alias-of/<accessor>/<hash>.<site>    the same for an alias that matches only in one site (`sites.py`)
alias-case/<accessor>/<hash>/<hash>  an alias name with upper-case letters, below the hash of its lower-case form
group/<id>                           the group, with its alias, member groups and parent groups
group-name/<`name_key`>              the group's ID
group-alias/<id>                     the ID of the alias's group
group-alias-of/<accessor>/<hash>     the ID of the alias's group
imported-mount/<accessor>            empty; the mount has entries in one of the next two indexes
imported-entity/<accessor>/<hash>    the name of an entity alias from Vault, below the hash of its lower-case form
imported-group/<accessor>/<hash>     the same for a group alias, also for an LDAP group's that a client wrote
member/<group>/<entity>              empty; only for listing members, since the entity record is authoritative
mfa                                  MFA methods and login enforcements (`mfa/settings.py`)
factor/<entity>/<method>             an entity's MFA secret (`mfa/factors.py`)

Every index entry is written in the same batch as its record. Two names that differ only in case cannot coexist.
"""

import hashlib
import string
from collections.abc import AsyncGenerator, AsyncIterator, Awaitable, Callable, Sequence
from functools import partial
from typing import Literal
from uuid import UUID

import msgspec

from holdfast.core.identity.records import Alias, Entity, Group, decode, encode
from holdfast.core.identity.sites import Site
from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.diagnostics import stored_records
from holdfast.core.plugin.internal.replicas import committed_revision
from holdfast.core.plugin.names import Page, all_names, paced, scan, scan_sorted, select_names
from holdfast.proto.errors import AlreadyExists
from holdfast.storage.bad_records import BadRecord, MissingRecord, undecodable

AliasKind = Literal["entity", "group"]

_ASCII_LOWER = str.maketrans(string.ascii_uppercase, string.ascii_lowercase)
"""A translation table that lowercases only ASCII letters.

Unicode case folding would equate different names, such as one with a Kelvin sign and one with a K.
"""

_MEMBERSHIPS = ("groups", "lapsed_groups", "alias_generations")
"""The attributes of an entity that describe its groups."""

_LARGE_BYTES = 1024
"""Part of the stored format: only an entity with a longer record can have an entry in `entity-groups`."""

ALIAS_TAKEN = "alias with combination of mount accessor and name already exists"
GROUP_ALIAS_TAKEN = "combination of mount and group alias name is already in use"

_GROUP_MEMBERSHIPS = ("updated", "modify_index", "entities_written", "parents")
"""What changes in a group's record when it gets or loses an entity or a parent."""


class Directory:
    """Reads and writes identity records and their indexes. Groups are cached, so a traversal decodes each only once.

    site: the site whose entity aliases are found by name, besides those that all clusters share.
    """

    def __init__(
        self,
        view: StorageView,
        site: Site | None = None,
        *,
        find_revision: Callable[[str], Awaitable[int | None]] | None = None,
    ) -> None:
        self._find_revision = find_revision or partial(committed_revision, view)
        self.site = site
        self._view = view
        self._groups: dict[str, Group | None] = {}

    # --- entities

    @property
    def view(self) -> StorageView:
        """The storage of the identity store."""
        return self._view

    async def entity(self, id_: str) -> Entity | None:
        """Return the entity with an ID, or None if it does not exist or was merged into another."""
        record = await self._get("entity", id_)
        if record is None:
            return None
        entity = decode(record, Entity)
        return await self._with_separate_groups(entity) if len(record) > _LARGE_BYTES else entity

    async def _with_separate_groups(self, entity: Entity) -> Entity:
        groups = await self._view.parsed(f"entity-groups/{entity.id}", _group_ids)
        return entity if groups is None else msgspec.structs.replace(entity, groups=groups)

    async def moved(self, id_: str) -> Entity | None:
        """Return the entity with an ID, or the entity that it was merged into."""
        if (entity := await self.entity(id_)) is not None:
            return entity
        target = await self._get("moved", id_)
        return None if target is None else await self._entity_at(target)

    async def entity_named(self, name: str, *, any_case: bool = False) -> Entity | None:
        """Return the entity with this name, or None."""
        entity = await self._entity_by(f"entity-name/{name_key(name)}") if name else None
        return entity if entity is not None and (any_case or entity.name == name) else None

    async def entity_of_alias(self, accessor: str, name: str) -> Entity | None:
        """Return the entity that has this alias on a mount, or None. Both records are cached, since logins repeat."""
        path = _alias_path("alias-of", accessor, name)
        if self.site is None:
            return await self._indexed_entity(path, accessor, name)
        for origin in await self.site.list_origins():
            entity = await self._indexed_entity(f"{path}.{origin}", accessor, name)
            for alias in entity.aliases if entity else ():
                if alias.mount_accessor == accessor and await self.site.has(alias):
                    return entity
        # An interrupted write or a restore can leave a secondary's own alias unrecorded.
        own = await self._indexed_entity(f"{path}.{self.site.id}", accessor, name)
        return own or await self._indexed_entity(path, accessor, name)

    async def _indexed_entity(self, path: str, accessor: str, name: str) -> Entity | None:
        id_ = await self._view.parsed(path, _id)
        if id_ is None:
            return None
        stored, is_large = await self._view.parsed(f"entity/{id_}", _entity)
        entity = _require(stored, id_)
        if is_large:
            entity = await self._with_separate_groups(entity)
        return _verified(entity, any(_alias_key(alias) == (accessor, name) for alias in entity.aliases))

    async def spellings_of_alias(self, accessor: str, name: str) -> list[str]:
        """Return the mount's alias names that equal `name` except for ASCII letter case, the exact spelling first.

        Releases before 0.3 do not maintain `alias-case`, so its entries are verified, and an alias that they stored is
        indexed only when its entity is next written.
        """
        lower = name.translate(_ASCII_LOWER)
        folder = _alias_path("alias-case", accessor, lower)
        indexed = [await self._view.get(f"{folder}/{key}") for key in await self._view.list(folder)]
        candidates = dict.fromkeys(
            (name, lower, *sorted(text.decode(errors="surrogatepass") for text in indexed if text))
        )
        return [spelling for spelling in candidates if await self.entity_of_alias(accessor, spelling) is not None]

    async def entities_without_case_index(self) -> AsyncIterator[str]:
        """Yield the IDs of entities with an alias that only its exact spelling finds (see `spellings_of_alias`)."""
        async for id_, entity in stored_records(self._view, "entity", Entity):
            for path in filter(None, map(_case_path, entity.aliases)):
                if await self._view.get(path) is None:
                    yield id_
                    break

    async def entity_of_alias_id(self, id_: str) -> Entity | None:
        """Return the entity that has the alias with this ID, or None."""
        record = await self._get("alias", id_)
        entity = None if record is None else await self._entity_at(record)
        return entity and _verified(entity, any(alias.id == id_ for alias in entity.aliases))

    async def put_entity(self, entity: Entity, before: Entity | None = None) -> None:
        """Store an entity and update its indexes. Raises AlreadyExists if its name or an alias belongs to another
        entity.

        before: the stored version; None for a new entity.
        """
        if before is None or before.name.lower() != entity.name.lower():
            if before is not None:
                self._view.delete(f"entity-name/{name_key(before.name)}")
            await self._claim_name("entity", entity)
        new = {alias.id: alias for alias in entity.aliases}
        old = {} if before is None else {alias.id: alias for alias in before.aliases}
        for id_, alias in old.items():
            if id_ not in new:
                self._view.delete(f"alias/{id_}")
            if id_ not in new or _login_path(new[id_]) != _login_path(alias):
                self._unindex_alias(alias)
        for id_, alias in new.items():
            if path := _case_path(alias):
                self._view.put(path, alias.name.encode(errors="surrogatepass"))
            if id_ not in old:
                self._view.put(f"alias/{id_}", entity.id.encode())
            if id_ not in old or _login_path(old[id_]) != _login_path(alias):
                await self._claim(_login_path(alias), entity.id, ALIAS_TAKEN)
        joined = set(entity.groups)
        left = set() if before is None else set(before.groups)
        for group in sorted(left - joined):
            self._view.delete(f"member/{group}/{entity.id}")
        for group in sorted(joined - left):
            self._view.put(f"member/{group}/{entity.id}", b"")
        for moved in sorted(set(entity.merged) - (set() if before is None else set(before.merged))):
            self._view.put(f"moved/{moved}", entity.id.encode())
        await self._put_record(entity, before)

    async def _put_record(self, entity: Entity, before: Entity | None) -> None:
        """Write only the groups of a large entity if nothing else changes, so that a whole group fits in a batch."""
        path = f"entity/{entity.id}"
        if before is not None and len(await self._view.get(path) or b"") > _LARGE_BYTES:
            if msgspec.structs.replace(before, groups=entity.groups) == entity:
                self._view.put(f"entity-groups/{entity.id}", " ".join(entity.groups).encode())
                return
            if await self._view.get(f"entity-groups/{entity.id}") is not None:
                self._view.delete(f"entity-groups/{entity.id}")
        self._view.put(path, encode(await self._with_settings_revision(path, entity, _MEMBERSHIPS)))

    async def _with_settings_revision[Stored: (Entity, Group)](
        self, path: str, record: Stored, memberships: Sequence[str]
    ) -> Stored:
        """Note since when only these attributes have changed, so that a failover takes nothing else for unsent."""
        revision: int | None = None
        if (encoded := await self._view.get(path)) is not None:
            stored = decode(encoded, type(record))
            ignored = {name: getattr(record, name) for name in (*memberships, "settings_revision")}
            if msgspec.structs.replace(stored, **ignored) == record:
                revision = stored.settings_revision or await self._find_revision(path)
        return msgspec.structs.replace(record, settings_revision=revision or msgspec.UNSET)

    def drop_entity(self, entity: Entity) -> None:
        """Delete an entity and its index entries."""
        self._view.delete(f"entity-groups/{entity.id}")
        self._view.delete(f"entity/{entity.id}")
        self._view.delete(f"entity-name/{name_key(entity.name)}")
        for alias in entity.aliases:
            self._view.delete(f"alias/{alias.id}")
            self._unindex_alias(alias)
        for group in entity.groups:
            self._view.delete(f"member/{group}/{entity.id}")
        for moved in entity.merged:
            self._view.delete(f"moved/{moved}")

    async def move_mfa_secrets(self, from_id: str, to_id: str = "") -> None:
        """Move a removed entity's MFA secrets to another entity, except for methods that it already has.

        Without `to_id`, the secrets are deleted.
        """
        for method in await all_names(self._view, f"factor/{from_id}"):
            path, other = f"factor/{from_id}/{method}", f"factor/{to_id}/{method}"
            record = await self._view.get(path)
            if record is not None:
                self._view.delete(path)
                if to_id and await self._view.get(other) is None:
                    self._view.put(other, record)

    # --- groups

    async def group(self, id_: str) -> Group | None:
        """Return the group with an ID, or None."""
        if id_ not in self._groups:
            record = await self._get("group", id_)
            self._groups[id_] = None if record is None else decode(record, Group)
        return self._groups[id_]

    async def group_named(self, name: str, *, any_case: bool = False) -> Group | None:
        """Return the group with this name, or None."""
        group = await self._group_by(f"group-name/{name_key(name)}") if name else None
        return group if group is not None and (any_case or group.name == name) else None

    async def group_of_alias(self, accessor: str, name: str) -> Group | None:
        """Return the external group that has this alias on a mount, or None."""
        group = await self._group_by(_alias_path("group-alias-of", accessor, name))
        return group and _verified(group, group.alias is not None and _alias_key(group.alias) == (accessor, name))

    async def groups_of_aliases(self, accessor: str, names: Sequence[str]) -> list[Group]:
        """Return the external groups that have these aliases on a mount. A name without one adds no precondition."""
        with self._view.listings(checked=False):
            return [
                group
                async for name in paced(names)
                if await self._view.probe(_alias_path("group-alias-of", accessor, name))
                and (group := await self.group_of_alias(accessor, name)) is not None
            ]

    async def group_of_alias_id(self, id_: str) -> Group | None:
        """Return the group that has the alias with this ID, or None."""
        record = await self._get("group-alias", id_)
        group = None if record is None else await self._group_at(record)
        return group and _verified(group, group.alias is not None and group.alias.id == id_)

    async def put_group(self, group: Group, before: Group | None = None) -> None:
        """Store a group and update its indexes. Raises AlreadyExists if its name or alias belongs to another group."""
        if before is None or before.name.lower() != group.name.lower():
            if before is not None:
                self._view.delete(f"group-name/{name_key(before.name)}")
            await self._claim_name("group", group)
        old, new = None if before is None else before.alias, group.alias
        if old is not None and (new is None or new.id != old.id):
            self._view.delete(f"group-alias/{old.id}")
        if old is not None and (new is None or _alias_key(new) != _alias_key(old)):
            self._view.delete(_alias_path("group-alias-of", *_alias_key(old)))
        if new is not None:
            self._view.put(f"group-alias/{new.id}", group.id.encode())
            if old is None or _alias_key(old) != _alias_key(new):
                await self._claim(_alias_path("group-alias-of", *_alias_key(new)), group.id, GROUP_ALIAS_TAKEN)
        path = f"group/{group.id}"
        self._view.put(path, encode(await self._with_settings_revision(path, group, _GROUP_MEMBERSHIPS)))
        self._groups[group.id] = group

    async def drop_group(self, group: Group) -> None:
        """Delete a group and its index entries, except the member index. Its ID remains in entities, where it is
        ignored.
        """
        self._view.delete(f"group/{group.id}")
        self._view.delete(f"group-name/{name_key(group.name)}")
        if group.alias is not None:
            self._view.delete(f"group-alias/{group.alias.id}")
            self._view.delete(_alias_path("group-alias-of", *_alias_key(group.alias)))
        self._groups[group.id] = None

    async def members(self, group_id: str, *, limit: int) -> Sequence[str]:
        """Return the IDs of up to `limit` member entities, from committed state."""
        return await self._view.list(f"member/{group_id}", limit=limit)

    async def all_members(self, group_id: str) -> list[str]:
        """Return the sorted IDs of all member entities, from committed state."""
        return await all_names(self._view, f"member/{group_id}")

    def drop_members(self, group_id: str, entity_ids: Sequence[str]) -> None:
        """Delete entries from a group's member index."""
        for entity_id in entity_ids:
            self._view.delete(f"member/{group_id}/{entity_id}")

    # --- aliases imported from Vault

    def ignore_case_of(self, kind: AliasKind, alias: Alias) -> None:
        """Let logins match an alias in any letter case, as in Vault."""
        self._view.put(f"imported-mount/{alias.mount_accessor}", b"")
        path = _alias_path(f"imported-{kind}", alias.mount_accessor, alias.name.lower())
        self._view.put(path, alias.name.encode(errors="surrogatepass"))

    async def imported_spellings(self, kind: AliasKind, accessor: str, names: Sequence[str]) -> tuple[str, ...]:
        """Return the names, each spelled like the imported alias that it matches, unless an alias has it exactly."""
        if not names or not await self._view.parsed(f"imported-mount/{accessor}", _exists):
            return tuple(names)
        return tuple([await self._imported_spelling(kind, accessor, name) async for name in paced(names)])

    async def _imported_spelling(self, kind: AliasKind, accessor: str, name: str) -> str:
        path = _alias_path(f"imported-{kind}", accessor, name.lower())
        with self._view.listings(checked=False):
            record = await self._view.get(path) if await self._view.probe(path) else None
        if record is None or (imported := record.decode(errors="surrogatepass")) == name:
            return name
        find = self.entity_of_alias if kind == "entity" else self.group_of_alias
        # The index is not updated when an alias is renamed or deleted.
        return imported if await find(accessor, name) is None and await find(accessor, imported) is not None else name

    # --- listing

    def scan(self, kind: str, after: str, *, alphabetical: bool = False) -> AsyncGenerator[str]:
        """Yield the keys directly below a prefix such as `entity`, by default in storage order."""
        return (scan_sorted if alphabetical else scan)(self._view, kind, after)

    async def select(self, ctx: HandlerContext, kind: str) -> Page:
        """Return the page of the keys directly below a prefix that a list request selects."""
        return await select_names(ctx, self._view, kind)

    async def named_by(self, kind: str, key: str) -> str:
        """Return the entity or group ID under `key` in an index, or "". kind: the index, such as "entity-name"."""
        record = await self._view.get(f"{kind}/{key}")
        return "" if record is None else _decode_id(record)

    async def _get(self, kind: str, id_: str) -> bytes | None:
        """Read a record by a client-supplied ID. A malformed ID finds nothing."""
        return await self._view.get(f"{kind}/{id_}") if is_id(id_) else None

    async def _entity_by(self, path: str) -> Entity | None:
        record = await self._view.get(path)
        return None if record is None else await self._entity_at(record)

    async def _entity_at(self, record: bytes) -> Entity:
        id_ = _decode_id(record)
        return _require(await self.entity(id_), id_)

    async def _group_at(self, record: bytes) -> Group:
        id_ = _decode_id(record)
        return _require(await self.group(id_), id_)

    async def _group_by(self, path: str) -> Group | None:
        record = await self._view.get(path)
        return None if record is None else await self._group_at(record)

    def _unindex_alias(self, alias: Alias) -> None:
        self._view.delete(_login_path(alias))
        if path := _case_path(alias):
            self._view.delete(path)

    async def _claim_name(self, kind: AliasKind, owner: Entity | Group) -> None:
        conflict = f"{kind} name is already in use (ignoring case)"
        await self._claim(f"{kind}-name/{name_key(owner.name)}", owner.id, conflict)

    async def _claim(self, path: str, id_: str, conflict: str) -> None:
        taken = await self._view.get(path)
        if taken is not None and _decode_id(taken) != id_:
            raise AlreadyExists(f"{conflict}: choose another name, or update the existing one")
        self._view.put(path, id_.encode())


def _require[N: (Entity, Group)](record: N | None, id_: str) -> N:
    """Return the record that an index entry refers to. id_: the entry's content."""
    if record is None:
        raise MissingRecord("an identity store index points to a missing record", id_.encode())
    return record


def _verified[N: (Entity, Group)](record: N, matches: bool) -> N:  # noqa: FBT001
    """Return an indexed record, or raise BadRecord if it does not match the index."""
    if not matches:
        raise BadRecord("an identity store index points to a record without that alias", record.id.encode())
    return record


def _exists(record: bytes | None) -> bool:
    return record is not None


def _decode_id(record: bytes) -> str:
    """Decode an index entry. Raises BadRecord."""
    if not (record.isascii() and is_id(record.decode())):
        raise undecodable("an identity store index", record)
    return record.decode()


def _id(record: bytes | None) -> str | None:
    return None if record is None else _decode_id(record)


def _entity(record: bytes | None) -> tuple[Entity | None, bool]:
    """Return an entity as its own record has it, and whether that is large."""
    return (None, False) if record is None else (decode(record, Entity), len(record) > _LARGE_BYTES)


def _group_ids(record: bytes | None) -> tuple[str, ...] | None:
    return None if record is None else tuple(map(_decode_id, record.split()))


def is_id(text: str) -> bool:
    """Return whether a string has the form of an ID, and is therefore a single path segment.

    An ID that was imported from a namespace of OpenBao ends with "." and that namespace's ID.
    """
    uuid, dot, suffix = text.partition(".")
    is_suffix_valid = not dot or (suffix.isalnum() and len(suffix) <= _ID_CHARS)
    return len(uuid) == _ID_CHARS and uuid.replace("-", "").isalnum() and is_suffix_valid and text.isascii()


_ID_CHARS = 36


def new_id(random_bytes: Callable[[int], bytes]) -> str:
    """Generate an ID: a random UUID."""
    return str(UUID(bytes=random_bytes(16), version=4))


def name_key(name: str) -> str:
    """Return the key of a name in the index. An upper-case letter, which no other key has, stands for "/"."""
    return name.lower().replace("/", "A")


def default_name(kind: str, id_: str) -> str:
    """Return the default name of an entity or a group, in Vault's format."""
    return f"{kind}_{id_[:8]}{id_[24:28]}"


def _alias_key(alias: Alias) -> tuple[str, str]:
    return alias.mount_accessor, alias.name


def _site_suffix(alias: Alias) -> str:
    return f".{alias.site}" if alias.site else ""


def _login_path(alias: Alias) -> str:
    """Return an entity alias's path in the `alias-of` index."""
    return _alias_path("alias-of", *_alias_key(alias)) + _site_suffix(alias)


def _case_path(alias: Alias) -> str:
    """Return an alias's path in the `alias-case` index, or "" if its name is in lower case and needs no entry."""
    lower = alias.name.translate(_ASCII_LOWER)
    if lower == alias.name:
        return ""
    exact = hashlib.sha256(alias.name.encode(errors="surrogatepass")).hexdigest()
    return f"{_alias_path('alias-case', alias.mount_accessor, lower)}/{exact}{_site_suffix(alias)}"


def _alias_path(kind: str, accessor: str, name: str) -> str:
    """Return the index path of an alias. The name is hashed, because it may be long and contain any character."""
    return f"{kind}/{accessor}/{hashlib.sha256(name.encode(errors='surrogatepass')).hexdigest()}"
