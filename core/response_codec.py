"""Serializes responses for forwarding, request id records and response wrapping.

JSON fields are embedded as JSON inside the msgpack, because msgpack integers are limited to 64 bits.
"""

from typing import Any

import msgspec

from holdfast.common import json_codec, json_worker
from holdfast.core.request import RawBody, Response
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.redacted import Redacted

_FORMAT = 1


class _EncodedResponse(Redacted, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
    format: int
    data: bytes | None = None
    auth: bytes | None = None
    wrap_info: bytes | None = None
    lease_id: str = ""
    lease_duration_s: int = 0
    renewable: bool = False
    warnings: tuple[str, ...] = ()
    raw: tuple[str, int, bytes] | None = None
    raw_headers: tuple[tuple[str, str], ...] = ()
    status: int = 0
    mount_type: str = ""
    refusal: str = ""
    granted: bytes = b""
    headers: tuple[tuple[str, str], ...] = ()


_COPIED_FIELDS = {*_EncodedResponse.__struct_fields__} - {"format", "data", "auth", "wrap_info", "raw", "raw_headers"}
"""Fields that are copied unchanged between `Response` and its encoded form."""


class UnknownFormat(Exception):
    """The bytes are not a response in a format that this version supports."""


def encode(response: Response) -> bytes:
    """Encode a response. Its lease and side effect must already have been processed."""
    assert response.lease is None, "the requested lease was not registered"
    assert response.act is None, "the side effect was not run"
    assert response.stored_data is None, "stored JSON is only returned to a gateway on this node"
    raw = response.raw
    return msgspec.msgpack.encode(
        _EncodedResponse(
            format=_FORMAT,
            data=_json(response.data),
            auth=_json(response.auth),
            wrap_info=_json(response.wrap_info),
            raw=None if raw is None else (raw.content_type, raw.status, raw.body),
            raw_headers=() if raw is None else raw.headers,
            **{name: getattr(response, name) for name in _COPIED_FIELDS},
        )
    )


def decode(encoded: bytes) -> Response:
    """Decode a response. Raises UnknownFormat."""
    try:
        fields = msgspec.msgpack.decode(encoded, type=_EncodedResponse)
        if fields.format != _FORMAT:
            raise ValueError("unsupported format")
        return Response(
            data=_object(fields.data),
            auth=_object(fields.auth),
            wrap_info=_object(fields.wrap_info),
            raw=None if fields.raw is None else _raw(*fields.raw, fields.raw_headers),
            **{name: getattr(fields, name) for name in _COPIED_FIELDS},
        )
    except (*MALFORMED, ValueError):
        raise UnknownFormat("not an encoded response") from None


async def encode_async(response: Response) -> bytes:
    """Call `encode`, in the JSON thread if the response has many values."""
    return await json_worker.run_if(json_codec.is_expensive_value(response.data), encode, response)


async def decode_async(encoded: bytes) -> Response:
    """Call `decode`, in the JSON thread if the response has many values."""
    return await json_worker.parse(encoded, decode, encoded)


def _raw(content_type: str, status: int, body: bytes, headers: tuple[tuple[str, str], ...]) -> RawBody:
    return RawBody(content_type=content_type, status=status, body=body, headers=headers)


def _json(value: dict[str, Any] | None) -> bytes | None:
    return None if value is None else json_codec.dumps(value).encode(errors="surrogatepass")


def _object(encoded: bytes | None) -> dict[str, Any] | None:
    if encoded is None:
        return None
    value = json_codec.loads(encoded)
    if not isinstance(value, dict):
        raise ValueError("not a JSON object")
    return value
