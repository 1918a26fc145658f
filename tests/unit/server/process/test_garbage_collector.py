"""The garbage collector's schedule."""

import asyncio
import subprocess
import sys
from unittest.mock import call, patch

import pytest

from holdfast.server.process import garbage_collector
from holdfast.server.process.garbage_collector import HEAP_CHECK_INTERVALS, GarbageCollector

STEPS = """
import asyncio
import weakref

from holdfast.server.process.garbage_collector import GarbageCollector

class Cycle:
    def __init__(self):
        self.itself = self

async def main():
    collector = GarbageCollector(cache_bytes=1 << 30)
    collector.start()
    cycle = Cycle()
    collector.step()
    old, young = weakref.ref(cycle), weakref.ref(Cycle())
    del cycle
    cache = []
    for _ in range(20):
        cache += [[] for _ in range(25_000)]
        collector.step()
    assert young() is None
    assert old() is not None

asyncio.run(main())
"""


@pytest.fixture
def collect():
    """Replace `gc.collect` for the collector alone, so that the calls of other threads are not counted."""
    with patch.object(garbage_collector, "gc") as gc:
        yield gc.collect


async def test_the_oldest_generation_is_collected_only_when_the_heap_outgrows_the_caches(collect) -> None:
    with patch.object(sys, "getallocatedblocks", return_value=1000) as blocks:
        collector = GarbageCollector(cache_bytes=480_000)
        for heap_blocks, full_collections in ((11_000, 0), (13_000, 1), (30_000, 0), (40_000, 1)):
            blocks.return_value = heap_blocks
            collect.reset_mock()
            for _ in range(2 * HEAP_CHECK_INTERVALS):
                collector.step()
                await asyncio.sleep(0)
            assert collect.call_args_list.count(call()) == full_collections
            assert collect.call_count == 2 * HEAP_CHECK_INTERVALS + full_collections


def test_steps_free_young_cycles_and_never_scan_old_objects() -> None:
    """This needs its own process, because any thread that another test has left can start a full collection."""
    result = subprocess.run([sys.executable, "-P", "-c", STEPS], capture_output=True, text=True, check=False)
    assert result.returncode == 0, result.stderr


async def test_a_full_collection_waits_for_the_leadership_transfer(collect) -> None:
    transfers, transferred = [], asyncio.Event()

    async def transfer() -> None:
        transfers.append(None)
        await transferred.wait()

    with patch.object(sys, "getallocatedblocks", return_value=1000) as blocks:
        collector = GarbageCollector(480_000, transfer)
        blocks.return_value = 13_000
        for _ in range(3 * HEAP_CHECK_INTERVALS):
            collector.step()
            await asyncio.sleep(0)
        assert len(transfers) == 1
        assert call() not in collect.call_args_list
        transferred.set()
        await asyncio.sleep(0)
        assert collect.call_args_list.count(call()) == 1
