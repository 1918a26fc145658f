"""A MountedRig with the database engine."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any

from support.local_consensus import LocalConsensus
from support.mounted_rig import MountedRig

from holdfast.engines.database import DatabaseEngine
from holdfast.engines.database.drivers import Connections


class DatabaseRig(MountedRig):
    """A node with the database engine mounted."""

    def __init__(self, connections: Connections | None = None, consensus: LocalConsensus | None = None) -> None:
        super().__init__(DatabaseEngine(connections), consensus)

    async def start(self, **connections: Mapping[str, Any]) -> DatabaseRig:  # type: ignore[override]
        """connections: their configurations, by name."""
        return await self.begin({f"config/{name}": config for name, config in connections.items()})
