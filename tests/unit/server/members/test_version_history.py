"""Which versions have led the cluster."""

from support.node.core_node import CoreNode
from support.node.local_consensus import LocalConsensus

from holdfast.cluster.runtime import Runtime
from holdfast.server.members.version_history import VersionHistory


async def test_version_is_recorded_on_first_leadership() -> None:
    consensus, now = LocalConsensus(), 1_800_000_000.0
    runtime = Runtime(wall_clock=lambda: now)
    histories = [VersionHistory(version, consensus, lambda: node.barrier, runtime) for version in ("0.2.0", "0.10.0")]
    node = await CoreNode(consensus, system=histories[0].mounts()).bootstrap()
    for history in (*histories, histories[0]):
        await history.step()
        now += 3600
    found = await node.ask("list", "sys/version-history")
    assert found["keys"] == ["0.2.0", "0.10.0"]
    assert found["key_info"]["0.10.0"] == {
        "previous_version": "0.2.0",
        "timestamp_installed": "2027-01-15T09:00:00.000000000Z",
        "build_date": "",
    }
