"""Corrections of how seal providers follow the nodes' files."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Nodes and seals",
        area="seal addresses",
        change="Members that name different addresses or regions for a seal's key count as declaring the same key. If"
        " all their files name a new key, the leader moves to it, also if they changed before the upgrade",
        action="Keep the old key enabled until `holdfast status` no longer names the provider",
        reason="safety",
        wider_access="",
        check="the seals in all members' files",
    ),
)
