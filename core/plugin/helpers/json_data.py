"""Encoding and parsing a user's JSON in a handler: in a worker thread if it has many values.

1 MiB can hold half a million values. The thread shares the GIL with the event loop, which then runs more slowly but is
not blocked.
"""

from __future__ import annotations

from functools import partial
from typing import Any

from holdfast.common import json_codec
from holdfast.core.plugin import HandlerContext


async def encode_data(ctx: HandlerContext, data: object) -> bytes:
    """`json_codec.encode` for the field "data"."""
    encode = partial(json_codec.encode, data, field="data")
    return await ctx.compute(encode) if json_codec.exceeds(data, values_max=json_codec.MANY_VALUES) else encode()


async def parse_data(ctx: HandlerContext, text: bytes) -> Any:
    """`json_codec.loads`."""
    return await ctx.compute(json_codec.loads, text) if json_codec.is_expensive(text) else json_codec.loads(text)
