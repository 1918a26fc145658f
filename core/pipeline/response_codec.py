"""An answer as bytes: as it travels between nodes, is remembered under a request id, and is kept for who unwraps it.

The JSON members are JSON inside the msgpack, because msgpack's integers stop at 64 bits.
"""

from __future__ import annotations

from typing import Any

import msgspec

from holdfast.common import json_codec, json_worker
from holdfast.core.request import RawBody, Response
from holdfast.storage.decoding import MALFORMED
from holdfast.storage.redacted import Redacted

_FORMAT = 1


class _Answer(Redacted, frozen=True, kw_only=True, forbid_unknown_fields=True, omit_defaults=True):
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


_AS_IT_IS = (
    "lease_id", "lease_duration_s", "renewable", "warnings", "status", "mount_type", "refusal", "granted",
)  # fmt: skip
"""The members that an answer has under the same names."""


class UnknownForm(Exception):
    """The bytes are no answer that this build knows. What that means is for the caller to say."""


def encode(response: Response) -> bytes:
    """An answer, as callers see it; what asks the core for something must have been done by now."""
    assert response.lease is None, "a lease that was asked for is not registered"
    assert response.act is None, "what was to be done outside is not"
    assert response.stored_data is None, "stored JSON is only returned to a gateway on this node"
    raw = response.raw
    return msgspec.msgpack.encode(
        _Answer(
            format=_FORMAT,
            data=_json(response.data),
            auth=_json(response.auth),
            wrap_info=_json(response.wrap_info),
            raw=None if raw is None else (raw.content_type, raw.status, raw.body),
            raw_headers=() if raw is None else raw.headers,
            **{name: getattr(response, name) for name in _AS_IT_IS},
        )
    )


def decode(encoded: bytes) -> Response:
    """The answer. Raises UnknownForm."""
    try:
        answer = msgspec.msgpack.decode(encoded, type=_Answer)
        if answer.format != _FORMAT:
            raise ValueError("another format")
        return Response(
            data=_object(answer.data),
            auth=_object(answer.auth),
            wrap_info=_object(answer.wrap_info),
            raw=None if answer.raw is None else _raw(*answer.raw, answer.raw_headers),
            **{name: getattr(answer, name) for name in _AS_IT_IS},
        )
    except (*MALFORMED, ValueError):
        raise UnknownForm("no answer") from None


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
        raise ValueError("no object")
    return value
