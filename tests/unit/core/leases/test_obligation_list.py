"""What `sys/leases/obligations` lists."""

import pytest
from support.node.engines import mounted_node
from support.node.obligations import listed_objects

from holdfast.core.leases import unmounting
from holdfast.core.mounts.scope import ROOT
from holdfast.core.mounts.table import mount_table
from holdfast.engines.gcp import GcpEngine
from holdfast.engines.gcp.obligations import schedule_deletion
from holdfast.engines.gcp.records import PendingDeletion
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import Unavailable
from holdfast.storage.transaction import Transaction


class SilentHsm:
    label = ""

    async def generate(self, label: str, object_id: bytes, kind: str) -> bytes:
        self.label = label
        raise Unavailable("the response was lost")


async def test_orphaned_hsm_key_is_pending_and_then_left_in_place() -> None:
    hsm = SilentHsm()
    node = await mounted_node(TransitEngine(hsm), {})
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "team/sys/mounts/transit", {"type": "transit"})
    with pytest.raises(Unavailable):
        await node.ask("update", "team/transit/versions/x", {"type": "aes256-gcm96", "hsm": True})
    assert await listed_objects(node, "pending", namespace="team") == [f"the HSM key {hsm.label}"]
    await node.ask("delete", "team/sys/mounts/transit")
    (left,) = await listed_objects(node, "left_in_place", namespace="team")
    assert hsm.label in left


@pytest.mark.parametrize(("state", "hundreds"), [("pending", 5), ("left_in_place", 30)])
async def test_unmount_lists_more_obligations_than_fit_into_one_write(
    state: str, hundreds: int, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(unmounting, "TIMEOUT_S", 0)
    monkeypatch.setattr(unmounting, "_QUEUEING_S", 60)
    node = await mounted_node(GcpEngine(), {})
    for page in range(hundreds):
        txn = Transaction(node.consensus, node.barrier)
        view = txn.view((await mount_table(txn, ROOT)).mounts["gcp/"].records(ROOT))
        for number in range(page * 100, page * 100 + 100):
            deletion = PendingDeletion(email=f"vault-{number}@shop.iam.gserviceaccount.com", whole=True)
            await schedule_deletion(view, f"{number:032}", deletion, node.time)
        await node.consensus.propose(txn.batch(), timeout_s=5)
    await node.ask("delete", "sys/mounts/gcp", {"abandon_deletions": state == "left_in_place"})
    assert len(await listed_objects(node, state)) == hundreds * 100
