"""Reads generated Vault snapshots in this process, without a cluster."""

import io
from collections.abc import Callable, Sequence
from datetime import UTC, datetime
from typing import Any

from holdfast.benchmarks.vault_snapshot.writer import SnapshotWriter
from holdfast.client.migration.snapshot.archive import Limits
from holdfast.client.migration.snapshot.importer import open_snapshot
from holdfast.client.migration.snapshot.report import Report
from holdfast.client.migration.snapshot.runner import run_translators
from holdfast.client.migration.snapshot.scope import Step
from holdfast.client.migration.snapshot.seals import ShamirSeal
from holdfast.client.migration.snapshot.unseal_keys import parse_keys


def open_generated(vault: SnapshotWriter, content: bytes | None = None, limits: Limits | None = None) -> Any:
    """Return the context manager that opens the snapshot of `vault`, or `content` with the key of `vault`."""
    seal = ShamirSeal(parse_keys(vault.unseal_key, "the key"), 1)
    return open_snapshot(io.BytesIO(vault.to_bytes() if content is None else content), lambda _: seal, limits=limits)


def translate(
    vault: SnapshotWriter, check: Callable[[Step], None] = lambda _: None, **options: Any
) -> tuple[Report, list[Step]]:
    """Return the report and the accepted steps. `check` plays the cluster, and rejects a step by raising."""
    accepted = []

    def send(step: Step) -> Sequence[str]:
        check(step)
        accepted.append(step)
        return ()

    with open_generated(vault) as barrier:
        return run_translators(barrier, send, now=datetime.now(UTC), **options), accepted
