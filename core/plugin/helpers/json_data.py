"""Encoding and parsing a user's JSON in a handler without blocking the event loop: 1 MiB can hold 500,000 values."""

import base64
from functools import partial
from typing import Any

from holdfast.common import json_codec, json_worker
from holdfast.core.plugin import HandlerContext, Response, StoredJson
from holdfast.proto.errors import InvalidArgument

VALUE, VALUE_BASE64 = "value", "value_base64"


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


def text_as_object(text: bytes) -> dict[str, Any]:
    """Return a secret that is a string as the JSON object that it spells, or else under the key `value`."""
    if text.lstrip().startswith(b"{"):
        try:
            return json_codec.parse_object(text)
        except InvalidArgument:  # for example, a duplicate key: treat it as an ordinary string
            pass
    return {VALUE: text.decode()}


def bytes_as_object(content: bytes) -> dict[str, Any]:
    """Return a secret that is binary as a JSON object."""
    return {VALUE_BASE64: base64.b64encode(content).decode()}
