"""A namespace's MFA settings: its methods and login enforcements. They also apply to its descendants.

They are one record in the identity store, `mfa`, because every login reads all of them.
"""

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
"""The maximum numbers of MFA methods and of login enforcements per namespace."""

_BYTES_MAX = 256 * 1024
"""The maximum stored size of a namespace's MFA settings, in bytes."""


class Method(msgspec.Struct, frozen=True, kw_only=True):
    """A TOTP method. The key settings mean the same as in `Key`.

    attempts_max: the number of consecutive wrong codes before a delay.
    enrols: whether users may self-enroll during login.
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
    def display_name(self) -> str:
        """The display name: the method's name, or else its ID."""
        return self.name or self.id


class Enforcement(msgspec.Struct, frozen=True, kw_only=True):
    """Requires one of `methods` for logins that match any of the accessors, types, groups or entities."""

    id: str
    name: str
    methods: tuple[str, ...]
    accessors: tuple[str, ...] = ()
    types: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    entities: tuple[str, ...] = ()

    def concerns(self, accessor: str, type_: str, entity_ids: Container[str], groups: Container[str]) -> bool:
        """Return whether the enforcement applies to a login. entity_ids: the entity and those merged into it."""
        return (
            accessor in self.accessors
            or type_ in self.types
            or any(entity in entity_ids for entity in self.entities)
            or any(group in groups for group in self.groups)
        )


class Settings(msgspec.Struct, frozen=True, kw_only=True):
    """The methods by ID and the enforcements by name."""

    methods: dict[str, Method] = {}
    enforcements: dict[str, Enforcement] = {}
    format: int = FORMAT

    def encode(self) -> bytes:
        """Return the stored form. Raises FailedPrecondition if a limit is exceeded."""
        record = msgspec.msgpack.encode(self)
        if len(self.methods) > METHODS_MAX or len(self.enforcements) > ENFORCEMENTS_MAX or len(record) > _BYTES_MAX:
            raise FailedPrecondition(
                f"a namespace can have at most {METHODS_MAX} MFA methods and {ENFORCEMENTS_MAX} login"
                f" enforcements, {_BYTES_MAX // 1024} KiB in total: list groups instead of entities"
            )
        return record

    @classmethod
    def decode(cls, record: bytes | None) -> Settings:
        """Decode the settings; a missing record means none. Raises BadRecord."""
        return decode_record(record, cls, "the MFA settings record") or _EMPTY


_EMPTY = Settings()


async def settings_of(txn: Transaction, scope: Scope) -> Settings:
    """Return a namespace's own MFA settings."""
    return await txn.parsed(f"{identity_prefix(scope)}/{SETTINGS_NAME}", Settings.decode)


class EffectiveMfaSettings:
    """The effective MFA settings of a namespace: its own and its ancestors'."""

    def __init__(self, settings: Sequence[tuple[Scope, Settings]]) -> None:
        self._settings = settings

    @classmethod
    async def of(cls, txn: Transaction, scope: Scope) -> EffectiveMfaSettings:
        """Load the effective settings of a namespace."""
        ancestors = (await stored_namespaces(txn)).from_root(scope)
        return cls([(item, await settings_of(txn, item)) for item in ancestors])

    @property
    def methods(self) -> Mapping[str, tuple[Scope, Method]]:
        """All methods by ID, each with the namespace that defines it."""
        return {id_: (scope, item) for scope, settings in self._settings for id_, item in settings.methods.items()}

    def method(self, reference: str) -> Method | None:
        """Return the method with an ID or name. If several have the name, the nearest namespace wins."""
        methods = [method for _, method in self.methods.values()]
        return next((item for item in reversed(methods) if reference in (item.id, item.name) and reference), None)

    def enforcements(self) -> Iterator[Enforcement]:
        """Yield all login enforcements."""
        for _, settings in self._settings:
            yield from settings.enforcements.values()
