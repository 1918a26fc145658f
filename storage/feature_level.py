"""The cluster feature level: which stored formats a cluster may write (DESIGN.md, "Feature level").

The level is the format byte of the seal record. Every release checks that byte when it starts, when it restores a
snapshot and when the record arrives through the log, so a release that does not support the level refuses the data.
"""

import enum

from holdfast.proto.errors import Corruption, FailedPrecondition
from holdfast.storage.keys import cluster_key

SEAL_KEY = cluster_key("seal/shamir")
"""The key of the seal record, whose first byte is the feature level."""


class FeatureLevel(enum.IntEnum):
    """A set of stored formats. Each level includes the levels below it."""

    V0_2 = 1
    """The formats of releases 0.1.0 and 0.2.0."""

    V0_3 = 2
    """The formats that release 0.3.0 added."""

    V0_4 = 3
    """The formats that release 0.4.0 added."""

    V0_5 = 4
    """The formats that release 0.5.0 added."""

    V0_6 = 5
    """The formats that release 0.6.0 added."""

    V0_7 = 6
    """The formats that release 0.7.0 added."""

    V0_8 = 7
    """The formats that release 0.8.0 added."""

    V0_9 = 8
    """The formats that release 0.9.0 added."""

    V0_10 = 9
    """The formats that release 0.10.0 added."""

    def require(self, needed: FeatureLevel, feature: str) -> None:
        """Raise FailedPrecondition if this level is below `needed`. `feature` is the subject of the error message."""
        if self < needed:
            raise FailedPrecondition(
                f"{feature} needs feature level {needed:d}, and this cluster is at level {self:d}: upgrade every node,"
                " then run `holdfast operator feature-level raise`"
            )


NEWEST_LEVEL = max(FeatureLevel)
"""The highest level that this build supports. New clusters start at it."""

FLOOR_LEVEL = FeatureLevel.V0_9
"""The previous release's level, which is the lowest at which a cluster serves."""

UPGRADE_STEP = (
    "Holdfast 0.10 runs beside 0.9.0 only. To upgrade from 0.8.0 or earlier, stop all nodes and start this release on"
    " each of them, or upgrade to 0.9.0 first and run `holdfast operator feature-level raise` there"
)
"""What an operator must do about a node of a release before the previous one."""


def level_of(seal_record: bytes | None) -> FeatureLevel:
    """Return the level in a seal record. Without a record, the cluster is being initialized at the newest level.

    Raise Corruption if this build does not support the level.
    """
    if seal_record is None:
        return NEWEST_LEVEL
    if not seal_record or not seal_record[0]:
        raise Corruption("the seal record has no format number: restore it from a peer or a snapshot")
    if seal_record[0] > NEWEST_LEVEL:
        raise Corruption(
            f"the data is at feature level {seal_record[0]}, and this version supports levels up to {NEWEST_LEVEL:d}:"
            " install a newer version"
        )
    return FeatureLevel(seal_record[0])


def describe_below_floor(level: FeatureLevel) -> str:
    """Return why a node whose data is at this level stays sealed, and what to do."""
    return (
        f"the data is at feature level {level:d}, and this release serves only from level {FLOOR_LEVEL:d}. The level"
        f" rises by itself once a node of this release is the leader. {UPGRADE_STEP}"
    )


def with_level(seal_record: bytes, level: FeatureLevel) -> bytes:
    """Return the seal record with another level."""
    return bytes((level,)) + seal_record[1:]
