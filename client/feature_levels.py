"""The feature levels of this release. The client's distribution lacks `storage/`, so a test compares the two."""

FLOOR_LEVEL = 8
"""The level of the previous release. No node of this release serves below it."""

NEWEST_LEVEL = 9
