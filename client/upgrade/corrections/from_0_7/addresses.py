"""Corrections of the addresses that a cluster records for its members."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Nodes and seals",
        area="a sole member's address",
        change="In a cluster with one member, its `cluster.advertise` replaces the cluster address on record. A changed"
        " value was ignored, so new nodes could not reach it",
        action="If the two differ, first set `cluster.advertise` to the address at which other nodes reach this one",
        reason="safety",
        wider_access="",
        check="each node's configuration",
    ),
    Correction(
        feature="Nodes and seals",
        area="joining a leader on loopback",
        change="A node on another address is not added if it cannot connect to the leader's loopback cluster address."
        " It became a member that could not respond",
        action="If nodes reach the leader through a tunnel, start the tunnel before the join",
        reason="safety",
        wider_access="",
        check="each node's configuration",
    ),
)
