"""Compares the build's stored records and their types with what a release makes of them."""

from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec
from support.checkout import ROOT
from support.released import source_path
from support.released.record_codec import describe, name_of, run_release
from support.released.source_names import find_moved_classes

UNKNOWN_TYPE = "the release has no such type"


class RecordComparison:
    """records: the encoded records of each type, if any. moved: the release's name for each renamed type."""

    def __init__(self, release: str, records: Mapping[type, list[bytes]], moved: Mapping[str, str]) -> None:
        moved = {**find_moved_classes(source_path(release), ROOT / "src"), **moved}
        names = {kind: moved.get(name_of(kind), name_of(kind)) for kind in records}
        assert len(set(names.values())) == len(names), "two types have the same name in the release"
        released = run_release(source_path(release), {names[kind]: own for kind, own in records.items()})
        self._records = records
        self._released = {kind: released[name] for kind, name in names.items()}

    def find_changed_types(self) -> dict[str, str]:
        """Return the new types, and the fields that were added, removed or given another type or default."""
        changes = {}
        for kind, released in self._released.items():
            if released is None:
                changes[name_of(kind)] = UNKNOWN_TYPE
                continue
            fields = describe(kind)
            unmatched = fields.keys() ^ released.fields.keys()
            below_unmatched = tuple(location + separator for location in unmatched for separator in ".[")
            for location in fields.keys() | released.fields.keys():
                if location.startswith(below_unmatched):
                    continue
                old = released.fields.get(location)
                new = fields.get(location)
                if old is None:
                    changes[new.name] = "added"
                elif new is None:
                    changes[old.name] = "removed"
                elif old.form != new.form:
                    changes[new.name] = f"was {old.form}, is {new.form}"
        return changes

    def find_damaged_records(self) -> dict[str, str]:
        """Return the types whose records the release cannot read, and the fields that its rewrite changes."""
        damage = {}
        for kind, released in self._released.items():
            if released is None:
                if self._records[kind]:
                    damage[name_of(kind)] = UNKNOWN_TYPE
                continue
            for record, (rewritten, error) in zip(self._records[kind], released.rewritten, strict=True):
                if error:
                    damage[name_of(kind)] = error
                    continue
                before = msgspec.msgpack.decode(record, type=kind)
                try:
                    after = msgspec.msgpack.decode(rewritten, type=kind)
                except msgspec.ValidationError as invalid:
                    damage[name_of(kind)] = f"after the release's rewrite: {invalid}"
                else:
                    damage.update(_differences(name_of(kind), before, after))
        return damage


def _differences(name: str, before: Any, after: Any) -> Iterator[tuple[str, str]]:
    """Yield the innermost fields that differ."""
    if before == after:
        return
    parts = list(_pair_parts(name, before, after))
    if not parts:
        yield name, f"{before!r} becomes {after!r}"
    for part in parts:
        yield from _differences(*part)


def _pair_parts(name: str, before: Any, after: Any) -> Iterable[tuple[str, Any, Any]]:
    if type(before) is not type(after):
        return ()
    if isinstance(before, msgspec.Struct):
        names = [f"{name_of(type(before))}.{field}" for field in before.__struct_fields__]
        return zip(names, msgspec.structs.astuple(before), msgspec.structs.astuple(after), strict=True)
    if isinstance(before, dict) and before.keys() == after.keys():
        return [(name, before[key], after[key]) for key in before]
    if isinstance(before, list | tuple) and len(before) == len(after):
        return [(name, *items) for items in zip(before, after, strict=True)]
    return ()
