"""The garbage collector's schedule."""

import asyncio
import gc
import sys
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
            assert collect.call_args_list.count(call(1)) == 2 * HEAP_CHECK_INTERVALS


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
