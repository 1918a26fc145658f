"""Reads and formats what a restore has left to be repaired or repeated."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any

from holdfast.client.cli.output.formats import plain, table

if TYPE_CHECKING:
    from holdfast.client.sync import Client

Entry = Mapping[str, Any]

PATH = "sys/restore-repair"

UNLISTED = "unlisted"
"""The ID that dismisses the changes which a restore did not list."""

UNLISTED_ADVICE = (
    "The repair cannot know all that a restore undid, because an older release made it, or the replaced state could\n"
    "not be compared. A deleted user may be able to log in. Review the users, entities, groups, policies and\n"
    "subscriptions, or search the audit log for their changes after the snapshot."
)

_EFFECTS = ("revived", "rewound", "removed")
_DIFFERENCE_ADVICE = (
    "To repeat them, add -adopt-keys (adopt), -retire-revived (retire), or -recover-as=NAME with -prefix (recover).\n"
    "To accept the restored state and discard the later keys, add -keep-restored."
)
_CHANGE_ADVICE = (
    "The repair does not repeat the changes that are revived, rewound or removed. Repeat those that you need, and\n"
    "then remove the rest from the list with -keep-restored."
)


@dataclass
class Report:
    """The findings and differences in the order of their repair, and the undone changes with revived access first."""

    findings: list[Entry] = field(default_factory=list)
    differences: list[Entry] = field(default_factory=list)
    changes: list[Entry] = field(default_factory=list)
    hidden_changes: int = 0
    """The number of changes, below any path, that the caller may not learn of."""
    obsolete: list[str] = field(default_factory=list)
    is_complete: bool = True
    """False if the replaced state could not be compared."""
    has_unlisted: bool = False
    """Whether the cluster reports that a restore's changes are not all listed, until that is dismissed."""

    def list_repeated_changes(self) -> list[str]:
        """Return the IDs of the obsolete changes. Until they are deleted, a later write can list them again."""
        return [one for one in self.obsolete if one.startswith("undone-")]

    def list_removals(self) -> list[str]:
        """Return the mounts and namespaces that had been removed as a whole."""
        return sorted({path for entry in (*self.differences, *self.changes) if (path := entry.get("removed_with"))})


def read_report(client: Client, prefix: str) -> Report:
    """Read the entries below a prefix, and those that a removal below it has ended."""
    report = Report()
    lists = {"findings": report.findings, "differences": report.differences, "changes": report.changes}
    after = ""
    while True:
        page = client.logical.read(PATH, {"after": after}).data or {}
        for name, entries in lists.items():
            for entry in page[name]:
                if is_below(entry["path"], prefix) or is_below(entry.get("removed_with", ""), prefix):
                    entries.append(entry)
        report.hidden_changes += page["hidden_changes"]
        report.obsolete.extend(page["obsolete"])
        ids = [*page["obsolete"], *(finding["id"] for finding in page["findings"])]
        report.is_complete &= "uncompared" not in ids
        report.has_unlisted |= not page["lists_all_changes"]
        if not (after := page["next"]):
            break
    kinds = list(dict.fromkeys(finding["kind"] for finding in report.findings))
    report.findings.sort(key=lambda finding: (kinds.index(finding["kind"]), finding["path"]))
    # What an earlier restore removed can include what a later one did, so it is adopted first.
    report.differences.sort(key=lambda difference: (difference["path"], -int(difference["age"])))
    report.changes.sort(key=lambda one: (not one["affects_access"], _EFFECTS.index(one["effect"]), one["path"]))
    return report


def is_below(path: str, prefix: str) -> bool:
    """Return whether `-prefix` selects a path."""
    return f"{path}/".startswith(f"{prefix.strip('/')}/".lstrip("/"))


def format_report(report: Report, findings: Sequence[Entry], outcome: str = "", prefix: str = "") -> str:
    """Return the text that ends the command."""
    access = [change for change in report.changes if change["affects_access"]]
    others = [change for change in report.changes if not change["affects_access"]]
    differences = sorted(report.differences, key=lambda difference: difference["action"] != "retire")
    parts = [outcome]
    if access:
        parts += ["Changes of access that the restore undid:", format_changes(access)]
    if differences:
        parts += ["Changes that the restore undid:", format_findings(differences), _DIFFERENCE_ADVICE]
    if findings:
        parts += ["Leases and passwords:", format_findings(findings)]
    if others:
        parts += ["Other changes that the restore undid:", format_changes(others)]
    if report.changes:
        parts.append(_CHANGE_ADVICE)
    if report.hidden_changes:
        parts.append(
            f"Undone changes that your policies or a locked namespace hide: {report.hidden_changes:,}. They may revive"
            " access: list them with a token that may read their paths."
        )
    if report.has_unlisted:
        parts.append(f"{UNLISTED_ADVICE}\nThen run the command with -keep-restored, and without -prefix.")
    elif not report.is_complete:
        parts.append("Not all changes are listed: review the users, entities, policies and subscriptions yourself.")
    nothing = f"Nothing below {prefix} needs to be repaired." if prefix else "Nothing needs to be repaired."
    return "\n\n".join(filter(None, parts)) or nothing


def format_findings(findings: Iterable[Entry]) -> str:
    """Format findings or differences as a table."""
    rows = [[finding[name] for name in ("path", "kind", "action", "detail")] for finding in findings]
    return table(("Path", "Kind", "Action", "Details"), rows)


def format_changes(changes: Iterable[Entry]) -> str:
    """Format undone changes as a table. A name may come from a claim, so it must stay on its line."""
    rows = [[one["path"], " ".join(one["name"].split()), one["kind"], one["effect"], one["detail"]] for one in changes]
    return table(("Path", "Name", "Kind", "Effect", "Details"), rows)


def list_consequences(differences: Iterable[Entry]) -> list[str]:
    """Return a warning for each step after which something does not work."""
    flags = {"retire": "-retire-revived", "adopt": "-adopt-keys"}
    return [
        plain(f"{difference['path']}, after {flags[difference['action']]}: {difference['consequence']}.")
        for difference in differences
        if difference.get("consequence") and difference["action"] in flags
    ]
