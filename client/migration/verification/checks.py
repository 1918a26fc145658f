"""The three verifications of an imported cluster. Each needs root tokens, and modifies nothing."""

from __future__ import annotations

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import TYPE_CHECKING

from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.verification import namespaces
from holdfast.client.migration.verification.comparison import Comparison, Recorder, Result
from holdfast.client.migration.verification.reported import ReportedObjects
from holdfast.client.migration.verification.stores import ClusterStore, VaultStore

if TYPE_CHECKING:
    from holdfast.client.migration.snapshot.barrier import Barrier
    from holdfast.client.sync import Client

SAMPLE_SIZE = 100
"""How many of a mount's secrets or leases, or of a namespace's tokens, the cutover also reads through Vault's API."""

Progress = Callable[[int], None]
"""Receives the number of objects compared so far."""


def verify_live(client: Client, vault: JsonApi, *, concurrency: int = 8, progress: Progress = lambda _: None) -> Result:
    """Compare a cluster with the running Vault, one object at a time."""
    return _compare_live(ClusterStore(client), VaultStore(vault), {}, concurrency, progress)


def verify_snapshot(
    barrier: Barrier, client: Client, *, concurrency: int = 8, progress: Progress = lambda _: None
) -> Result:
    """Compare a cluster that is not yet activated with the snapshot that it imported. Vault is not contacted."""
    return _verify(barrier, ClusterStore(client), None, concurrency, progress)


def verify_cutover(
    barrier: Barrier,
    client: Client,
    vault: JsonApi,
    *,
    consul: JsonApi | None = None,
    concurrency: int = 8,
    progress: Progress = lambda _: None,
) -> Result:
    """Like `verify_snapshot`, and check that the running Vault has not changed and responds as the cluster does."""
    return _verify(barrier, ClusterStore(client), VaultStore(vault, consul), concurrency, progress)


def _verify(
    barrier: Barrier, cluster: ClusterStore, vault: VaultStore | None, concurrency: int, progress: Progress
) -> Result:
    # Reading a snapshot needs an extra that `verify_live` does not.
    from holdfast.client.migration.snapshot.layout import read_namespaces
    from holdfast.client.migration.snapshot.records import Records
    from holdfast.client.migration.verification import changes, stored
    from holdfast.client.migration.verification.against_snapshot import SnapshotComparison

    own_accessor = namespaces.look_up_root_token(cluster, "HOLDFAST_TOKEN")["accessor"]
    cluster.check_import(barrier.archive.digest)
    source = read_namespaces(Records.open(barrier).peek)
    tokens = stored.read_tokens(source)
    with _recording(cluster, concurrency, progress) as recorder:
        comparison = SnapshotComparison(cluster, recorder, SAMPLE_SIZE)
        comparison.compare(source, tokens.values(), own_accessor)
    result = recorder.result
    if vault is None:
        return result
    # Before the reads below, because Vault rewrites old roles as it reads them.
    with vault.take_snapshot(barrier.archive.consul_path) as current:
        result.differences += changes.find_changes(barrier, source, tokens, current)
    done = result.compared.total()
    result.merge(_compare_live(cluster, vault, comparison.samples, concurrency, lambda count: progress(done + count)))
    return result


def _compare_live(
    cluster: ClusterStore,
    vault: VaultStore,
    samples: Mapping[tuple[str, str], Sequence[str]],
    concurrency: int,
    progress: Progress,
) -> Result:
    # With fewer rights, a denied request would look like a missing token or lease.
    namespaces.look_up_root_token(vault, "VAULT_TOKEN")
    own_accessor = namespaces.look_up_root_token(cluster, "HOLDFAST_TOKEN")["accessor"]
    with _recording(cluster, concurrency, progress) as recorder:
        namespaces.compare_all(Comparison(vault, cluster, recorder, samples), own_accessor)
    return recorder.result


@contextmanager
def _recording(cluster: ClusterStore, concurrency: int, progress: Progress) -> Iterator[Recorder]:
    reported = ReportedObjects(cluster.read_findings())
    with ThreadPoolExecutor(concurrency, "verify") as pool:
        yield Recorder(pool, progress, reported)
