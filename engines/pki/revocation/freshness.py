"""Two times that the primary's leader stores: the floor of a mount's CRL dates, and a heartbeat for its secondaries.

A CRL's date and number derive from stored times, so that all nodes agree. A restore or a promotion can lose the latest
of those. Both change the version of the mount's index, and the floor is the present until one is stored for it.
"""

import msgspec

from holdfast.core.outbound.fallbacks import FALLBACK_S_MAX
from holdfast.core.plugin import FeatureLevel, StorageView
from holdfast.core.plugin.internal.replicas import RecordVersion, is_secondary, version_of
from holdfast.core.plugin.records import decoded
from holdfast.engines.pki import records
from holdfast.engines.pki.records import CrlSettings, Record
from holdfast.engines.pki.revocation.ledger import CLOCK_SKEW_S

STALENESS_S_MIN = 300
"""The lowest max_staleness. It allows for the interval of the heartbeat and for clock skew."""

_HEARTBEATS_PER_LIMIT = 5
_DEFAULT_INTERVAL_S = 1800
"""The time between heartbeats without max_staleness. It is added to the default limit, so that is never cut short."""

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
    has_default_limit: bool | msgspec.UnsetType = msgspec.UNSET
    """Set by a primary that writes heartbeats without max_staleness too. Only then does their absence mean anything."""

    def age_s(self, now_s: int) -> int:
        """Return its distance from the present, so that one from the future proves nothing."""
        return abs(now_s - self.time)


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
    settings = (await records.load_settings(view)).crl
    heartbeat = await _load_heartbeat(view)
    if settings.max_staleness_s:
        if heartbeat.age_s(now_s) >= settings.max_staleness_s // _HEARTBEATS_PER_LIMIT:
            save_heartbeat(view, now_s)
    elif heartbeat.age_s(now_s) >= _DEFAULT_INTERVAL_S and await find_limit_s(view, settings):
        records.save(view, _HEARTBEAT, Heartbeat(time=now_s, has_default_limit=True))


async def find_limit_s(view: StorageView, settings: CrlSettings) -> int:
    """Return the max_staleness that applies; 0 for no limit."""
    if settings.max_staleness_s or settings.has_unlimited_staleness:
        return settings.max_staleness_s
    return FALLBACK_S_MAX if await view.feature_level() >= FeatureLevel.V0_10 else 0


def save_heartbeat(view: StorageView, now_s: int) -> None:
    """Store a heartbeat."""
    records.save(view, _HEARTBEAT, Heartbeat(time=now_s))


async def is_stale(view: StorageView, settings: CrlSettings, now_s: int) -> bool:
    """Return whether this cluster may lack a revocation that is older than max_staleness."""
    if settings.has_unlimited_staleness:
        return False
    heartbeat = await _load_heartbeat(view)
    if not (settings.max_staleness_s or heartbeat.has_default_limit):
        return False
    limit_s = settings.max_staleness_s or FALLBACK_S_MAX + _DEFAULT_INTERVAL_S
    return heartbeat.age_s(now_s) > limit_s and await is_secondary(view)


async def _load_heartbeat(view: StorageView) -> Heartbeat:
    return await view.parsed(_HEARTBEAT, _decode_heartbeat)


def _decode_heartbeat(record: bytes | None) -> Heartbeat:
    return decoded(Heartbeat, record) or Heartbeat()
