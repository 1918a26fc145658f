"""A stalled snapshot stream is aborted, so that it cannot hold the node's only slot."""

import asyncio

import pytest

from holdfast.gateways.common.interceptor import with_stall_timeout
from holdfast.proto.errors import Unavailable


def test_chunk_within_stall_timeout_is_returned() -> None:
    async def part() -> int:
        return 7

    assert asyncio.run(with_stall_timeout(part(), stall_s=60)) == 7


def test_stalled_chunk_aborts_stream() -> None:
    async def stuck() -> None:
        await asyncio.Event().wait()

    with pytest.raises(Unavailable, match="the stream stalled"):
        asyncio.run(with_stall_timeout(stuck(), stall_s=0.01))
