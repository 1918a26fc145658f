"""Corrections of audit log rotation."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Audit and monitoring",
        area="audit file rotation",
        change="A file that cannot be renamed keeps growing instead of failing requests. `rotate_duration` counts from"
        " the file's first entry, also after a restart. Numbering continues after rotated files were moved away"
        " or compressed, and may skip numbers once. A file system without extended attributes gets a hidden file",
        action="Watch the node's log for `audit_file_not_rotated`",
        reason="safety",
        advisories=("HF-031", "HF-057"),
        wider_access="",
        check="your audit directories",
    ),
    Correction(
        feature="Audit and monitoring",
        area="audit file permissions",
        change="A new audit file gets the device's `mode`. It was accessible only to its owner, whatever the option",
        action="Check that each `mode` in `holdfast audit list` grants only the access that you intend",
        reason="Vault",
        wider_access="The local users whom `mode` admits can read new audit files",
        check="your audit directories",
    ),
    Correction(
        feature="Audit and monitoring",
        area="false reports of damaged audit logs",
        change="`audit verify` accepts intact files, and a receiver's lines, in any order. A search does not count"
        " Vault's entries as damaged",
        action="Verify again any files that were rejected because of their order",
        reason="safety",
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Audit and monitoring",
        area="rotated audit files of workers",
        change="`audit verify` accepts the absence of chains from before a worker's oldest file, and rejects a later"
        " chain whose first lines are missing. A search reports a worker's compressed or expired files as a gap",
        action="To require the whole history, check `complete_from_start`",
        reason="security",
        advisories=("HF-042",),
        wider_access="",
        check="your clients and scripts",
    ),
    Correction(
        feature="Audit and monitoring",
        area="syslog audit devices over TLS",
        change="The device fails if its receiver requires a client certificate. With TLS 1.3, its entries counted as"
        " recorded although the receiver stored none",
        action="Before the upgrade, check that each `tls://` receiver stores entries",
        reason="security",
        advisories=("HF-040",),
        wider_access="",
        check="your syslog receivers",
    ),
)
