"""Generates the arguments of each resource type from the provider's schema and the table of overrides."""

from collections.abc import Container, Iterable, Iterator, Mapping
from fnmatch import fnmatchcase
from typing import Any

import msgspec
import yaml
from support.pytest_plugins.prerequisites import ROOT

BATCHES = ("required", "all", "other", "separate")
"""The cases with only the required attributes, with all, with alternatives, and those that would disturb the others."""

_GENERATE = "generated"


class Overrides(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """What the schema does not say about a resource type. Texts may contain the variables of fixtures.py."""

    mount: str = ""
    """The type of the mount that is enabled at $name first, such as `pki` or `auth/approle`."""
    setup: dict[str, dict[str, Any]] = {}
    """The paths that are written next, with their parameters."""
    needs: dict[str, Any] = {}
    """The values of attributes that are optional in the schema, but without which Vault rejects the resource."""
    values: dict[str, Any] = {}
    """The values of other attributes. None omits the attribute, and "generated" undoes that."""
    alternatives: dict[str, dict[str, Any]] = {}
    """Further cases by name, each as changes to the case with all attributes."""
    changes: dict[str, Any] = {}
    """The second values of attributes, in the cases that have them.

    Without an entry, a generated value gets a second one, and a value from these overrides is kept.
    """
    fixed: list[str] = []
    """The attributes that Vault or the provider cannot change. A change neither adds nor alters them."""
    bound_credential: str = ""
    """The credential that Holdfast needs again when the address changes, so that it refuses to remove both at once."""
    import_id: str = ""
    """The ID for an import, if it is not the attribute `id`."""
    credentials: list[str] = []
    """The attributes that an import gets from Vault but not from Holdfast, which never returns a credential."""
    without_vault: str = ""
    """Why Vault cannot be the oracle. Holdfast must then apply, plan no change and destroy."""
    separate: str = ""
    """Why the cases cannot share a server with the others."""


class Table(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """tests/clients/terraform/resources.yaml."""

    excluded: dict[str, list[str]]
    """Patterns of resource types, by the reason why they are not compared."""
    omitted: list[str]
    """Patterns of attributes and blocks that no case sets unless its overrides do."""
    values: dict[str, Any]
    """Values by attribute pattern. The first match applies."""
    changes: dict[str, Any]
    """The second values, by a pattern of `values`. A pattern without an entry keeps its value."""
    resources: dict[str, Overrides]

    @classmethod
    def load(cls) -> Table:
        return msgspec.convert(yaml.safe_load((ROOT / "tests/clients/terraform/resources.yaml").read_text()), cls)

    def unlisted(self, schemas: Iterable[str]) -> list[str]:
        """Return the resource types that are neither compared nor excluded."""
        excluded = [pattern for patterns in self.excluded.values() for pattern in patterns]
        return [kind for kind in schemas if kind not in self.resources and not _matches(kind, excluded)]


class Case(msgspec.Struct, frozen=True):
    """One resource."""

    kind: str
    """The resource type without `vault_`."""
    label: str
    arguments: dict[str, Any]
    changed: dict[str, Any]
    """The arguments of the second apply."""
    overrides: Overrides

    @property
    def address(self) -> str:
        return f"vault_{self.kind}.{self.label}"

    @property
    def batch(self) -> str:
        if self.overrides.separate:
            return "separate"
        return self.label if self.label in BATCHES else "other"


def generate_cases(table: Table, schemas: Mapping[str, Any]) -> Iterator[Case]:
    """Yield the cases of every resource type in the table. schemas: the types' blocks.

    The case with only the required attributes is changed by adding the others. Every other case gets second values.
    """
    for kind, overrides in table.resources.items():
        block = schemas[kind]
        mounts = {name: "$name" for name in ("backend", "mount") if overrides.mount and name in block["attributes"]}
        needs = mounts | overrides.needs
        given = needs | overrides.values
        complete = _arguments(table, block, given)
        changed = _arguments(table, block, given, changes=overrides.changes)
        required = _arguments(table, block, overrides.values | needs, only=needs)
        added = _arguments(table, block, given | overrides.changes)
        variants = {"required": (required, added), "all": (complete, changed)}
        for label, more in overrides.alternatives.items():
            first = _arguments(table, block, given | more)
            second = _arguments(table, block, given | more, changes=overrides.changes)
            variants[label] = first, second
        if (write_only := _as_write_only(block, complete, version=1)) != complete:
            variants["write_only"] = write_only, _as_write_only(block, changed, version=2)
        for label, (first, second) in variants.items():
            yield Case(kind, label, first, with_kept(first, second, overrides.fixed), overrides)


def with_kept(before: Mapping[str, Any], after: Mapping[str, Any], names: Container[str]) -> dict[str, Any]:
    """Return changed arguments, of which those with some names are as they were before."""
    kept = {name: value for name, value in before.items() if name in names}
    return {name: value for name, value in after.items() if name not in names} | kept


def _arguments(
    table: Table,
    block: Any,
    given: Mapping[str, Any],
    only: Iterable[str] | None = None,
    changes: Mapping[str, Any] | None = None,
) -> dict[str, Any]:
    """Return the arguments of a block.

    only: the optional ones to set, by default all. changes: `Overrides.changes`, to return the second values.
    """
    members = {**block.get("attributes", {}), **block.get("block_types", {})}
    unknown = {*given, *(changes or ())} - members.keys()
    assert not unknown, f"not in the schema: {unknown}"
    arguments = {}
    for name, member in members.items():
        value = given.get(name, _GENERATE)
        if not (member.get("required") or member.get("min_items")):
            is_settable = member.get("optional") or "block" in member
            is_omitted = value == _GENERATE and _matches(name, table.omitted)
            if value is None or is_omitted or not is_settable or (only is not None and name not in only):
                continue
        change = (changes or {}).get(name, _GENERATE)
        if "block" in member:
            nested = {} if value == _GENERATE else value
            nested_changes = None if changes is None else {} if change == _GENERATE else change
            arguments[name] = _arguments(
                table, member["block"], nested, None if only is None else nested, nested_changes
            )
        elif change != _GENERATE:
            arguments[name] = change
        elif value == _GENERATE:
            arguments[name] = _generate(table, name, member["type"], is_second=changes is not None)
        else:
            arguments[name] = value
    return arguments


def _generate(table: Table, name: str, kind: Any, *, is_second: bool) -> Any:
    """Return a value of a type. Lists are unsorted and in mixed case, so that normalizing them shows."""
    for pattern, value in table.values.items():
        if kind != "bool" and fnmatchcase(name, pattern):
            return table.changes.get(pattern, value) if is_second else value
    match kind:
        case ["list" | "set", ["object", members]]:
            return [{member: _generate(table, member, members[member], is_second=is_second) for member in members}]
        case ["list" | "set", "string"]:
            return ["two", "Three"] if is_second else ["two", "One"]
        case ["map", "string"]:
            return {"Site": "North"} if is_second else {"Team": "Shop"}
        case "bool":
            return not is_second
        case "number":
            return 7 if is_second else 5
    assert kind == "string", f"{name} has the unknown type {kind}"
    return name.replace("_", "-") + ("-2" if is_second else "")


def _as_write_only(block: Any, arguments: Mapping[str, Any], version: int) -> dict[str, Any]:
    """Return the arguments with each one that has a write-only form, such as `password_wo`, in that form."""
    changed = {}
    for name, value in arguments.items():
        if name in block.get("block_types", ()):
            changed[name] = _as_write_only(block["block_types"][name]["block"], value, version)
        elif f"{name}_wo" in block["attributes"]:
            changed |= {f"{name}_wo": value, f"{name}_wo_version": version}
        else:
            changed[name] = value
    return changed


def _matches(name: str, patterns: Iterable[str]) -> bool:
    return any(fnmatchcase(name, pattern) for pattern in patterns)
