"""Pairs the entities of the two products, and compares their aliases and memberships."""

from typing import Any

from support.histories.judge import Judge, Situations, situations
from support.histories.products import Pair, Products

_NO_ENTITY = Pair("", "")


def _path_of(entity: Pair) -> Pair:
    return entity.map("identity/entity/id/{}".format)


class Entities:
    """existing, disabled: pairs of entity IDs. groups: the IDs of the external groups, by name."""

    def __init__(self, products: Products, judge: Judge) -> None:
        self._products = products
        self._judge = judge
        self._paired = {_NO_ENTITY}
        self._joined_twice: set[tuple[Pair, str]] = set()
        self.existing: list[Pair] = []
        self.disabled: set[Pair] = set()
        self.groups: dict[str, Pair] = {}

    def pair(self, request: str, entity: Pair, situations: Situations) -> None:
        """Check that tokens share an entity on one product exactly if they do on the other."""
        if entity in self._paired:
            return
        if any(_overlap(entity, other) for other in self._paired):
            self._judge.compare_state(request, "entity_id", entity, situations)
        self._paired.add(entity)
        self.existing.append(entity)

    def memberships(self, entity: Pair) -> Pair:
        """Return the names of an entity's external groups."""
        if entity not in self.existing:
            return Pair([], [])
        return self._read(entity, "direct_group_ids").map(
            lambda ids: [name for name, group in self.groups.items() if set(group) & set(ids or ())]
        )

    def compare_memberships(self, request: str, entity: Pair, step: Situations, before: Pair | None = None) -> None:
        """Compare an entity's external groups. before: its memberships before a renewal."""
        groups = self.memberships(entity)
        is_kept = before is not None and before.holdfast == groups.holdfast
        only_in_vault = {(entity, name) for name in groups.vault if name not in groups.holdfast}
        step += situations({"repeated group": only_in_vault and only_in_vault <= self._joined_twice})
        self._judge.compare_state(request, "kept groups" if is_kept else "groups", groups, step)
        for name in groups.vault:
            members = self._products.vault.send("GET", f"identity/group/name/{name}").body["data"]["member_entity_ids"]
            if members.count(entity.vault) > 1:
                self._joined_twice.add((entity, name))

    def compare_alias(self, request: str, entity: Pair, step: Situations) -> None:
        aliases = self._read(entity, "aliases").map(lambda aliases: [(a["name"], a["metadata"] or {}) for a in aliases])
        folded = aliases.map(_in_lower_case)
        if folded.holdfast == folded.vault:
            self._judge.differs(request, "alias", aliases, ("letter case", *step))
        else:
            self._judge.compare_state(request, "alias", aliases, step)

    def update(self, entity: Pair, *, disabled: bool, **body: Any) -> None:
        self._products.write(_path_of(entity), disabled=disabled, **body)
        self.disabled = self.disabled | {entity} if disabled else self.disabled - {entity}

    def delete(self, entity: Pair) -> None:
        """Delete each product's entity, if it has one, and its counterpart on the other."""
        counterparts = [other for other in self.existing if _overlap(entity, other)]
        for pair in {entity, *counterparts}:
            for product, id_ in zip((self._products.holdfast, self._products.vault), pair, strict=True):
                if id_:
                    product.send("DELETE", _path_of(pair))
        self._products.note("delete entity", entity)
        self.existing = [other for other in self.existing if other not in counterparts]

    def _read(self, entity: Pair, field: str) -> Pair:
        return self._products.require("GET", _path_of(entity)).field("data", field)


def _overlap(one: Pair, other: Pair) -> bool:
    return one.holdfast == other.holdfast or one.vault == other.vault


def _in_lower_case(aliases: list[tuple[str, dict[str, str]]]) -> Any:
    return [(name.lower(), {key: value.lower() for key, value in metadata.items()}) for name, metadata in aliases]
