"""The correction of a promotion that dropped a paths filter."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="paths filters after a promotion",
        change="A promotion keeps the paths filter of an ID even if one of the promoted cluster's DR secondaries has"
        " that ID, or used to be that performance secondary. A new DR activation token for the ID is rejected until"
        " you delete the filter",
        action="After such a promotion on an earlier release, write the filter again before you activate a performance"
        " secondary with that ID",
        reason="security",
        advisories=("HF-216",),
        wider_access="",
        check="your failover procedure",
    ),
)
