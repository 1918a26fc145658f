"""Who wrote and deleted a secret's versions, as Vault's metadata reports it.

`Secret.attribution` holds the encoded record, so that reading a secret's data does not parse it.
"""

import base64
import functools
import hashlib
from collections.abc import Iterable, Mapping
from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Object, Text
from holdfast.engines.kv.secret import Secret


class Actor(msgspec.Struct, frozen=True, array_like=True):
    """A caller and its operation. The attributes have the names of Vault's fields."""

    actor: str
    operation: str
    entity_id: str
    client_id: str


ACTOR = Object("Who made the change.", members={name: Text(f"Vault's {name}.") for name in Actor.__struct_fields__})
"""The parameter through which an import supplies an actor."""

ROTATION = Actor("holdfast", "rotate", "", "")
"""The author of a version that a built-in rotator generated."""


class _Record(msgspec.Struct, array_like=True):
    """Each distinct actor, and indexes into that list: of the last change, and by version number."""

    actors: list[Actor] = []
    last: int | None = None
    created: dict[int, int] = {}
    deleted: dict[int, int] = {}

    def index(self, actor: Actor) -> int:
        if actor not in self.actors:
            self.actors.append(actor)
        return self.actors.index(actor)

    def used_actors(self) -> list[Actor]:
        indexes = {self.last, *self.created.values(), *self.deleted.values()}
        return [self.actors[index] for index in indexes if index is not None]


_DECODER = msgspec.msgpack.Decoder(_Record)
_UNUSED_MAX = 4
"""How many more actors than entries a record may have before the unused ones are removed."""


def attributed(
    ctx: HandlerContext, secret: Secret, operation: str, *, created: int = 0, deleted: Iterable[int] = ()
) -> Secret:
    """Return a changed secret with the caller as its last author, and as that of the given versions."""
    actor = caller_as_actor(ctx, operation)
    return with_actors(secret, actor, {created: actor} if created else {}, dict.fromkeys(deleted, actor))


def caller_as_actor(ctx: HandlerContext, operation: str) -> Actor:
    """Return the actor of a request."""
    caller = ctx.caller
    client_id = caller.entity_id or _client_id(caller.token_policies, caller.scope.id or "root")
    return Actor(caller.display_name, operation, caller.entity_id, client_id)


def last_operation(secret: Secret) -> str:
    """Return the operation of the last recorded change, such as "patch"; empty if there is none."""
    record = _decode(secret)
    return "" if record.last is None else record.actors[record.last].operation


def imported_actors(versions: Iterable[Mapping[str, Any]], name: str) -> dict[int, Actor]:
    """Return the actors that an import's versions have in the parameter `name`, by version number."""
    return {version["version"]: Actor(**version[name]) for version in versions if version[name]}


def with_actors_from(secret: Secret, source: Secret, numbers: Mapping[int, int]) -> Secret:
    """Return the secret with the authors of versions from another history. numbers: maps the source's to its own."""
    record = _decode(source)
    created, deleted = (
        {numbers[number]: record.actors[index] for number, index in stored.items() if number in numbers}
        for stored in (record.created, record.deleted)
    )
    return with_actors(secret, None if record.last is None else record.actors[record.last], created, deleted)


def with_actors(
    secret: Secret, last: Actor | None, created: Mapping[int, Actor], deleted: Mapping[int, Actor]
) -> Secret:
    """Return the secret with these actors added, and without those of versions that it no longer has."""
    record = _decode(secret)
    record.last = None if last is None else record.index(last)
    for stored, added in ((record.created, created), (record.deleted, deleted)):
        for number, actor in added.items():
            stored[number] = record.index(actor)
        for number in stored.keys() - secret.versions.keys():
            del stored[number]
    if len(record.actors) > len(record.created) + len(record.deleted) + _UNUSED_MAX:
        record = _without_unused_actors(record)
    return msgspec.structs.replace(secret, attribution=msgspec.msgpack.encode(record))


def add_to_metadata(metadata: dict[str, Any], secret: Secret) -> dict[str, Any]:
    """Add Vault's fields to the response to a metadata read. They are null for changes that were not recorded."""
    record = _decode(secret)

    def describe(index: int | None) -> dict[str, str] | None:
        if index is None:
            return None
        return {name: value for name, value in msgspec.structs.asdict(record.actors[index]).items() if value}

    for number, version in secret.versions.items():
        deleter = record.deleted.get(number) if version.deletion else None
        if secret.deleted:  # a deleted secret rejects changes, so its deletion is the last one
            deleter = record.last
        metadata["versions"][str(number)] |= {
            "created_by": describe(record.created.get(number)),
            "deleted_by": describe(deleter),
        }
    return metadata | {"last_updated_by": describe(record.last)}


async def author_names(ctx: HandlerContext, secret: Secret) -> dict[str, dict[str, str]]:
    """Return the field of a metadata read with the authors' readable names by entity ID, unless none has one."""
    names = await ctx.find_names([actor.entity_id for actor in _decode(secret).used_actors()])
    return {"readable_names": names} if names else {}


def without_deletions(secret: Secret, numbers: Iterable[int]) -> Secret:
    """Return the secret without the record of who deleted these versions."""
    if not secret.attribution:
        return secret
    record = _decode(secret)
    for number in numbers:
        record.deleted.pop(number, None)
    return msgspec.structs.replace(secret, attribution=msgspec.msgpack.encode(record))


def _decode(secret: Secret) -> _Record:
    return _DECODER.decode(secret.attribution) if secret.attribution else _Record()


def _without_unused_actors(old: _Record) -> _Record:
    new = _Record()
    new.last = None if old.last is None else new.index(old.actors[old.last])
    new.created = {number: new.index(old.actors[index]) for number, index in old.created.items()}
    new.deleted = {number: new.index(old.actors[index]) for number, index in old.deleted.items()}
    return new


@functools.lru_cache(maxsize=256)
def _client_id(policies: tuple[str, ...], namespace_id: str) -> str:
    """Return the ID that Vault gives to all tokens that have these policies and no entity."""
    text = "\x7f".join(sorted(policies)) + f"\0{namespace_id}"
    return base64.b64encode(hashlib.sha256(text.encode()).digest()).decode()
