"""Who should be able to log in, renew, read and reach the database. It knows only what the manual promises."""

from dataclasses import dataclass, field
from typing import Any

from support.virtual.owner_logins import Method


@dataclass(eq=False)
class Entity:
    id: str
    is_privileged: bool = False
    """Whether it or one of its groups may read the payroll."""
    is_deleted: bool = False
    is_removed: bool = False
    rejected: set[tuple[Name, int | None]] = field(default_factory=set)
    """The names that its removal has recorded, each with its account. None stands for an external identity."""
    mounts_of_unused_aliases: set[str] = field(default_factory=set)
    last_aliases: dict[Name, Alias] = field(default_factory=dict)
    """Those that it had when it was deleted."""


@dataclass(eq=False)
class Alias:
    id: str
    entity: Entity
    account: int | None
    """The account whose login created it, or None if it applies to every account of its name."""
    last_holder: int | None = None
    """The `Name.holder` of its last login."""


@dataclass(eq=False)
class Name:
    """A user's or role's name in an auth method. Each account that has it gets another number."""

    method: Method
    is_managed: bool = False
    """Whether Terraform manages the user, their entity and their alias."""
    account: int | None = None
    holder: int = 1
    """Counts the people to whom a directory has given the name."""
    alias: Alias | None = None
    alias_name: str = ""
    credentials: dict[str, Any] = field(default_factory=dict)

    @property
    def is_user(self) -> bool:
        """Whether it is a person's account that Holdfast stores."""
        return self.method.name == "userpass"

    @property
    def is_in_directory(self) -> bool:
        return self.method.name in ("ldap", "kerberos")

    @property
    def identity(self) -> int | None:
        """What tells the present account from earlier ones, or None if only the name is known."""
        if self.is_in_directory:
            return self.holder
        return self.account if self.is_user else None

    @property
    def path(self) -> str:
        return f"auth/{self.method.name}/{self.method.account}"

    @property
    def entity(self) -> Entity | None:
        """The entity that a login must get, or None for a new one."""
        return self.alias.entity if self.alias and self.alias.account in (None, self.identity) else None


@dataclass(eq=False)
class Token:
    value: str
    site: int
    name: Name
    account: int | None
    entity: Entity
    kind: str
    """A login's `service` or `batch` token, or the `child` of a login's token."""
    database_user: tuple[str, str]
    """The name and the password from its lease."""
    holder: int
    is_revoked: bool = False

    @property
    def is_valid(self) -> bool:
        return not self.is_revoked and not (self.name.is_user and self.account != self.name.account)

    @property
    def is_renewable(self) -> bool:
        has_source = self.kind == "child" or self.name.method.is_mapping or self.account == self.name.account
        is_holders = self.kind == "child" or self.holder == self.name.holder
        return self.is_valid and self.kind != "batch" and has_source and is_holders

    def __str__(self) -> str:
        return f"the {self.kind} token of {self.name.path} #{self.account} at site {self.site}"


class Model:
    def __init__(self, names: list[Name]) -> None:
        self.names = names
        self.entities: list[Entity] = []
        """Includes the deleted ones, but not those that were merged into another."""
        self.tokens: list[Token] = []
        self.seen_entity_ids: set[str] = set()
        self._accounts = 0

    @property
    def existing_entities(self) -> list[Entity]:
        return [entity for entity in self.entities if not entity.is_deleted]

    def can_log_in(self, name: Name) -> bool:
        if name.account is None and not name.method.is_mapping:
            return False
        recorded = {(name, None), (name, name.identity)}
        if any(entity.rejected & recorded for entity in self.entities):
            return False
        return name.entity is None or not name.entity.is_removed

    def names_of(self, entity: Entity) -> list[Name]:
        return [name for name in self.names if name.alias is not None and name.alias.entity is entity]

    def mounts_of(self, entity: Entity) -> set[str]:
        """Return the auth methods in which an entity has an alias. It can have only one in each."""
        return {name.method.name for name in self.names_of(entity)} | entity.mounts_of_unused_aliases

    def create_account(self, name: Name) -> None:
        if name.account is None:
            self._accounts += 1
            name.account = self._accounts

    def add_entity(self, entity_id: str) -> Entity:
        self.entities.append(Entity(entity_id))
        self.seen_entity_ids.add(entity_id)
        return self.entities[-1]

    def delete_entity(self, entity: Entity) -> None:
        entity.is_deleted = True
        self._revoke_tokens(entity)
        for name in self.names_of(entity):
            entity.last_aliases[name], name.alias = name.alias, None

    def merge(self, source: Entity, target: Entity) -> None:
        self.entities.remove(source)
        target.is_privileged |= source.is_privileged
        target.mounts_of_unused_aliases |= source.mounts_of_unused_aliases
        for holder in (*self.tokens, *(name.alias for name in self.names)):
            if holder is not None and holder.entity is source:
                holder.entity = target

    def remove(self, entity: Entity) -> None:
        entity.is_removed = True
        self._revoke_tokens(entity)
        aliases = entity.last_aliases | {name: name.alias for name in self.names_of(entity)}
        for name, alias in aliases.items():
            if name.is_in_directory:
                entity.rejected.add((name, alias.last_holder))
            elif not name.is_user:
                entity.rejected.add((name, None))
            elif account := alias.account or name.account:
                entity.rejected.add((name, account))

    def restore(self, entity: Entity) -> None:
        entity.is_removed = False
        entity.rejected.clear()
        # Nothing can revoke a login's batch token, so only the removal itself rejects it.
        self.tokens = [token for token in self.tokens if token.entity is not entity or token.kind != "batch"]

    def _revoke_tokens(self, entity: Entity) -> None:
        for token in self.tokens:
            token.is_revoked |= token.entity is entity
