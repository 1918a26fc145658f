"""Holds a new cluster back until the surveyed nodes vote, so that its first write survives the loss of a minority."""

from collections.abc import Collection

from holdfast.cluster.raft.consensus import Conflicted, Consensus, ConsensusStatus
from holdfast.cluster.raft.membership import MEMBERS_MAX
from holdfast.proto.errors import Conflict
from holdfast.server.initialization.obstacle import Obstacle
from holdfast.server.initialization.runner import TIMEOUT_S
from holdfast.storage.transaction import Transaction

VOTERS_PATH = "cluster/initialization/voters"
"""A node ID on each line. It exists from the cluster's first batch until all of them vote."""


def expect_voters(txn: Transaction, node_ids: Collection[str]) -> None:
    """Store the nodes that must vote, so that any leader can wait for them."""
    if len(node_ids) > 1:
        txn.put(VOTERS_PATH, "\n".join(sorted(node_ids)).encode())


async def confirm_voters(consensus: Consensus, txn: Transaction) -> None:
    """On the leader, raise Obstacle until the expected nodes have all voted at the same time."""
    record = await txn.get(VOTERS_PATH)
    if record is None:
        return
    if missing := _find_missing(record.decode().splitlines(), consensus.status()):
        raise Obstacle(
            f"not all nodes vote yet. If that takes more than a minute, start {', '.join(missing)} or run"
            " `holdfast status` there"
        )
    txn.delete(VOTERS_PATH)
    if isinstance(await consensus.propose(txn.batch(), timeout_s=TIMEOUT_S), Conflicted):
        raise Conflict("another leader has continued the initialization")


def _find_missing(expected: list[str], status: ConsensusStatus) -> list[str]:
    """A new disk votes only once it has caught up, and a learner only once it knows of its promotion."""
    index = max(status.commit_index, status.membership_index)
    voters = {peer.member.node_id for peer in status.peers if peer.member.voter and peer.match_index >= index}
    if len(voters) >= MEMBERS_MAX:
        return []
    return [node_id for node_id in expected if node_id not in voters]
