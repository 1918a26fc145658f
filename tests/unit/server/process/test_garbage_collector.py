"""The garbage collector's schedule."""

import asyncio
import gc
import sys
import weakref
from unittest.mock import call, patch

from holdfast.server.process.garbage_collector import HEAP_CHECK_INTERVALS, GarbageCollector


async def test_the_oldest_generation_is_collected_only_when_the_heap_outgrows_the_caches() -> None:
    with patch.object(sys, "getallocatedblocks", return_value=1000) as blocks, patch.object(gc, "collect") as collect:
        collector = GarbageCollector(cache_bytes=480_000)
        for heap_blocks, full_collections in ((11_000, 0), (13_000, 1), (30_000, 0), (40_000, 1)):
            blocks.return_value = heap_blocks
            collect.reset_mock()
            for _ in range(2 * HEAP_CHECK_INTERVALS):
                collector.step()
                await asyncio.sleep(0)
            assert collect.call_args_list.count(call()) == full_collections
            assert collect.call_count == 2 * HEAP_CHECK_INTERVALS + full_collections


async def test_steps_free_young_cycles_and_never_scan_old_objects() -> None:
    class Cycle:
        def __init__(self) -> None:
            self.itself = self

    thresholds, collector = gc.get_threshold(), GarbageCollector(cache_bytes=1 << 30)
    try:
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
    finally:
        gc.set_threshold(*thresholds)


async def test_a_full_collection_waits_for_the_leadership_transfer() -> None:
    transfers, transferred = [], asyncio.Event()

    async def transfer() -> None:
        transfers.append(None)
        await transferred.wait()

    with patch.object(sys, "getallocatedblocks", return_value=1000) as blocks, patch.object(gc, "collect") as collect:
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
