"""Corrections of which node leads, and of what a paused node does."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Nodes and seals",
        area="paused nodes",
        change="A node that was paused for longer than `seal.quorum_loss_grace` no longer seals itself at once. It"
        " responds with `NO_LEADER` until it has caught up, and seals only if no majority answers it within another"
        " grace period",
        action="Seal a node before you suspend its machine if it must wake without keys, and remove a stolen node",
        reason="safety",
        wider_access="A paused node keeps its keys in memory for up to another grace period after it wakes",
        check="how you suspend machines",
    ),
    Correction(
        feature="Nodes and seals",
        area="leader handovers",
        change="A leader transfers the leadership by itself only to a strictly fitter voter, by seal, audit devices,"
        " disk space, clock and disk speed. `list-peers` shows a node with a wrong clock as unsealed, and says below"
        " its table why a member should not lead",
        action="Read `eligible` or `impairments` from `list-peers -format=json` to find the nodes that should not lead",
        reason="safety",
        wider_access="",
        check="your scripts",
    ),
)
