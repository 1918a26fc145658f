"""Encoding a response as JSON: stored JSON is copied, and data with many values is encoded in the JSON thread."""

from collections.abc import Mapping
from typing import Any

import msgspec

from holdfast.common import json_codec
from holdfast.core.request import Response, StoredJson


def is_expensive(response: Response) -> bool:
    """Return whether encoding the response would block the event loop."""
    data = response.data
    return data is not None and not _is_stored_version(data) and json_codec.is_expensive_value(data)


def encode_data(data: Mapping[str, Any] | StoredJson) -> bytes:
    """Encode the data of a response."""
    if isinstance(data, StoredJson):
        return data.text
    if _is_stored_version(data):
        return msgspec.json.encode({**data, "data": msgspec.Raw(data["data"].text)})
    return json_codec.dumps(data).encode()


def encode_envelope(envelope: Mapping[str, Any]) -> bytes:
    """Encode an object that may have the data of a response in its field "data"."""
    data = envelope.get("data")
    if type(data) is StoredJson:
        return msgspec.json.encode({**envelope, "data": msgspec.Raw(data.text)})
    if type(data) is dict and _is_stored_version(data):
        return msgspec.json.encode({**envelope, "data": {**data, "data": msgspec.Raw(data["data"].text)}})
    return json_codec.dumps(envelope).encode()


def _is_stored_version(data: Mapping[str, Any]) -> bool:
    """Return whether this is a version of a secret: its stored JSON next to its metadata."""
    return type(data.get("data")) is StoredJson
