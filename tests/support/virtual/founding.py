"""Self-initializing nodes on virtual time, with the default timeouts, real stores and TLS on loopback."""

import asyncio
import random
import shutil
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest
from support.node.self_initializing import Nodes, avoid_slow_work

from holdfast.cluster.runtime import Runtime
from holdfast.proto.errors import Conflict, Unavailable
from holdfast.server.node import Node
from holdfast.server.snapshots import schedule

FOUNDING_S = 25
"""Longer than an empty node needs to create its keys, if nothing stops it."""


class Site(Nodes):
    """Nodes that each keep their own file. At first, every file lists all nodes."""

    def __init__(self, folder: Path, count: int, seed: int) -> None:
        super().__init__(folder, count, "retry_join")
        loop = asyncio.get_running_loop()
        offset_s = time.time() - loop.time() - 3600  # OpenSSL checks the nodes' certificates against the real time
        self.runtime = Runtime(wall_clock=lambda: loop.time() + offset_s, rng=random.Random(seed))
        self.poll_s = 0.25
        self.files: list[dict[str, Any]] = [{"raft": {}} for _ in range(count)]

    def list_nodes(self, number: int, setting: str, *listed: int) -> None:
        """Set a node's `retry_join` or `initial_members`, and clear the other."""
        members = [self.members[other] for other in listed]
        entries = [member["cluster_address"] for member in members] if setting == "retry_join" else members
        address = self.members[number]["cluster_address"]
        self.files[number]["cluster"] = {"bind": address, "secret_file": "secret", setting: entries}

    def build(self, number: int, **settings: Any) -> Node:
        return super().build(number, **self.files[number] | settings)

    async def lose(self, *numbers: int) -> None:
        """Stop nodes, and destroy their volumes."""
        await self.stop(*numbers)
        for number in numbers:
            shutil.rmtree(self.folder / f"data-{number}")

    async def read_status(self, number: int) -> Any:
        return await self.call("sys/seal-status", at=number)

    async def wait_ready(self, number: int) -> Any:
        return await self.wait_status(number, lambda status: status["ready"])

    async def wait_all_vote(self) -> None:
        for number in self.running:
            await self.wait_status(
                number,
                lambda status: status["ready"] and sum(peer["voter"] for peer in status["peers"]) == len(self.running),
            )

    async def write_at_first_ready(self) -> int:
        """Write a secret as soon as any node is ready, and return that node."""
        async with asyncio.timeout(120):
            while True:
                for number in self.running:
                    if (await self.read_status(number))["ready"]:
                        await self.call_when_served("secret/data/kept", "update", at=number, data={"a": "1"})
                        return number
                await asyncio.sleep(self.poll_s)

    async def call_when_served(self, path: str, operation: str = "read", *, at: int, **data: Any) -> Any:
        """Retry as a client does, for example during an election."""
        for _ in range(90):
            with suppress(Unavailable, Conflict):
                return await self.call(path, operation, at=at, **data)
            await asyncio.sleep(1)
        pytest.fail(str(await self.read_status(at)))

    async def check_write_is_served(self) -> None:
        for number in self.running:
            assert (await self.call_when_served("secret/data/kept", at=number))["data"] == {"a": "1"}


@asynccontextmanager
async def new_site(folder: Path, count: int, seed: int = 0) -> AsyncIterator[Site]:
    """Virtual time does not wait for the schedule's thread, so no backup is saved."""
    with pytest.MonkeyPatch.context() as patch:
        avoid_slow_work(patch)
        patch.setattr(schedule.SnapshotSchedule, "step", lambda _self: asyncio.sleep(0, 3600.0))
        site = Site(folder, count, seed)
        try:
            yield site
        finally:
            await site.stop()
