"""Corrections of snapshot restores and their repair."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="second restores",
        change="A second restore compares with the history that clients last wrote. If the order is unknown, as for a"
        " snapshot from before a restore by 0.7.0, `snapshot repair` lists `manual` instead of `retire`, and `recover`"
        " instead of `adopt`",
        action="Finish the repair of a restore before you upgrade. Otherwise follow the details of each difference",
        reason="security",
        advisories=("HF-046",),
        wider_access="If the order is unknown, a revived key or credential works until you retire it yourself",
        check="your restore procedure",
    ),
    Correction(
        feature="Restores and replication",
        area="rotation after a restore",
        change="A transit key or managed certificate with versions to adopt does not rotate or renew by itself for up"
        " to 24 hours after a restore",
        action="Run `snapshot repair` with `-adopt-keys` or `-keep-restored` soon after a restore",
        reason="safety",
        wider_access="",
        check="your restore procedure",
    ),
    Correction(
        feature="Restores and replication",
        area="unsent revocations of leases",
        change="`unsent list` shows an unfinished revocation by prefix as one change for each lease, instead of"
        " `sys/leases/revoke-prefix`. It spares the leases that were issued after the promotion",
        action="Select such changes by `sys/leases/` and the prefix",
        reason="security",
        advisories=("HF-045",),
        wider_access="The holders of leases from after the promotion keep them",
        check="your failover procedure",
    ),
)
