"""Groups the unsent records that no rule merges by the object that they belong to, such as a user or a role."""

from collections.abc import Sequence
from dataclasses import dataclass, field

from holdfast.core.plugin.helpers.credentials.intents import intent_path
from holdfast.core.plugin.names import paced
from holdfast.core.recovery.paths import NamedObject, ObjectNames
from holdfast.core.recovery.unsent.retained import Retained


@dataclass(frozen=True)
class RecordGroup:
    """Records that are applied together."""

    owner: NamedObject | None
    """None for the records of an area that belong to no declared object."""
    paths: list[str] = field(default_factory=list)
    """Relative to the area."""


async def group_by_object(names: ObjectNames, retained: Retained, area: str, paths: Sequence[str]) -> list[RecordGroup]:
    """Group records of the mount, or the part of the core, at the storage path `area`."""
    intents = {intent_path(path): path async for path in paced(paths)}
    groups: dict[str, RecordGroup] = {}
    needs: dict[str, set[str]] = {}
    others: list[str] = []
    async for path in paced(paths):
        owner = await names.find(f"{area}/{intents.get(path, path)}")
        if owner is not None and owner.parent.startswith(area) and retained.is_deleted(owner.parent):
            owner = await names.find(owner.parent)
        if owner is None:
            others.append(path)
        else:
            groups.setdefault(owner.record, RecordGroup(owner)).paths.append(path)
            needs.setdefault(owner.record, set()).update(owner.needs)
    unowned = {f"{area}/{path}": path for path in others}
    shared: set[str] = set()
    for record, group in groups.items():
        needed = sorted(unowned[path] for path in needs[record] if path in unowned)
        group.paths.extend(needed)
        shared.update(needed)
    others = [path for path in others if path not in shared]
    return [*groups.values(), *([RecordGroup(None, others)] if others else [])]
