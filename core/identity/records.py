"""The stored entities, aliases and groups, and their limits. `directory.py` describes the storage layout."""

import enum
from collections.abc import Iterable
from datetime import datetime, timedelta

import msgspec

from holdfast.core.plugin.internal.provider_accounts import ProviderAccount
from holdfast.storage.decoding import FORMAT, decode_record

ALIASES_MAX = 64
"""The maximum number of aliases of an entity, which has at most one per mount."""

GROUPS_OF_ENTITY_MAX = 1000
"""The maximum number of groups of which an entity is a direct member."""

ANCESTORS_MAX = 32
"""The maximum number of ancestors of a group."""

MEMBER_GROUPS_MAX = 256
"""The maximum number of a group's member groups, and of all its descendants."""

MEMBERS_MAX = 1000
"""The maximum number of entities in an internal group. External groups have no such limit."""

MERGED_MAX = 256
"""The maximum number of entities merged into one."""

FORMER_NAMES_MAX = 256
"""The number of former names that an entity keeps: the most recent ones."""


class Alias(msgspec.Struct, frozen=True, kw_only=True):
    """The name of an entity or a group in an auth method.

    metadata: set by the auth method at login.
    custom_metadata: set by operators.
    """

    id: str
    name: str
    mount_accessor: str
    created: datetime
    updated: datetime
    metadata: dict[str, str] = {}
    custom_metadata: dict[str, str] = {}
    custom_metadata_written: bool = False
    """Whether a client created the alias or changed `custom_metadata`. Otherwise Vault's API returns null for none."""
    site: str | msgspec.UnsetType = msgspec.UNSET
    """The ID of the cluster that created the alias, if its mount has `local_aliases` (`sites.py`)."""
    claimed_name: str | msgspec.UnsetType = msgspec.UNSET
    """The last `Login.claimed_name`, for display only (`names.py`)."""
    assigned: datetime | msgspec.UnsetType = msgspec.UNSET
    """When an entity's alias was created, or a client last gave it another name, mount or entity.

    A merge does not count. Notifications compare it, so that a reversed change does not revive a subscription.
    """
    account_id: str | msgspec.UnsetType = msgspec.UNSET
    """The stored user whose login created it (`core/logins/succession.py`). Unset for the empty ID."""
    provider_account: ProviderAccount | msgspec.UnsetType = msgspec.UNSET
    """The account of the last login for which the provider showed an ID."""
    is_linked: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether it applies to any account of its name. Read it with the function `is_linked`."""
    former_entities: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The entities of earlier users of its name, whose MFA requirements apply to its own entity too."""

    def __repr__(self) -> str:
        return f"<Alias {self.id}>"


class Entity(msgspec.Struct, frozen=True, kw_only=True):
    """A client's identity across all auth methods.

    groups: the IDs of its direct groups. IDs of deleted groups are ignored.
    merged: the IDs of the entities that were merged into it.
    """

    id: str
    name: str
    created: datetime
    updated: datetime
    metadata: dict[str, str] = {}
    policies: tuple[str, ...] = ()
    disabled: bool = False
    removed: bool = False
    """Whether its person was removed. No client writes it (`removed_people.py`)."""
    aliases: tuple[Alias, ...] = ()
    groups: tuple[str, ...] = ()
    merged: tuple[str, ...] = ()
    merged_names: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The names of the entities that were merged into it, which denials still match."""
    former_names: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The names that it or a merged entity had before a rename or lost to a later account, oldest first."""
    lapsed_groups: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """The IDs of the external groups that it left through a login that reported no groups (`external_groups.py`)."""
    alias_generations: dict[str, int] | msgspec.UnsetType = msgspec.UNSET
    """By group ID, the `Group.alias_generation` at which a login last reported the group, unless that was 0."""
    written_policies: tuple[str, ...] = ()
    """The client's spelling of `policies`, if it differs."""
    metadata_cleared: bool = False
    """Whether the client wrote empty metadata, which a read returns as an empty object instead of null."""
    settings_revision: int | msgspec.UnsetType = msgspec.UNSET
    """Only its groups have changed since this storage revision. `Directory` sets it."""
    format: int = FORMAT

    @property
    def former_entities(self) -> list[str]:
        """The `former_entities` of all its aliases."""
        return [entity_id for alias in self.aliases for entity_id in alias.former_entities or ()]

    def __repr__(self) -> str:
        return f"<Entity {self.id}>"


def is_linked(alias: Alias, entity: Entity) -> bool:
    """Return whether an operator gave an entity this alias, and not a login.

    An alias from Vault or from below feature level 9 does not record that. But a login creates an alias and its entity
    in one step, so an operator has linked two that were created apart, unless a merge brought them together.
    """
    if alias.is_linked is not msgspec.UNSET or alias.account_id:
        return alias.is_linked is True
    is_created_apart = abs(alias.created - entity.created) >= timedelta(milliseconds=1)
    return alias.custom_metadata_written or (is_created_apart and not entity.merged)


def with_former_names(entity: Entity, names: Iterable[str]) -> Entity:
    """Return the entity with `names` as its most recent former names."""
    newest_first = dict.fromkeys(reversed([*(entity.former_names or ()), *names]))
    kept = tuple(newest_first)[:FORMER_NAMES_MAX]
    return msgspec.structs.replace(entity, former_names=kept[::-1] or msgspec.UNSET)


class GroupType(enum.StrEnum):
    """Whether a group's members are set by operators or by logins."""

    INTERNAL = "internal"
    EXTERNAL = "external"


class Group(msgspec.Struct, frozen=True, kw_only=True):
    """A set of entities and groups that share policies. Entity membership is stored in the entities.

    members: the member groups.
    parents: the groups that list this one in their `members`.
    alias: only for an external group.
    """

    id: str
    name: str
    type: GroupType
    created: datetime
    updated: datetime
    metadata: dict[str, str] = {}
    policies: tuple[str, ...] = ()
    members: tuple[str, ...] = ()
    parents: tuple[str, ...] = ()
    alias: Alias | None = None
    alias_generation: int | msgspec.UnsetType = msgspec.UNSET
    """How often the group has got another alias while it had members; unset for 0."""
    written_policies: tuple[str, ...] = ()
    """The client's spelling of `policies`, if it differs."""
    metadata_cleared: bool = False
    """Whether the client wrote empty metadata, which a read returns as an empty object instead of null."""
    policies_written: bool = False
    entities_written: bool = False
    """Whether a client wrote `policies`, and `member_entity_ids`. Otherwise Vault's API returns null for none."""
    modify_index: int = 1
    """The number of writes to the group and its alias. Logins that join or leave the group do not count."""
    settings_revision: int | msgspec.UnsetType = msgspec.UNSET
    """As in `Entity`, for changes of its member entities and its parents."""
    format: int = FORMAT

    def __repr__(self) -> str:
        return f"<Group {self.id}>"


def encode(record: Entity | Group) -> bytes:
    """Encode an identity record for storage."""
    return msgspec.msgpack.encode(record)


def decode[R: (Entity, Group)](record: bytes, kind: type[R]) -> R:
    """Decode a stored record. Raises BadRecord."""
    return decode_record(record, kind, "an identity store record")
