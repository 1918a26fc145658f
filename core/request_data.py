"""Size limits and canonical JSON for request data. Request fingerprints and audit entries hash the canonical JSON.

Both cost time per value, so for data with many values `prepare` computes them once, in a worker thread.
"""

import msgspec

from holdfast.common import json_codec
from holdfast.core.request import PreparedData, Request

_ENVELOPE_BYTES = 64 * 1024
"""The allowance for parameters other than the stored data, such as options, in bytes of JSON."""

_ENVELOPE_DEPTH = 4


def prepare(request: Request) -> Request:
    """Return the request with the results of `check` and `canonical_json` attached. Raises InvalidArgument."""
    check(request)
    return msgspec.structs.replace(request, prepared=PreparedData(request.data, canonical_json(request)))


def is_prepared(request: Request) -> bool:
    """Return whether `prepare` has run on this request's data. A copy with different data is not prepared."""
    return request.prepared is not None and request.prepared.data is request.data


def check(request: Request) -> None:
    """Raise InvalidArgument for data that is not JSON, or is too large or too deep."""
    if request.data and not is_prepared(request):
        is_ordinary = request.data.keys().isdisjoint(json_codec.LARGE_PARAMETERS)
        bytes_max = json_codec.DATA_BYTES_MAX if is_ordinary else json_codec.BATCH_BYTES_MAX
        json_codec.encode(
            request.data,
            field="data",
            bytes_max=bytes_max + _ENVELOPE_BYTES,
            depth_max=json_codec.DEPTH_MAX + _ENVELOPE_DEPTH,
        )


def canonical_json(request: Request) -> str:
    """Return the data as JSON with sorted keys, so that equal data gives equal strings."""
    if request.prepared is not None and is_prepared(request):
        return request.prepared.canonical_json
    return json_codec.canonical(request.data)
