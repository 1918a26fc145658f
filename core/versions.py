"""The versions that have run as this cluster's leader, and when each first did.

local/versions/<version>   a Unix time
"""

import re

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.names import scan

PREFIX = "local/versions"


async def load_first_led(view: StorageView) -> dict[str, float]:
    """Return the time at which each version first led. view: of `PREFIX`."""
    times = {}
    async for version in scan(view, ""):
        if record := await view.get(version):
            times[version] = float(msgspec.msgpack.decode(record))
    return times


async def find_upgrade_time(view: StorageView, release: tuple[int, int]) -> float | None:
    """Return when a release or a later one first led, or None if that is not recorded yet. view: of `PREFIX`."""
    times = await load_first_led(view)
    return min((time for version, time in times.items() if _release_of(version) >= release), default=None)


async def has_led_before(view: StorageView, release: tuple[int, int]) -> bool:
    """Return whether a release before this one has led. view: of `PREFIX`."""
    return any(_release_of(version) < release for version in await load_first_led(view))


def _release_of(version: str) -> tuple[int, ...]:
    return tuple(map(int, re.findall(r"\d+", version)[:2]))
