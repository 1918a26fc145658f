"""Corrections of the repair after a restore, and of KV restores from a snapshot."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="undone changes",
        change="`snapshot repair` also lists the users, policies, subscriptions and other objects that a restore"
        " changed, with the same exit codes. `attention` has an item, and `HoldfastRestoreNotRepaired` fires, until"
        " revived access is removed again or dismissed. After a restore by 0.7.0 or 0.8.0, which has no such list, it"
        ' says so instead of "Nothing needs to be repaired", until `-keep-restored`',
        action="After a restore, repeat the listed changes, and then run `snapshot repair -keep-restored`",
        reason="security",
        advisories=("HF-205",),
        wider_access="",
        check="your restore procedure",
    ),
    Correction(
        feature="Restores and replication",
        area="restored mounts and namespaces",
        change="On a terminal and without `-yes`, `snapshot repair -retire-revived` asks whether to keep each mount or"
        " namespace that had been removed as a whole. `-keep-restored` with the prefix of such an auth method also"
        " keeps its tokens",
        action="In a script, keep a mount or namespace with `-keep-restored -prefix=PATH` before `-retire-revived`",
        reason="safety",
        wider_access="The holders of the tokens of a removed auth method keep them, if the operator keeps that method",
        check="your restore procedure",
    ),
    Correction(
        feature="Restores and replication",
        area="rotated secrets after a restore",
        change="`snapshot repair` writes the value of a KV secret that was rotated after the snapshot as a new version,"
        " unless its database rejects that. The finding is `adopt`, `recreate` or `verify` instead of `manual`",
        action="To keep the restored value, first dismiss its finding",
        reason="safety",
        wider_access="",
        check="your restore procedure",
    ),
    Correction(
        feature="Restores and replication",
        area="deleted keys after a restore",
        change="`snapshot repair` disables a soft-deleted transit key even if its versions were already retired, and"
        " adopts later versions of a deleted key or managed certificate disabled",
        action="Enable the versions that you need",
        reason="security",
        advisories=("HF-212",),
        wider_access="",
        check="your restore procedure",
    ),
    Correction(
        feature="KV secrets",
        area="restores from a safety copy",
        change="`kv restore` with a named snapshot always reads that snapshot, and takes its value if a cluster restore"
        " or a failover has removed that value from the version history. It used to report the secret as unchanged",
        action="To use only the version history, pass `-snapshot=none`",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
)
