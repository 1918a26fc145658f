"""What is set up of second factors in a namespace: the methods, and which logins have to prove one.

One record of the identity store, `mfa`, since every login reads all of it. What is set up in a namespace holds for
those below it, too.
"""

from __future__ import annotations

from collections.abc import Container, Iterator, Mapping, Sequence

import msgspec

from holdfast.core.identity.context import identity_prefix
from holdfast.core.mounts.scope import Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.decoding import FORMAT, decode_record
from holdfast.storage.transaction import Transaction

SETTINGS_NAME = "mfa"

METHODS_MAX = ENFORCEMENTS_MAX = 100
"""How many of each a namespace may have."""

_BYTES_MAX = 256 * 1024
"""How much both may be together."""


class Method(msgspec.Struct, frozen=True, kw_only=True):
    """A way to prove a second factor: codes by time. What its keys are like, as `Key` has it.

    attempts_max: how many wrong codes in a row are taken before there is a wait. enrols: whether who has no factor yet
    makes one while logging in.
    """

    id: str
    name: str
    issuer: str
    algorithm: str
    digits: int
    period_s: int
    skew: int
    key_size: int
    qr_size: int
    attempts_max: int
    enrols: bool = False

    @property
    def shown(self) -> str:
        """What people call it."""
        return self.name or self.id


class Enforcement(msgspec.Struct, frozen=True, kw_only=True):
    """Logins that take a second factor: by any of the methods, when any of the rest says that it is about them."""

    id: str
    name: str
    methods: tuple[str, ...]
    accessors: tuple[str, ...] = ()
    types: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    entities: tuple[str, ...] = ()

    def concerns(self, accessor: str, type_: str, entity_ids: Container[str], groups: Container[str]) -> bool:
        """Whether it is about a login: by the accessor and the type of the auth method, the entity with those that were
        merged into it, and its groups."""
        return (
            accessor in self.accessors
            or type_ in self.types
            or any(entity in entity_ids for entity in self.entities)
            or any(group in groups for group in self.groups)
        )


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """Both, by id and by name."""

    methods: dict[str, Method] = {}
    enforcements: dict[str, Enforcement] = {}
    format: int = FORMAT

    def encode(self) -> bytes:
        """The stored form. Raises FailedPrecondition for too much of it."""
        record = msgspec.msgpack.encode(self)
        if len(self.methods) > METHODS_MAX or len(self.enforcements) > ENFORCEMENTS_MAX or len(record) > _BYTES_MAX:
            raise FailedPrecondition(
                f"a namespace may have {METHODS_MAX} methods and {ENFORCEMENTS_MAX} login enforcements, of"
                f" {_BYTES_MAX // 1024} KiB together: name groups in place of entities"
            )
        return record

    @classmethod
    def decode(cls, record: bytes | None) -> Settings:
        """Nothing is set up where there is no record. Raises Corruption."""
        return decode_record(record, cls, "the record of second factors") or _NOTHING


_NOTHING = Settings()


async def settings_of(txn: Transaction, scope: Scope) -> Settings:
    """What a namespace has set up itself."""
    return await txn.parsed(f"{identity_prefix(scope)}/{SETTINGS_NAME}", Settings.decode)


class Standing:
    """What holds in a namespace: its own settings, and those of the namespaces above it."""

    def __init__(self, settings: Sequence[tuple[Scope, Settings]]) -> None:
        self._settings = settings

    @classmethod
    async def of(cls, txn: Transaction, scope: Scope) -> Standing:
        """What holds in one namespace."""
        above = (await stored_namespaces(txn)).from_root(scope)
        return cls([(one, await settings_of(txn, one)) for one in above])

    @property
    def methods(self) -> Mapping[str, tuple[Scope, Method]]:
        """Every method by its id, with the namespace that has it."""
        return {id_: (scope, one) for scope, settings in self._settings for id_, one in settings.methods.items()}

    def method(self, named: str) -> Method | None:
        """The method of an id, or of a name: of two that have it the nearest one."""
        methods = [method for _, method in self.methods.values()]
        return next((one for one in reversed(methods) if named in (one.id, one.name) and named), None)

    def enforcements(self) -> Iterator[Enforcement]:
        """Every enforcement."""
        for _, settings in self._settings:
            yield from settings.enforcements.values()
