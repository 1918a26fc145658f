"""Full mount and namespace tables pass through Raft and replication, in both directions."""

import secrets

import pytest
from support.virtual.clusters import clusters
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication.records import Mode
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import MOUNTS_NAME, MountTable, new_mount
from holdfast.core.namespaces.table import TABLE_PATH, Namespace, Namespaces
from holdfast.proto.errors import FailedPrecondition
from holdfast.storage.transaction import Transaction


@virtual
async def test_a_secondary_adds_the_10000th_mount_and_namespace() -> None:
    created, options = "2030-01-01T00:00:00.123456Z", {"version": "2"}
    mounts = {
        f"kv{number}/": new_mount(
            engine="kv", created=created, options=options, description="", random_bytes=secrets.token_bytes
        )
        for number in range(9999)
    }
    namespaces = {f"ns{number}/": Namespace(id=f"{number:06}", uuid=f"{number:036}") for number in range(9999)}
    async with clusters("london", "rome", keys=True) as (first, second):
        london, rome = await ServedCluster(first).bootstrap(), await ServedCluster(second).bootstrap()
        for path, table in ((ROOT.shared(MOUNTS_NAME), MountTable(mounts)), (TABLE_PATH, Namespaces(namespaces))):
            txn = Transaction(london.consensus, london.open_barrier())
            txn.put(path, table.encode())
            await london.consensus.propose(txn.batch(), timeout_s=10)
        await second.follow(first, Mode.PERFORMANCE)
        rome.core.clear_caches()
        await rome.ask("update", "sys/namespaces/last")
        await rome.enable_kv("more", "last/kv")
        for mount in ("more", "last/kv"):
            assert (await london.ask("read", f"{mount}/data/x"))["data"] == {"a": 1}
        for path, data in (("sys/mounts/excess", {"type": "kv"}), ("sys/namespaces/excess", {})):
            with pytest.raises(FailedPrecondition, match="the limit of 10000"):
                await london.ask("update", path, data)
