"""Generates the last release's page of the upgrade notes from the declared corrections."""

from support.checkout import ROOT

from holdfast.client.upgrade.corrections import RELEASE, load_corrections
from reference.markdown import table

FILE = ROOT / f"docs/operations/upgrade-notes/from-{RELEASE}.md"

_OPENING = f"""<!-- `make reference` generates this page from client/upgrade/corrections. Do not edit it. -->
# Upgrading from {RELEASE}
1. Follow the [security advisories](../../../SECURITY.md#advisories). An upgrade does not undo what those faults did.
2. Run [`upgrade-check`](../upgrade-check.md), which names the affected objects for each row that is checked.
3. Read the other rows that have an action. Those for security come first.

The [upgrade notes](../upgrade-notes.md) explain the table.
"""


def source() -> str:
    """Return what the page should contain. The corrections' links are relative to docs/operations."""
    rows = [
        (one.area, one.change, one.action, one.reason, "yes" if callable(one.check) else "no")
        for one in sorted(load_corrections(), key=lambda one: (not one.action, one.reason != "security"))
    ]
    changes = table(("area", "change", "what to do", "reason", "checked"), rows)
    changes = changes.replace("](#", "](upgrade-notes.md#").replace("](", "](../")
    return f"{_OPENING}\n{changes}\n"
