"""Corrections of automatic sealing and of the comparison of settings."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Nodes and seals",
        area="sealing without a leader",
        change="A node that reaches a majority of upgraded voters, but no leader, stays unsealed. After"
        " `seal.quorum_loss_grace` it rejects requests, including stale reads, with `NO_LEADER` instead of `SEALED`",
        action="Alert on `holdfast_ready` as well as on `holdfast_sealed`",
        reason="safety",
        wider_access="Such a node keeps its keys in memory",
        check="your clients and scripts",
    ),
    Correction(
        feature="Nodes and seals",
        area="leader lease setting",
        change="Members report a differing `raft.leader_lease`, and a join copies it",
        action="Give all nodes the same value",
        reason="safety",
        wider_access="",
        check="each member's configuration",
    ),
)
