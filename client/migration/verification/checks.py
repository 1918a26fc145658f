"""The verifications of an imported cluster. Each needs root tokens, and modifies nothing."""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from typing import TYPE_CHECKING

from holdfast.client.migration.json_api import JsonApi
from holdfast.client.migration.verification import namespaces
from holdfast.client.migration.verification.comparison import Comparison, Recorder, Result
from holdfast.client.migration.verification.reported import ReportedObjects
from holdfast.client.migration.verification.stores import ClusterStore, VaultStore
from holdfast.client.migration.verification.traffic import without_traffic
from holdfast.common.migration.findings import Finding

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
    return _Verification(barrier, ClusterStore(client), concurrency, progress).result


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
    store = VaultStore(vault, consul)
    verification = _Verification(barrier, ClusterStore(client), concurrency, progress)
    # Before the reads, because Vault rewrites old roles as it reads them.
    verification.result.differences += verification.find_changes(store)
    verification.result.merge(verification.compare_live(store))
    return verification.result


def verify_serving(
    barrier: Barrier,
    client: Client,
    vault: JsonApi,
    *,
    consul: JsonApi | None = None,
    concurrency: int = 8,
    progress: Progress = lambda _: None,
) -> Result:
    """Like `verify_cutover`, for a Vault that still accepts writes. What its clients have changed is no difference."""
    store = VaultStore(vault, consul)
    verification = _Verification(barrier, ClusterStore(client), concurrency, progress)
    live = verification.compare_live(store)
    changes = verification.find_changes(store)  # after the reads, so that it has every write that they saw
    live.differences = [
        *(change for change in changes if change.kind == "snapshot"),
        *without_traffic(live, changes, verification.list_mounts()),
    ]
    verification.result.merge(live)
    return verification.result


class _Verification:
    """A cluster that was compared with its snapshot. Reading that needs an extra that `verify_live` does not."""

    def __init__(self, barrier: Barrier, cluster: ClusterStore, concurrency: int, progress: Progress) -> None:
        from holdfast.client.migration.snapshot.layout import read_namespaces
        from holdfast.client.migration.snapshot.records import Records
        from holdfast.client.migration.verification import stored
        from holdfast.client.migration.verification.against_snapshot import SnapshotComparison

        own_accessor = namespaces.look_up_root_token(cluster, "HOLDFAST_TOKEN")["accessor"]
        cluster.check_import(barrier.archive.digest)
        self._barrier = barrier
        self._cluster = cluster
        self._concurrency = concurrency
        self._progress = progress
        self._source = read_namespaces(Records.open(barrier).peek)
        self._tokens = stored.read_tokens(self._source)
        with _recording(cluster, concurrency, progress) as recorder:
            comparison = SnapshotComparison(cluster, recorder, SAMPLE_SIZE)
            comparison.compare(self._source, self._tokens.values(), own_accessor)
        self._samples = comparison.samples
        self.result = recorder.result

    def list_mounts(self) -> list[str]:
        """Return the full paths of the snapshot's mounts."""
        return [namespace.path + mount.api_path for namespace in self._source for mount in namespace.mounts]

    def find_changes(self, vault: VaultStore) -> list[Finding]:
        """Return what Vault has written since the snapshot."""
        from holdfast.client.migration.verification import changes

        with vault.take_snapshot(self._barrier.archive.consul_path) as current:
            return changes.find_changes(self._barrier, self._source, self._tokens, current)

    def compare_live(self, vault: VaultStore) -> Result:
        """Compare the settings and the samples through Vault's API."""
        done = self.result.compared.total()
        return _compare_live(
            self._cluster, vault, self._samples, self._concurrency, lambda count: self._progress(done + count)
        )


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
