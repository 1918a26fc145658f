"""The correction of snapshots that a secondary saved during a full copy."""

from holdfast.client.upgrade.corrections.declaration import Correction

CORRECTIONS = (
    Correction(
        feature="Restores and replication",
        area="snapshots during a full copy",
        change="A secondary saves no scheduled snapshot or safety copy during a full copy from its primary. An existing"
        " file from that time restores the data from before the copy with a warning, and is rejected if it has none."
        " `kv restore` rejects such a file",
        action="Repeat any restore from such a file. Do not promote a secondary that was restored from one until it has"
        " finished a full copy",
        reason="security",
        advisories=("HF-219",),
        wider_access="",
        check="your restore procedure",
    ),
)
