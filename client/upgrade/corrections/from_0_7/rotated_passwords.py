"""Corrections of when the agent reads the password of a static role."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Agent, command and clients",
        area="agent's static roles",
        change="`holdfast agent` and `holdfast run` read a static role's password at their refresh interval too, and"
        " treat a failure like that of any other secret. After `rotate-role`, they kept the old password until the"
        " scheduled rotation",
        action="Expect a reload or restart after a manual rotation, and one more read of each role every 5 minutes",
        reason="safety",
        wider_access="",
        check="your agents",
    ),
)
