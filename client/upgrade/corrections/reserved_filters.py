"""The corrections of paths filters in and after a failover."""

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
    Correction(
        feature="Restores and replication",
        area="a paths filter just before a promotion",
        change="Paths filters reach the secondaries with the data, so a promoted secondary has every filter that was"
        " written before its last replicated write",
        action="After a promotion on an earlier release, read each filter at the new primary",
        reason="security",
        advisories=("HF-218",),
        wider_access="",
        check="your failover procedure",
    ),
    Correction(
        feature="Restores and replication",
        area="changing a paths filter at a secondary",
        change="At a secondary, including a superseded primary, writing or deleting the paths filter of a known"
        " ID fails with HTTP 400. It used to fail with 404, as if that secondary and its filter did not exist. An"
        " unknown ID still gets 404",
        action="Send the request to the primary",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
)
