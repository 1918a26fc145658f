"""Corrections of what a node serves after it returns from an older image, or wakes from a pause."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Nodes and seals",
        area="nodes with an older membership",
        change="A node rejects all requests with `NO_LEADER`, including stale reads, from when a member shows it a"
        " newer membership until it has caught up. One that was the only voter in a restored image, and may have writes"
        " of its own, waits for an operator. The other nodes ignore it instead of exiting",
        action="Restore no image from before a single node grew to a cluster",
        reason="security",
        advisories=("HF-199",),
        wider_access="",
        check="your procedure for restoring a machine",
    ),
    Correction(
        feature="Nodes and seals",
        area="nodes that a quorum recovery left out",
        change="A node that was paused, stopped or sealed while its cluster was recovered without it stays sealed once"
        " it meets the recovered node. After a pause, and before auto-unseal, a node waits up to 3 s for members that"
        " do not answer",
        action="If the recovery was a mistake, unseal the nodes with the unseal keys",
        reason="security",
        advisories=("HF-200",),
        wider_access="",
        check="your quorum recovery procedure",
    ),
    Correction(
        feature="Nodes and seals",
        area="a pause just after a node finds its quorum",
        change="A node that is paused within a second of its first contact with a quorum serves nothing when it wakes"
        " until a majority answers, and otherwise seals itself",
        action="Stop or reconnect a node that has stayed unsealed in isolation",
        reason="security",
        advisories=("HF-217",),
        wider_access="",
        check="the status of unreachable nodes",
    ),
)
