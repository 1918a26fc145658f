"""The notes of an import or a rollback about the objects whose effect changes."""

from collections.abc import Callable, Iterator

from holdfast.common.migration.findings import Finding, Severity
from holdfast.common.migration.inventory import Fetch, Inventory
from holdfast.common.migration.stricter import DIFFERENCES
from holdfast.common.migration.stricter.difference import Difference


def find_changed_effects(fetch: Fetch, explain: Callable[[Difference], str]) -> Iterator[Finding]:
    """Yield a note for each affected object, and for each path that could not be read."""
    inventory = Inventory(fetch)
    for difference in DIFFERENCES:
        for found in difference.find(inventory):
            path, _, detail = found.partition(": ")
            reason = f"{detail}. {explain(difference)}" if detail else explain(difference)
            yield Finding(Severity.NOTE, f"changed effect ({difference.area})", path, reason)
    for gap in dict.fromkeys(inventory.gaps):
        path, _, cause = gap.partition(": ")
        yield Finding(Severity.NOTE, "unknown effect", path, f"it could not be read: {cause}")
