"""Shared helpers for seal tests: deterministic randomness, a fake clock, and a manager over in-memory consensus."""

import hashlib
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from dataclasses import replace

from support.node.local_consensus import LocalConsensus

from holdfast.cluster.runtime import Runtime
from holdfast.cluster.seal.seal import SealManager
from holdfast.cluster.seal.shares import Shares
from holdfast.proto.errors import Fatal
from holdfast.storage.transaction import Transaction

BOOTSTRAP_PATH = "shared/first"
BOOTSTRAP_VALUE = b"put by the bootstrap"


def stream(seed: object) -> Callable[[int], bytes]:
    """Return an endless source of deterministic bytes."""
    drawn = 0

    def take(count: int) -> bytes:
        nonlocal drawn
        drawn += 1
        return hashlib.shake_256(f"{seed}/{drawn}".encode()).digest(count)

    return take


class Clock:
    """A wall clock that only the test advances."""

    def __init__(self, now_s: float = 1_800_000_000.0) -> None:
        self.now_s = now_s

    def __call__(self) -> float:
        return self.now_s


async def bootstrap(transaction: Transaction) -> str:
    """A minimal bootstrap that writes one record and returns one result."""
    transaction.put(BOOTSTRAP_PATH, BOOTSTRAP_VALUE)
    return "bootstrapped"


async def manager_of(
    consensus: LocalConsensus, *, seed: object = "manager", fatal: list[Fatal] | None = None, **options: object
) -> SealManager:
    """Return a node's loaded seal manager, which the caller must close. fatal: receives its fatal errors."""
    runtime = Runtime(random_bytes=stream(seed), wall_clock=Clock())
    manager = SealManager(
        consensus,
        runtime=runtime if fatal is None else replace(runtime, on_fatal=fatal.append),
        cluster_name="demo",
        **options,  # type: ignore[arg-type]
    )
    await manager.load()
    return manager


async def initialized(manager: SealManager, *, shares: int = 5, threshold: int = 3) -> Shares:
    """Initialise and return the shares."""
    made, answer = await manager.initialize(shares=shares, threshold=threshold, bootstrap=bootstrap)
    assert answer == "bootstrapped"
    return made


async def unsealed(manager: SealManager, shares: Shares) -> None:
    """Submit key shares until the node is unsealed."""
    for text in shares.texts[: shares.threshold]:
        await manager.unseal(text)
    assert not manager.sealed


@asynccontextmanager
async def sealed_node() -> AsyncIterator[tuple[LocalConsensus, SealManager, Shares]]:
    """A node that was just initialised with 5 shares and threshold 3."""
    consensus = LocalConsensus()
    manager = await manager_of(consensus)
    try:
        yield consensus, manager, await initialized(manager)
    finally:
        await manager.close()


@asynccontextmanager
async def open_node() -> AsyncIterator[tuple[LocalConsensus, SealManager, Shares]]:
    """Like `sealed_node`, but unsealed."""
    async with sealed_node() as (consensus, manager, shares):
        await unsealed(manager, shares)
        yield consensus, manager, shares
