"""A node in memory that rotates secrets, on a clock that tests move."""

from typing import Any

from support.core_node import CoreNode

from holdfast.core.background.periodic import PeriodicWork
from holdfast.engines.kv import KvEngine


class RotationRig:
    """An in-memory node that rotates secrets. Request paths are relative to the mount `secret/`."""

    def __init__(self, databases: Any = None) -> None:
        self.node = CoreNode()
        self.work = PeriodicWork(
            self.node.consensus,
            engines={"kv": KvEngine(databases)},
            methods={},
            barrier=self.node.open_barrier,
            runtime=self.node.runtime,
        )

    async def start(self, **rotator: Any) -> None:
        """rotator: the default one."""
        await self.node.bootstrap()
        await self.ask("update", "rotators/default", rotator or {"type": "password"})

    async def ask(self, operation: str, path: str, data: Any = None) -> Any:
        """The answer's data."""
        return await self.node.ask(operation, f"secret/{path}", data)

    async def passes(self, seconds: float = 10) -> None:
        """Time, and what the node does by itself then."""
        self.node.time += seconds
        while await self.work.step():
            pass

    async def value(self, **which: Any) -> Any:
        """The secret `app`."""
        return (await self.ask("read", "data/app", which))["data"]
