"""Encoding and parsing a user's JSON in a handler without blocking the event loop: 1 MiB can hold 500,000 values."""

from functools import partial

from holdfast.common import json_codec, json_worker
from holdfast.core.plugin import HandlerContext, Response, StoredJson


async def encode_data(data: object) -> bytes:
    """Call `json_codec.encode` for the field "data"."""
    encode = partial(json_codec.encode, data, field="data")
    return await json_worker.run_if(json_codec.is_expensive_value(data), encode)


async def respond_with(ctx: HandlerContext, text: bytes) -> Response:
    """Return a response whose data is a stored JSON object. An object with many values is not parsed if the gateway
    accepts stored JSON: parsed, it takes up to 50 times as much memory for as long as the request lasts."""
    if ctx.as_stored and json_codec.has_many_values(text):
        return Response(stored_data=StoredJson(text))
    return Response(data=await json_worker.parse(text, json_codec.loads, text))
