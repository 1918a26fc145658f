"""A reference model of `core/identity`, with dictionaries and linear searches."""

import copy
from dataclasses import dataclass, field


class Refused(Exception):
    """The operation is rejected and changes nothing."""


@dataclass
class Somebody:
    name: str
    policies: set[str] = field(default_factory=set)
    disabled: bool = False
    aliases: dict[str, str] = field(default_factory=dict)  # name by mount


@dataclass
class Group:
    name: str
    policies: set[str] = field(default_factory=set)
    entities: set[str] = field(default_factory=set)
    groups: set[str] = field(default_factory=set)
    alias: tuple[str, str] | None = None


@dataclass
class NaiveIdentity:
    """Entities and groups by ID. merged: the target of each merged entity."""

    entities: dict[str, Somebody] = field(default_factory=dict)
    groups: dict[str, Group] = field(default_factory=dict)
    merged: dict[str, str] = field(default_factory=dict)

    def copy(self) -> NaiveIdentity:
        return copy.deepcopy(self)

    def resolve(self, id_: str) -> str | None:
        while id_ in self.merged:
            id_ = self.merged[id_]
        return id_ if id_ in self.entities else None

    def policies(self, id_: str) -> set[str] | None:
        """Return the policies that an entity adds to its tokens, or None if they are rejected."""
        found = self.resolve(id_)
        if found is None or self.entities[found].disabled:
            return None
        gained = set(self.entities[found].policies)
        inside = {group for group, one in self.groups.items() if found in one.entities}
        grown = True
        while grown:
            more = {group for group, one in self.groups.items() if one.groups & inside}
            grown = not more <= inside
            inside |= more
        return gained.union(*(self.groups[group].policies for group in inside))

    def known_as(self, mount: str, name: str) -> str | None:
        return next((id_ for id_, one in self.entities.items() if one.aliases.get(mount) == name), None)

    def named(self, name: str) -> str | None:
        same = [id_ for id_, one in self.entities.items() if one.name.lower() == name.lower()]
        if same and self.entities[same[0]].name != name:
            raise Refused
        return same[0] if same else None

    def set_alias(self, mount: str, name: str, target: str) -> None:
        to = self.resolve(target)
        if to is None:
            raise Refused
        holder = self.known_as(mount, name)
        if mount in self.entities[to].aliases and holder != to:
            raise Refused
        if holder is not None:
            del self.entities[holder].aliases[mount]
        self.entities[to].aliases[mount] = name

    def login(self, mount: str, name: str, groups: list[str] | None, made: str) -> str:
        """made: the ID to use if a new entity is created."""
        id_ = self.known_as(mount, name)
        if id_ is None:
            id_ = made
            self.entities[id_] = Somebody(made, aliases={mount: name})
        elif self.entities[id_].disabled:
            raise Refused
        if groups is not None:
            for one in self.groups.values():
                if one.alias is not None and one.alias[0] == mount:
                    (one.entities.add if one.alias[1] in groups else one.entities.discard)(id_)
        return id_

    def set_members(self, group: str, entities: list[str] | None, groups: list[str] | None) -> None:
        one = self.groups[group]
        if (entities is not None or groups is not None) and one.alias is not None:
            raise Refused
        if groups is not None:
            if not set(groups) <= self.groups.keys():
                raise Refused
            one.groups = set(groups)
            if self._above(group) & {group}:
                raise Refused
        if entities is not None:
            resolved = [self.resolve(id_) for id_ in entities]
            if None in resolved:
                raise Refused
            one.entities = {id_ for id_ in resolved if id_ is not None}

    def _above(self, group: str) -> set[str]:
        above: set[str] = set()
        waiting = [group]
        while waiting:
            below = waiting.pop()
            for id_, one in self.groups.items():
                if below in one.groups and id_ not in above:
                    above.add(id_)
                    waiting.append(id_)
        return above

    def drop_entity(self, id_: str) -> None:
        self.entities.pop(id_, None)
        for one in self.groups.values():
            one.entities.discard(id_)

    def drop_group(self, id_: str) -> None:
        self.groups.pop(id_, None)
        for one in self.groups.values():
            one.groups.discard(id_)

    def merge(self, sources: list[str], into: str, *, force: bool) -> None:
        if into not in self.entities or into in sources or not set(sources) <= self.entities.keys():
            raise Refused
        target = self.entities[into]
        if not target.disabled and any(self.entities[id_].disabled for id_ in sources):
            raise Refused
        for id_ in sources:
            for mount, name in self.entities[id_].aliases.items():
                if mount in target.aliases and not force:
                    raise Refused
                target.aliases.setdefault(mount, name)
            target.policies |= self.entities[id_].policies
            for one in self.groups.values():
                if id_ in one.entities:
                    one.entities.add(into)
            self.drop_entity(id_)
            self.merged[id_] = into
