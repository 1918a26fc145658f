"""The correction of a DR secondary that its primary lists as a performance secondary."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="an old primary as a DR secondary",
        change="An old primary that is the DR secondary of its performance secondary stays one when that cluster is"
        " promoted. A secondary that its primary lists with the other mode receives no data, and its status says why",
        action="After such a promotion, follow the advisory before you upgrade, or fencing may stop all writes",
        reason="security",
        advisories=("HF-215",),
        wider_access="",
        check="your failover procedure",
    ),
)
