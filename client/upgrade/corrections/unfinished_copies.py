"""The correction of snapshots that a secondary saved during a full copy."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="snapshots during a full copy",
        change="A secondary saves no scheduled snapshot or safety copy during a full copy from its primary. An existing"
        " file from that time restores the data from before the copy, and is rejected if it has none. A secondary that"
        " an earlier release restored from such a file cannot be promoted until a copy has finished",
        action="Repeat any restore from such a file",
        reason="security",
        advisories=("HF-219",),
        wider_access="",
        check="your restore procedure",
    ),
)
