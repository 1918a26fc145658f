"""Corrections of when scheduled purges run."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Nodes and seals",
        area="repeated clock steps",
        change="After a forward step of the time, purges and the pruning of snapshots continue by the time without that"
        " step. Each step is accepted after its own 24 hours of running time, which a later step no longer extends",
        action="Load the alert `HoldfastPurgesHeld`, and correct a wrong clock within a day",
        reason="safety",
        wider_access="",
        check="your time synchronization",
    ),
)
