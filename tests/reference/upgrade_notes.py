"""Generates the last release's section of the upgrade notes from the declared corrections."""

from support.checkout import ROOT

from holdfast.client.upgrade.corrections import RELEASE, load_corrections
from reference.markdown import table

FILE = ROOT / "docs/operations/upgrade-notes.md"
_NOTICE = "<!-- `make reference` generates this table from client/upgrade/corrections. Do not edit it. -->"


def source() -> str:
    """Return what the page should contain."""
    heading = f"## From {RELEASE}\n"
    before, rest = FILE.read_text().split(heading)
    rows = [
        (one.area, one.change, one.action, one.reason, "yes" if callable(one.check) else "no")
        for one in load_corrections()
    ]
    section = table(("area", "change", "what to do", "reason", "checked"), rows)
    return f"{before}{heading}{_NOTICE}\n\n{section}\n" + rest[rest.index("\n## ") :]
