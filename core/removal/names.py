"""The names by which an entity can be a person's.

Metadata says little about a machine: an AppRole's `email` is usually its owner's, and a CI job's is that of whoever
started it. So it identifies an entity only if that belongs to a method for people. With a method that serves both, it
is merely a hint.
"""

import enum
from collections.abc import Iterator

from holdfast.core.identity.records import Alias, Entity

_METADATA_KEYS = ("email", "mail", "upn", "preferred_username", "username", "name")

_METHODS_FOR_PEOPLE = frozenset({"userpass", "ldap", "kerberos", "radius", "github", "oidc", "okta", "saml"})
_METHODS_FOR_MACHINES = frozenset({"approle", "kubernetes", "aws", "azure", "gcp"})


class _Owner(enum.IntEnum):
    MACHINE = enum.auto()
    UNKNOWN = enum.auto()
    PERSON = enum.auto()


def match(entity: Entity, wanted: str) -> str:
    """Return which kind of an entity's names is `wanted`, ignoring case, or "" if none is."""
    wanted = wanted.strip().casefold()
    return next((kind for kind, name in _list_names(entity, _Owner.PERSON) if name.casefold() == wanted), "")


def stems_of(entity: Entity) -> set[str]:
    """Return what the names of similar entities and accounts are compared with."""
    return {one for _, one in _list_stems(entity)} - {""}


def resemble(entity: Entity, stems: set[str]) -> str:
    """Return which kind of an entity's names has one of these stems, or "" if none has."""
    return next((kind for kind, one in _list_stems(entity) if one in stems), "")


def stem(name: str) -> str:
    """Return a name in lower case, without the domain of an email address."""
    return name.partition("@")[0].strip().casefold()


def _list_stems(entity: Entity) -> Iterator[tuple[str, str]]:
    """A provider's ID counts as a stem, because a renamed account gets a second entity. No name's stem has an "@"."""
    yield from ((kind, stem(name)) for kind, name in _list_names(entity, _Owner.UNKNOWN))
    yield from (("alias", f"@{alias.provider_account.id}") for alias in entity.aliases if alias.provider_account)


def _list_names(entity: Entity, trusted: _Owner) -> Iterator[tuple[str, str]]:
    """Yield each name with its kind. trusted: metadata counts if its owner is at least as likely to be a person."""
    yield "name", entity.name
    yield from (("alias", alias.name) for alias in entity.aliases)
    yield from (("claim", alias.claimed_name) for alias in entity.aliases if alias.claimed_name)
    yield from (("name", name) for name in entity.merged_names or ())
    if trusted < _Owner.PERSON:  # a former name may be someone else's today
        yield from (("name", name) for name in entity.former_names or ())
    aliases = [alias for alias in entity.aliases if _owner_of(alias) >= trusted]
    if entity.aliases and not aliases:
        return
    of_aliases = (metadata for alias in aliases for metadata in (alias.metadata, alias.custom_metadata))
    for metadata in filter(None, (entity.metadata, *of_aliases)):
        yield from (("metadata", metadata[key]) for key in _METADATA_KEYS if key in metadata)


def _owner_of(alias: Alias) -> _Owner:
    """The accessor has the method's type, even after its mount is disabled. Only a browser's login claims a name."""
    method = alias.mount_accessor.removeprefix("auth_").rpartition("_")[0]
    if method in _METHODS_FOR_PEOPLE or alias.claimed_name:
        return _Owner.PERSON
    return _Owner.MACHINE if method in _METHODS_FOR_MACHINES else _Owner.UNKNOWN
