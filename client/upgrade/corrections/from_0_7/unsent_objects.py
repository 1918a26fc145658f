"""Corrections of how unsent changes are applied, and of what KV takes for a secret's current version."""

from holdfast.client.upgrade.corrections.declaration import Correction, Difference

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="unsent objects that the primary lacks",
        change="An unsent object that the new primary lacks is a `conflict`, unless it is known to have been created"
        " after the fork or a filter excluded it. For policies and records such as roles, only the old primary knows"
        " that, from feature level 7 and not in a local mount. Overwriting a KV version 1 secret is always a conflict,"
        " and so is adding a token, mount or other record again that was applied and then removed",
        action="Raise the feature level. Review such a change, and use `unsent apply -force PATH`",
        reason="security",
        advisories=("HF-043", "HF-146"),
        wider_access="",
        check="your failover procedure",
    ),
    Correction(
        feature="Restores and replication",
        area="unsent secrets, identities and network rules",
        change="`unsent list` shows each entity, group, MFA setting, quota and network rule, and a mount's recovery"
        " settings, as its own change. `-force` applies a secret's resource policy, key, labels and rotation."
        " It deletes no quota or MFA setting, and no longer weakens purge"
        " protection, makes a pending version current, replaces a value that the primary has rotated, or enables an"
        " entity that the primary has disabled",
        action="Select network rules with `sys/network-rules`. Repeat a `blocked` change at the primary if you need it",
        reason="security",
        advisories=("HF-044", "HF-053"),
        wider_access="With `-force`, a secret gets its unsent resource policy, which may grant more than the primary's",
        check="your failover procedure",
    ),
    Correction(
        feature="KV secrets",
        area="KV restores",
        change="`kv restore` follows moved stage labels from feature level 7, and notes any earlier time that is in"
        " doubt. It fails if the current version was disabled after the time",
        action="Enable the version first",
        reason="security",
        advisories=("HF-050",),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="KV secrets",
        area="KV rotation",
        change="A built-in rotator rejects a binary value, keeps the content type, and continues from a rollback",
        action="Rotate a binary secret with an HTTP rotator",
        reason="security",
        advisories=("HF-050",),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="KV secrets",
        area="setting a KV secret's key again",
        change="Setting the same transit key re-encrypts the labelled versions with its latest version, or warns that"
        " the caller may not",
        action="",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="KV secrets",
        area="oldest version after enabling versioning",
        change="A secret from KV version 1 has `oldest_version` 1 instead of 0",
        action="",
        reason="Vault",
        wider_access="",
        check="your clients and scripts",
        differences=(Difference(request="GET .*/metadata/.*", field="data.oldest_version", before="0", after="1"),),
    ),
)
