"""Holdfast as the subject of a history: one node in this process, whose pauses take no real time."""

import asyncio
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import asynccontextmanager, contextmanager
from typing import Any
from unittest import mock

from support.cloud_histories.product import Reply
from support.fakes.google_cloud import GoogleCloud
from support.node.core_node import CoreNode, run_due_work
from support.node.jobs import LeaderJobs

from holdfast.auth.aws import AwsMethod
from holdfast.auth.gcp import GcpMethod
from holdfast.engines.aws import AwsEngine
from holdfast.engines.gcp import GcpEngine
from holdfast.proto.errors import HoldfastError

_PAUSE_S_MAX = 5
"""A longer asynchronous sleep is a timer, not a pause between attempts."""


class Holdfast:
    """Implements `Product`."""

    name = "Holdfast"

    def __init__(self) -> None:
        self._skipped_s = 0.0
        self._start()
        self.node.time = time.time()

    def _start(self, **state: Any) -> None:
        engines = [AwsEngine(), GcpEngine()]
        methods = [AwsMethod(), GcpMethod()]
        self.node = CoreNode(engines=engines, methods=methods, **state)
        self.node.jobs = LeaderJobs(self.node, engines, methods)

    def now(self) -> float:
        return self.node.time

    def connect(self, _cloud: GoogleCloud, config: dict[str, Any]) -> dict[str, Any]:
        return config

    async def send(self, operation: str, path: str, data: dict[str, Any], token: str | None = None) -> Reply:
        try:
            response = await self.node.respond(operation, path, data, token=self.node.token if token is None else token)
        except HoldfastError as error:
            if error.grpc_code == "INTERNAL":
                raise
            return Reply(error=f"{type(error).__name__}: {error.message}")
        return Reply(
            data=response.data or {},
            auth=response.auth or {},
            lease_id=response.lease_id,
            warnings=tuple(response.warnings),
        )

    async def restart(self) -> None:
        previous = self.node
        self._start(consensus=previous.consensus.restarted(), keyring=previous.barrier.keyring)
        self.node.time = previous.time
        self.node.token = previous.token

    async def wait(self, seconds: float) -> None:
        for _ in range(3):
            self._skip(seconds / 3)
            await run_due_work(self.node.jobs.housekeeper)
            await self.node.jobs.expire_leases()
            await self.node.jobs.run_periodic()

    def _skip(self, seconds: float) -> None:
        self._skipped_s += seconds
        self.node.jobs.advance(seconds)

    @contextmanager
    def skipping_pauses(self) -> Iterator[None]:
        """Make the product's pauses advance the clocks, including those of its deadlines and circuit breakers."""
        real_sleep = asyncio.sleep
        real_clock = time.clock_gettime

        def read_clock(clock: int = time.CLOCK_MONOTONIC) -> float:
            return real_clock(clock) + self._skipped_s

        async def sleep(seconds: float) -> None:
            if seconds <= _PAUSE_S_MAX:
                self._skip(seconds)
                seconds = 0
            await real_sleep(seconds)

        with (
            mock.patch.multiple(time, sleep=self._skip, monotonic=read_clock, clock_gettime=read_clock),
            mock.patch.object(asyncio, "sleep", sleep),
        ):
            yield


@asynccontextmanager
async def start_holdfast() -> AsyncIterator[Holdfast]:
    """Yield an initialized node in the test's mode."""
    holdfast = Holdfast()
    with holdfast.skipping_pauses():
        await holdfast.node.bootstrap()
        yield holdfast
