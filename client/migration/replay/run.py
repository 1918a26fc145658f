"""Runs a replay: log files, entries, one entry for each request, the cluster's decisions, and the comparison."""

from collections.abc import Callable, Iterable, Iterator, Sequence
from datetime import datetime
from pathlib import Path
from typing import TYPE_CHECKING

from holdfast.client.local_errors import LocalError
from holdfast.client.migration.replay.changes import Changes
from holdfast.client.migration.replay.comparison import Comparison, Observer, format_time
from holdfast.client.migration.replay.decisions import Decisions
from holdfast.client.migration.replay.dry_run import decide
from holdfast.client.migration.replay.entries import Entry, Verdict
from holdfast.client.migration.replay.files import check_files
from holdfast.client.migration.replay.inventory import Inventory, read_inventory
from holdfast.client.migration.replay.pairs import one_per_request, read_entries
from holdfast.client.migration.replay.report import Report
from holdfast.proto.errors import FailedPrecondition

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_PROGRESS_REQUESTS = 1000

_NOT_INACTIVE = {
    "none": "this cluster has not imported a snapshot: run `holdfast migrate vault-snapshot` first",
    "importing": "the import is incomplete: run `holdfast migrate vault-snapshot` again with the same file",
    "active": "this cluster is activated, so its data is no longer the snapshot's: replay against a new import",
}


def replay(
    client: Client,
    files: Sequence[Path],
    progress: Callable[[str], None] = lambda _text: None,
    *,
    inventory: Inventory | None = None,
    observe: Observer | None = None,
) -> Report:
    """Decide the requests of Vault's audit logs against an imported cluster that is not activated.

    The client needs a root token. Raises LocalError if a file cannot be opened, or if the files have no entry.
    inventory: that of the cluster, if it has been read. observe: receives the result for each request.
    """
    check_files(files)
    state = client.logical.read("sys/import").data or {}
    if state["state"] in _NOT_INACTIVE:
        raise FailedPrecondition(_NOT_INACTIVE[state["state"]])
    progress("Reading the cluster's mounts, roles and tokens")
    inventory = inventory or read_inventory(client)
    report = Report()
    changes = Changes(datetime.fromisoformat(state["begin_time"]))
    comparison = Comparison(inventory, changes, report, observe)
    decisions = Decisions(lambda questions: list(decide(client, questions)))
    requests = one_per_request(read_entries(files, inventory, report))
    for entry, decision in decisions.attach(_select_comparable(requests, changes, comparison, report, progress)):
        comparison.add(entry, decision)
    if not report.entries:
        first = report.unreadable[0] if report.unreadable else None
        example = f" ({first.file}, line {first.line}: {first.reason})" if first else ""
        raise LocalError(f"found no audit entry{example}. Pass the log of one of Vault's audit devices.")
    report.decisions = decisions.asked
    comparison.finish()
    return report


def _select_comparable(
    requests: Iterable[Entry], changes: Changes, comparison: Comparison, report: Report, progress: Callable[[str], None]
) -> Iterator[Entry]:
    """Count all requests and note their changes. Yield those that the cluster can decide."""
    period: tuple[datetime, datetime] | None = None
    for entry in requests:
        report.requests += 1
        if report.requests % _PROGRESS_REQUESTS == 0:
            progress(f"Replayed {report.requests:,} requests")
        period = (min(period[0], entry.time), max(period[1], entry.time)) if period else (entry.time, entry.time)
        if entry.verdict in (Verdict.SERVED, Verdict.AUTHORIZED):
            changes.note(entry)
        if entry.call.operation and entry.verdict is not Verdict.UNDECIDED:
            yield entry
        else:
            comparison.skip(entry)
    if period:
        report.first_time, report.last_time = map(format_time, period)
