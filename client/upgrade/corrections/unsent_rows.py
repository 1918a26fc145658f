"""Corrections of what `unsent list` shows, and of what one forced change includes."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="rows of unsent changes",
        change="From feature level 8, the `unsent` commands treat each user, role, secret ID, subscription and removal"
        " from a group as one change, and also list token roles. `unsent apply` therefore adds a new user or role even"
        " if another of its mount has a conflict. `unsent list` prints removals first, and more columns. The API keeps"
        " its rows unless a request has `detailed=true`",
        action="Force one row with `unsent apply -force -id=ID`. A path still selects everything below it",
        reason="security",
        advisories=("HF-204",),
        wider_access="A user, role or secret ID that the old primary created works after `unsent apply`, even if its"
        " mount has a conflict",
        check="your failover procedure",
    ),
    Correction(
        feature="Restores and replication",
        area="changes that only the new primary made",
        change="For what is written at feature level 8, the unsent changes omit the mounts and namespace locks that"
        " only the new primary changed, and the settings of a group or an entity of which the old primary changed"
        " only memberships",
        action="",
        reason="security",
        advisories=("HF-211",),
        wider_access="",
        check="your failover procedure",
    ),
)
