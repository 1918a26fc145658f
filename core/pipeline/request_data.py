"""A request's data as a whole: its limits, and its canonical JSON, which request ids and audit entries hash.

Both take time for each value. For data with many values they are computed once, in a worker thread (`prepare`).
"""

from __future__ import annotations

import msgspec

from holdfast.common import json_codec
from holdfast.core.request import PreparedData, Request

_ENVELOPE_BYTES = 64 * 1024
"""What a request may hold beside the data that an engine stores (options, wrapping), in bytes of JSON."""

_ENVELOPE_DEPTH = 4


def has_many_values(request: Request) -> bool:
    """Whether a request should go through `prepare`."""
    return json_codec.is_expensive_value(request.data)


def prepare(request: Request) -> Request:
    """The request with the results of `check` and `canonical_json` attached. Raises as `check`."""
    check(request)
    return msgspec.structs.replace(request, prepared=PreparedData(request.data, canonical_json(request)))


def is_prepared(request: Request) -> bool:
    """False, too, for a copy of a prepared request that has other data."""
    return request.prepared is not None and request.prepared.data is request.data


def check(request: Request) -> None:
    """Raise InvalidArgument for data that is not JSON, or is too large or too deep."""
    if request.data and not is_prepared(request):
        json_codec.encode(
            request.data,
            field="data",
            bytes_max=json_codec.DATA_BYTES_MAX + _ENVELOPE_BYTES,
            depth_max=json_codec.DEPTH_MAX + _ENVELOPE_DEPTH,
        )


def canonical_json(request: Request) -> str:
    """The same text for equal data, whatever the order of its members."""
    if request.prepared is not None and is_prepared(request):
        return request.prepared.canonical_json
    return json_codec.canonical(request.data)
