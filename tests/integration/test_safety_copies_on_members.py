"""Safety copies in a cluster of three real nodes."""

from pathlib import Path

import pytest
from support.running import eventually, running_cluster

pytestmark = pytest.mark.slow

COPIES = "sys/storage/raft/safety-copies"


def test_copy_of_an_earlier_leader_is_listed_and_deleted(tmp_path: Path) -> None:
    with running_cluster(3) as running, running.client() as client:
        client.kv.put("x", {"value": "1"})
        client.snapshots.save(tmp_path / "night.hfsnap")
        assert not client.snapshots.restore(tmp_path / "night.hfsnap", skip_safety_copy=True).safety_copy
        message = eventually(lambda: client.snapshots.restore(tmp_path / "night.hfsnap"), "the restore").safety_copy
        [copy] = eventually(lambda: client.logical.read(COPIES).data["copies"], "the copy is listed")
        assert copy["path"] in message

        [holder] = [node for node in running.cluster.nodes if node.node_id == copy["node_id"]]
        holder.kill()
        listing = {"copies": [], "unreachable": [holder.node_id]}
        eventually(lambda: client.logical.read(COPIES).data == listing, "another leader misses the node")
        holder.start()  # it stays sealed, so it does not lead
        eventually(lambda: client.logical.read(COPIES).data["copies"] == [copy], "the node is back")
        client.logical.delete(f"{COPIES}/{copy['id']}")
        assert not Path(copy["path"]).exists()
