"""The phases of an import: verify the snapshot, translate it without sending anything, then send it."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from datetime import UTC, datetime
from functools import partial
from typing import IO, TYPE_CHECKING

from holdfast.client.migration.snapshot.archive import Archive, Limits
from holdfast.client.migration.snapshot.barrier import Barrier
from holdfast.client.migration.snapshot.report import Report, Severity
from holdfast.client.migration.snapshot.runner import run_translators
from holdfast.client.migration.snapshot.scope import Step
from holdfast.client.migration.snapshot.seals import Seal, SealConfig

if TYPE_CHECKING:
    from holdfast.client.sync import Client

Progress = Callable[[str], None]
"""Receives a line that describes the current phase."""


@contextmanager
def open_snapshot(
    file: IO[bytes],
    get_seal: Callable[[SealConfig], Seal],
    progress: Progress = lambda _: None,
    limits: Limits | None = None,
) -> Iterator[Barrier]:
    """Read and authenticate a snapshot, and check that every record decrypts. Raises SnapshotError."""

    def show(phase: str, done: int, total: int) -> None:
        progress(f"{phase}: {100 * done // total}%")

    with Archive(file, limits or Limits(), partial(show, "Reading the snapshot")) as archive:
        barrier = Barrier(archive, get_seal(SealConfig.read(archive)))
        barrier.verify(partial(show, "Verifying the records"))
        yield barrier


def plan_import(barrier: Barrier, progress: Progress = lambda _: None) -> Report:
    """Translate the snapshot without a cluster, and return the report of a dry run."""
    return run_translators(
        barrier, None, now=datetime.now(UTC), progress=lambda done: progress(f"Checked {done:,} objects")
    )


def run_import(barrier: Barrier, client: Client, *, concurrency: int, progress: Progress = lambda _: None) -> Report:
    """Import the snapshot into a new cluster, or repeat an interrupted import of the same snapshot."""
    total = plan_import(barrier, progress).imported.total()
    digest = barrier.archive.digest
    client.logical.write("sys/import/begin", {"digest": digest})
    report = run_translators(
        barrier,
        partial(_send, client),
        now=datetime.now(UTC),
        concurrency=concurrency,
        progress=lambda done: progress(f"Imported {done:,} of {total:,} objects"),
    )
    client.logical.write("sys/import/finish", {"digest": digest, "withheld": len(report.select(Severity.WITHHELD))})
    return report


def _send(client: Client, step: Step) -> Sequence[str]:
    method = client.logical.delete if step.operation == "delete" else client.logical.write
    return method(step.path, step.data).warnings
