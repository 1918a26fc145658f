"""Lets nodes on virtual time call real servers. The clock stops during a call, so a seed can be replayed."""

import asyncio
import contextvars
from collections.abc import Awaitable, Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager
from types import SimpleNamespace
from typing import Any
from unittest import mock

from support.virtual.replication_sim import cluster

from holdfast.common.clock import elapsed_s
from holdfast.core.leases import times
from holdfast.core.outbound import caller, resources, slow_steps
from holdfast.core.plugin import side_effects
from holdfast.core.plugin.helpers import destination_turns
from holdfast.core.plugin.helpers.credentials import rotation
from holdfast.engines.database.postgresql import PostgresDriver
from holdfast.proto.errors import Unavailable

LATENCY_S = 0.01
"""The virtual time before and after each call, in which a node can crash or serve another request."""

BACKOFF_S_MAX = 20
"""The longest pause between retries. The product's 600 s would cost too much CPU time."""

Call = Callable[..., Awaitable[Any]]


class Link:
    """The network between the nodes and the servers."""

    def __init__(self) -> None:
        self.loses_response = False
        """Whether the next call fails after it has taken effect."""

    def wrap(self, call: Call) -> Call:
        async def delayed(*args: Any) -> Any:
            await asyncio.sleep(LATENCY_S)
            result = await call(*args)
            await asyncio.sleep(LATENCY_S)
            if self.loses_response:
                self.loses_response = False
                raise Unavailable("the server's response was lost")
            return result

        return delayed


def _in_real_loop(call: Call) -> Call:
    async def blocking(*args: Any) -> Any:
        with ThreadPoolExecutor(1) as thread:
            return thread.submit(contextvars.copy_context().run, asyncio.run, call(*args)).result()

    return blocking


@contextmanager
def real_drivers(link: Link, version: Callable[[Any], Any]) -> Iterator[None]:
    """Adapt the simulated environment, which already runs the blocking drivers in its event loop."""
    clock = SimpleNamespace(monotonic=elapsed_s)
    replacements: tuple[tuple[object, str, object], ...] = (
        *((module, "time", clock) for module in (caller, resources, slow_steps, destination_turns)),
        (side_effects, "run_in_thread", link.wrap(version(side_effects).run_in_thread)),
        (PostgresDriver, "run", link.wrap(_in_real_loop(version(PostgresDriver).run))),
        (PostgresDriver, "drop", link.wrap(_in_real_loop(version(PostgresDriver).drop))),
        (times, "_BACK_OFF_S", 1),
        (times, "_BACK_OFF_S_MAX", BACKOFF_S_MAX),
        (rotation, "PAUSE_S_MAX", BACKOFF_S_MAX),
        (cluster, "_SLOW_JOBS", ()),  # a leader takes a long pause for a stall, and then expires no leases
    )
    with ExitStack() as stack:
        for owner, name, value in replacements:
            stack.enter_context(mock.patch.object(version(owner), name, value))
        yield
