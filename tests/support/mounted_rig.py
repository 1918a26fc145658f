"""A CoreNode with a secret engine mounted at `<its type>/`, whose leader's work the test steps."""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Self

from support.lease_rig import LeaseRig
from support.local_consensus import LocalConsensus

from holdfast.cluster.runtime import Runtime
from holdfast.core.background.periodic import PeriodicWork
from holdfast.core.leases.expiration_manager import GRACE_S
from holdfast.core.plugin import Engine


class MountedRig(LeaseRig):
    """A node with one secrets engine mounted, whose periodic work the test advances."""

    def __init__(self, engine: Engine, consensus: LocalConsensus | None = None) -> None:
        super().__init__(engine, consensus)

    async def begin(self, written: Mapping[str, Mapping[str, Any]]) -> Self:
        """written: what is written to the mount first, by path."""
        await self.node.bootstrap()
        await self.node.ask("update", f"sys/mounts/{self.engine.type}", {"type": self.engine.type})
        for path, data in written.items():
            await self.node.ask("update", f"{self.engine.type}/{path}", dict(data))
        await self.keep()
        self.advance(GRACE_S)
        self.lead()
        return self

    def lead(self, **more: Any) -> None:
        """Begin the periodic work of a node that leads now."""
        runtime = Runtime(monotonic=lambda: self.monotonic, wall_clock=lambda: self.node.time)
        self.periodic = PeriodicWork(
            self.node.consensus,
            engines={self.engine.type: self.engine},
            methods={},
            barrier=self.node.open_barrier,
            runtime=runtime,
            **more,
        )

    async def work(self) -> None:
        """Do the periodic work that is due."""
        for _ in range(100):
            if not await self.periodic.step():
                return
        raise AssertionError("periodic work never ends")
