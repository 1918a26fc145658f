"""Generates the last release's page of the upgrade notes from the declared corrections."""

from support.checkout import ROOT

from holdfast.client.upgrade.corrections import RELEASE, load_corrections
from reference.markdown import table

FILE = ROOT / f"docs/operations/upgrade-notes/from-{RELEASE}.md"

_OPENING = f"""<!-- `make reference` generates this page from client/upgrade/corrections. Do not edit it. -->
# Upgrading from {RELEASE}
The [upgrade notes](../upgrade-notes.md) explain the table.
"""


def source() -> str:
    """Return what the page should contain. The corrections' links are relative to docs/operations."""
    rows = [
        (one.area, one.change, one.action, one.reason, "yes" if callable(one.check) else "no")
        for one in sorted(load_corrections(), key=lambda one: not one.action)
    ]
    changes = table(("area", "change", "what to do", "reason", "checked"), rows)
    changes = changes.replace("](#", "](upgrade-notes.md#").replace("](", "](../")
    return f"{_OPENING}\n{changes}\n"
