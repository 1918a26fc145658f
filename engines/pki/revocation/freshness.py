"""Two times that the primary's leader stores: the floor of a mount's CRL dates, and a heartbeat for its secondaries.

A CRL's date and number derive from stored times, so that all nodes agree. A restore or a promotion can lose the latest
of those. Both change the version of the mount's index, and the floor is the present until one is stored for it.
"""

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.internal.replicas import RecordVersion, is_secondary, version_of
from holdfast.engines.pki import records
from holdfast.engines.pki.records import CrlSettings, Record
from holdfast.engines.pki.revocation.ledger import CLOCK_SKEW_S

STALENESS_S_MIN = 300
"""The lowest max_staleness. It allows for the interval of the heartbeat and for clock skew."""

_HEARTBEATS_PER_LIMIT = 5
_FLOOR = "upkeep/floor"
_HEARTBEAT = "upkeep/heartbeat"


class Floor(Record, frozen=True, kw_only=True):
    """A Unix time after the date of every CRL that was served before the index had this version."""

    epoch: str
    revision: int
    time: int


class Heartbeat(Record, frozen=True, kw_only=True):
    """A copy that has this record has every revocation from before this Unix time."""

    time: int = 0


async def load_floor(view: StorageView, version: RecordVersion, now_s: int) -> int:
    """Return the earliest date that a CRL may have. version: that of the index."""
    floor = await records.find(view, _FLOOR, Floor)
    return now_s if floor is None or (floor.epoch, floor.revision) != version else min(floor.time, now_s)


async def update(view: StorageView, now_s: int) -> None:
    """Store the floor and the heartbeat, if they are due."""
    version = await version_of(view, "index")
    floor = await records.find(view, _FLOOR, Floor)
    time = now_s + CLOCK_SKEW_S  # other nodes use the present until this record reaches them
    if floor is None or (floor.epoch, floor.revision) != version or floor.time > time:
        records.save(view, _FLOOR, Floor(epoch=version.epoch, revision=version.revision, time=time))
    limit_s = (await records.load_settings(view)).crl.max_staleness_s
    if limit_s and await _heartbeat_age_s(view, now_s) >= limit_s // _HEARTBEATS_PER_LIMIT:
        save_heartbeat(view, now_s)


def save_heartbeat(view: StorageView, now_s: int) -> None:
    """Store a heartbeat."""
    records.save(view, _HEARTBEAT, Heartbeat(time=now_s))


async def is_stale(view: StorageView, settings: CrlSettings, now_s: int) -> bool:
    """Return whether this cluster may lack a revocation that is older than max_staleness."""
    if not settings.max_staleness_s:
        return False
    return await _heartbeat_age_s(view, now_s) > settings.max_staleness_s and await is_secondary(view)


async def _heartbeat_age_s(view: StorageView, now_s: int) -> int:
    """Return the heartbeat's distance from the present, so that one from the future proves nothing."""
    return abs(now_s - (await records.find(view, _HEARTBEAT, Heartbeat) or Heartbeat()).time)
