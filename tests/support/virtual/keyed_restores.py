"""Saves and restores the snapshot of a KeyedCluster, in virtual time."""

import hashlib
from pathlib import Path
from typing import Any

from support.inputs.snapshot_files import file_of
from support.virtual.clusters.keyed import KeyedCluster

from holdfast.cluster.snapshot.distribution import Distribution
from holdfast.cluster.snapshot.restore import Restored, Restorer
from holdfast.cluster.snapshot.spool import Spool


class NoPeers:
    def serve(self, name: str, handler: object) -> None:
        """Ignore the handler: the cluster has one node."""


async def save(cluster: KeyedCluster) -> bytes:
    return file_of(
        await cluster.snapshot(),
        per_block=50,
        cluster_name=cluster.name,
        cluster_id=cluster.parts["a"].site().cluster_id,
        index=cluster.raft.state.applied.index,
    )


async def restore(cluster: KeyedCluster, file: bytes, folder: Path, *, force: bool = False) -> Restored:
    """Restore a file. If its keys replace the cluster's, the cluster is left sealed."""
    calls: Any = NoPeers()
    distribution = Distribution(cluster.raft, calls, Spool(folder), node_id="a", runtime=cluster.runtime("a"))
    sha256 = hashlib.sha256(file).digest()
    distribution.spool.path(sha256).write_bytes(file)
    cluster.raft.on_replaced(lambda keys_replaced: keys_replaced and cluster.seal.seal("the keys were replaced"))
    check_writes = cluster.parts["a"].fence.check_writes
    restorer = Restorer(cluster.raft, cluster.raft, cluster.seal, distribution, node_id="a", check_writes=check_writes)
    try:
        return await restorer.restore(sha256, holder="a", force=force)
    finally:
        await distribution.stop()


async def force_restore(cluster: KeyedCluster, file: bytes, folder: Path) -> None:
    """Restore a file whose keys differ from the cluster's, and leave the cluster sealed."""
    assert (await restore(cluster, file, folder, force=True)).keys_replaced
