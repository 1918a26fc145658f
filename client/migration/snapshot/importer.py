"""The phases of an import: verify the snapshot, translate it without sending anything, then send it."""

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from typing import IO, TYPE_CHECKING

from holdfast.client.migration.snapshot.archive import Archive, Limits
from holdfast.client.migration.snapshot.barrier import Barrier
from holdfast.client.migration.snapshot.errors import SnapshotError
from holdfast.client.migration.snapshot.layout import is_openbao
from holdfast.client.migration.snapshot.manifest import Manifest
from holdfast.client.migration.snapshot.planned_objects import PlannedObjects
from holdfast.client.migration.snapshot.records import Records
from holdfast.client.migration.snapshot.report import Report, Severity
from holdfast.client.migration.snapshot.runner import run_translators
from holdfast.client.migration.snapshot.scope import Step
from holdfast.client.migration.snapshot.seals import Seal, SealConfig
from holdfast.client.migration.snapshot.translators.catalog import Catalog, Plugin
from holdfast.client.upgrade.survey import read_inventory
from holdfast.common.migration.inventory import Fetch
from holdfast.common.migration.stricter.findings import find_changed_effects
from holdfast.proto.errors import FailedPrecondition

if TYPE_CHECKING:
    from holdfast.client.sync import Client

_FINDINGS_PER_PAGE, _FINDING_CHARS_MAX = 50, 2048

Progress = Callable[[str], None]
"""Receives a line that describes the current phase."""


@contextmanager
def open_snapshot(
    file: IO[bytes],
    get_seal: Callable[[SealConfig], Seal],
    progress: Progress = lambda _: None,
    limits: Limits | None = None,
    consul_path: str | None = None,
) -> Iterator[Barrier]:
    """Read and authenticate a snapshot. Raises SnapshotError."""

    def show(phase: str, done: int, total: int) -> None:
        progress(f"{phase}: {100 * done // total}%")

    with Archive(file, limits or Limits(), partial(show, "Reading the snapshot"), consul_path) as archive:
        barrier = Barrier(archive, get_seal(SealConfig.read(archive)))
        barrier.verify(partial(show, "Verifying the records"))
        yield barrier


def plan_import(barrier: Barrier, progress: Progress = lambda _: None, plugins: Catalog | None = None) -> Report:
    """Translate the snapshot without a cluster, to find what would stop the import before it begins."""
    return run_translators(
        barrier,
        None,
        now=datetime.now(UTC),
        progress=lambda done: progress(f"Checked {done:,} objects"),
        plugins=plugins,
    )


def dry_run_import(barrier: Barrier, progress: Progress = lambda _: None) -> Report:
    """Translate the snapshot without a cluster, and also name the objects whose effect would change."""
    planned = PlannedObjects(strict_rules=is_openbao(Records.open(barrier)))
    report = run_translators(
        barrier, planned.add, now=datetime.now(UTC), progress=lambda done: progress(f"Checked {done:,} objects")
    )
    report.dry_run = True
    _add_changed_effects(report, planned.fetch, progress)
    return report


def _add_changed_effects(report: Report, fetch: Fetch, progress: Progress) -> None:
    progress("Finding the objects that have another effect than in Vault")
    report.findings += find_changed_effects(fetch, lambda difference: difference.advice)


def read_catalog(client: Client) -> Catalog:
    """Return the binary plug-ins that are registered in a cluster."""
    entries = (client.logical.read("sys/plugins/catalog").data or {})["detailed"]
    return {Plugin(one["type"], one["name"], one["version"]): one["sha256"] for one in entries if one.get("sha256")}


def check_cluster(client: Client) -> Catalog:
    """Raise unless the cluster is reachable, accepts the token, and can still receive an import.

    Returns its plug-ins, for the plan. An interrupted import hides them until it is resumed.
    """
    state = (client.logical.read("sys/import").data or {})["state"]
    if state not in ("none", "importing"):
        raise FailedPrecondition(
            "this cluster has already completed an import: to check it, run `holdfast migrate verify -snapshot=FILE`;"
            " to import another snapshot, initialize a new cluster"
        )
    return read_catalog(client) if state == "none" else {}


def begin_import(client: Client, barrier: Barrier) -> None:
    """Stop an empty cluster from serving requests, or resume an interrupted import of the same snapshot."""
    rules = {"strict_rules": True} if is_openbao(Records.open(barrier)) else {}
    client.logical.write("sys/import/begin", {"digest": barrier.archive.digest, **rules})


def run_import(
    client: Client, barrier: Barrier, plan: Report, concurrency: int, progress: Progress = lambda _: None
) -> Report:
    """Send the snapshot to a cluster whose import has begun, and mark the import as complete."""
    total, manifest = plan.imported.total(), Manifest()
    try:
        report = run_translators(
            barrier,
            partial(_send, client, manifest),
            now=datetime.now(UTC),
            concurrency=concurrency,
            plugins=read_catalog(client),
            progress=lambda done: progress(f"Imported {done:,} of {total:,} objects"),
        )
    except SnapshotError as error:  # the exit code of a local error would claim that nothing was changed
        raise FailedPrecondition(error.message) from error
    manifest.store(client, barrier)
    _add_changed_effects(report, partial(read_inventory, client), progress)
    finish_import(client, report)
    return report


def finish_import(client: Client, report: Report) -> None:
    """Store the findings in the cluster, and let it serve the imported data."""
    _store_findings(client, report)
    withheld = len(report.select(Severity.WITHHELD))
    client.logical.write("sys/import/finish", {"digest": report.digest, "withheld": withheld})


def _store_findings(client: Client, report: Report) -> None:
    findings = [
        {name: value[:_FINDING_CHARS_MAX] for name, value in finding.as_json().items()}
        for finding in report.select_absences()
    ]
    for page, start in enumerate(range(0, max(1, len(findings)), _FINDINGS_PER_PAGE)):
        end = start + _FINDINGS_PER_PAGE
        data = {"page": page, "findings": findings[start:end], "more": end < len(findings)}
        client.logical.write("sys/import/findings", data)


def _send(client: Client, manifest: Manifest, step: Step) -> Sequence[str]:
    logical = client.logical
    method = {"write": logical.write, "patch": logical.patch, "delete": logical.delete}[step.operation]
    warnings = method(step.path, step.data).warnings
    manifest.add(client, step)
    return warnings
