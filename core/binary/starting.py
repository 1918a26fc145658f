"""Starts the plugins of a `BinaryEngine` within a request, whose warnings then name those that do not run."""

import asyncio
from collections.abc import Collection, Iterable, Sequence
from typing import Any

from holdfast.core.binary.location import Location
from holdfast.proto.errors import Fatal, HoldfastError

_START_S = 8.0


async def start_each(engine: Any, locations: Iterable[Location], advice: str) -> Sequence[str]:
    """Return a warning for each plugin that does not start. advice: what to do about one that is still starting."""

    async def start(location: Location) -> str:
        assert location.scope is not None, "the mount is enabled"
        path = location.scope.path + location.path
        try:
            await asyncio.wait_for(engine.start(location.mount.uuid), _START_S)
        except Fatal:
            raise
        except HoldfastError as error:
            return f"the plug-in of {path} is not running: {error.message}"
        except TimeoutError:
            return f"the plug-in of {path} is still starting: {advice}"
        return ""

    return [warning for warning in await asyncio.gather(*map(start, locations)) if warning]


async def start_reloaded(engine: Any, targets: Collection[str], _commit: object) -> Sequence[str]:
    """Start the reloaded plugins that this cluster runs. targets: as in `catalog.Reloads`."""
    reloaded = [
        location
        for uuid, location in (await engine.backends.locations()).items()
        if uuid in targets or f"{location.mount.kind.value}/{location.plugin.name}" in targets
        if await engine.backends.may_run(location)
    ]
    return await start_each(engine, reloaded, "send it a request to check it")
