"""A CoreNode with the lease engine mounted at `lease/` and a ExpirationManager that the test steps."""

from __future__ import annotations

import secrets
from collections import Counter
from typing import Any

from support.core_node import CoreNode
from support.local_consensus import LocalConsensus

from holdfast.cluster.runtime import Runtime
from holdfast.core.background.housekeeping import Housekeeper
from holdfast.core.leases.expiration_manager import BUSY_S, GRACE_S, TICK_S, ExpirationManager
from holdfast.core.plugin import Engine
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.request import Response
from holdfast.storage.keyring import Keyring


class Counts:
    """An Observer that counts. waiting, queue: what it was told last."""

    def __init__(self) -> None:
        self.revocations: Counter[str] = Counter()
        self.waiting, self.queue = (0.0, 0), 0

    def lease_revoked(self, outcome: str) -> None:
        self.revocations[outcome] += 1

    def leases_waiting(self, *, overdue_s: float, irrevocable: int, waiting: int) -> None:
        self.waiting, self.queue = (overdue_s, irrevocable), waiting


def _fatal(error: Exception) -> None:
    raise error


class LeaseRig:
    """A node with the test lease engine and an expiration manager that the test advances."""

    def __init__(self, engine: Engine | None = None, consensus: LocalConsensus | None = None) -> None:
        self.engine = engine or LeaseEngine()
        self.rate_per_s = 1e9
        self.monotonic = 1000.0
        self._keyring = Keyring.generate(secrets.token_bytes)
        self.node = self._new_node(consensus or LocalConsensus())
        self.observer = Counts()
        self.keeper = self.new_keeper()
        self.housekeeper = self.new_housekeeper()

    def _new_node(self, consensus: LocalConsensus) -> CoreNode:
        return CoreNode(consensus, keyring=self._keyring, engines=[self.engine], lease_clock=lambda: self.monotonic)

    def restart(self) -> None:
        """Go on as a new process on the same state, which leads."""
        before = self.node
        self.node = self._new_node(before.consensus.restarted())
        self.node.time, self.node.token = before.time, before.token
        self.new_keeper()
        self.new_housekeeper()

    def new_keeper(self) -> ExpirationManager:
        """As on a node that begins to lead."""
        self.keeper = ExpirationManager(
            self.node.consensus,
            barrier=self.node.open_barrier,
            engines={self.engine.type: self.engine},
            runtime=Runtime(monotonic=lambda: self.monotonic, wall_clock=lambda: self.node.time, on_fatal=_fatal),
            observer=self.observer,
            rate_per_s=self.rate_per_s,
        )
        return self.keeper

    def new_housekeeper(self) -> Housekeeper:
        """As on a node that begins to lead."""
        self.housekeeper = Housekeeper(
            self.node.consensus,
            barrier=self.node.open_barrier,
            runtime=Runtime(monotonic=lambda: self.monotonic, wall_clock=lambda: self.node.time),
        )
        return self.housekeeper

    async def start(self, **config: Any) -> LeaseRig:
        await self.node.bootstrap()
        await self.node.ask("update", "sys/mounts/lease", {"type": "leasing"})
        await self.node.ask("update", "lease/config/r", {"ttl": "60s", "max_ttl": "1h", **config})
        await self.keep()
        self.advance(GRACE_S)
        return self

    def advance(self, seconds: float) -> None:
        """Let time pass, by both clocks, as on a leader that goes on looking."""
        self.node.time += seconds
        while seconds > 0:
            step = min(seconds, 4.0)
            self.monotonic += step
            self.keeper._last_step_s = self.monotonic
            seconds -= step

    async def keep(self) -> None:
        """Do everything that is due."""
        for _ in range(1000):
            self.monotonic += TICK_S
            pause_s = await self.keeper.turn()
            await self.keeper.wait_for_revocations()
            if pause_s > BUSY_S and not self.keeper._wake.is_set():
                return
        raise AssertionError("the keeper never rests")

    async def give(self, token: str = "", role: str = "r", **more: Any) -> Response:
        """A credential and its lease."""
        request = self.node.request("read", f"lease/creds/{role}", token=token or self.node.token, **more)
        return await self.node.core.handle(request)

    async def live(self) -> set[str]:
        return set((await self.node.ask("list", "lease/live"))["keys"])

    async def gone(self) -> set[str]:
        return set((await self.node.ask("list", "lease/gone"))["keys"])

    async def ask(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Any:
        return await self.node.ask(operation, path, data, **more)

    async def whole(self, operation: str, path: str, data: dict[str, Any] | None = None, **more: Any) -> Response:
        return await self.node.core.handle(self.node.request(operation, path, data, **more))

    async def lease_records(self) -> int:
        """How many records the leases have; none may be left when all have ended, but for the count of revocations."""
        from holdfast.core.background.garbage_collection import remove_below
        from holdfast.storage.transaction import Transaction

        txn = Transaction(self.node.consensus, self.node.barrier)
        counted = await txn.get("local/lease/generation") is not None
        return await remove_below(txn, "local/lease", 10_000) - counted
