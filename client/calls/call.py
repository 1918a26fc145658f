"""The description of one call, and conversions between wire types and Python types."""

import dataclasses
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from types import ModuleType
from typing import Any, NamedTuple

from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from holdfast.client.retry import Effect
from holdfast.client.transport.grpc_errors import LocalError
from holdfast.common import json_codec
from holdfast.proto.errors import HoldfastError

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Call[T](NamedTuple):
    """One operation, ready to be sent.

    method: the full gRPC method name.
    response: the response message class.
    convert: converts the response to the caller's result.
    pinned: the call is about one node, so it goes only to the first address.
    stale: the response may lag behind the latest write.
    """

    method: str
    request: Message
    response: type[Message]
    convert: Callable[[Any], T]
    effect: Effect
    pinned: bool = False
    stale: bool = False

    def __repr__(self) -> str:
        return f"Call({self.method})"


class Service:
    """A gRPC service whose method M uses the messages `MRequest` and `MResponse` from `messages`."""

    def __init__(self, name: str, messages: ModuleType) -> None:
        self._name = name
        self._messages = messages

    def call[T](
        self,
        method: str,
        convert: Callable[[Any], T],
        effect: Effect,
        request: Message | None = None,
        *,
        pinned: bool = False,
    ) -> Call[T]:
        """Build a call to a method. `request` defaults to an empty message."""
        if request is None:
            request = getattr(self._messages, f"{method}Request")()
        response = getattr(self._messages, f"{method}Response")
        return Call(f"/holdfast.v1.{self._name}/{method}", request, response, convert, effect, pinned)


def result[T](kind: type[T], message: Message, **given: Any) -> T:
    """Build a dataclass from the message's fields of the same names. Keyword arguments supply the other fields."""
    for name in (field.name for field in dataclasses.fields(kind)):  # type: ignore[arg-type]
        if name not in given:
            given[name] = _value(message, name)
    return kind(**given)


def _value(message: Message, name: str) -> Any:
    value = getattr(message, name)
    if isinstance(value, Timestamp):
        return moment(message, name)
    if isinstance(value, Duration):
        return value.ToTimedelta()
    if isinstance(value, str | bytes | int | float):
        return value
    return dict(value) if isinstance(value, Mapping) else tuple(value)


def encode_object(data: object, *, name: str = "data") -> bytes:
    """Encode a mapping as UTF-8 JSON. Raises LocalError, which never contains the data, if that is impossible."""
    if not isinstance(data, Mapping) or not all(isinstance(key, str) for key in data):
        raise LocalError(f"{name} must be a mapping with strings as keys.", field=name)
    try:
        return json_codec.dumps(dict(data)).encode()
    except TypeError, ValueError, RecursionError:
        problem = "it contains an unsupported value, such as bytes, NaN, a cycle, a set or invalid Unicode"
    raise LocalError(f"{name} cannot be sent as JSON: {problem}.", field=name)


def decode_object(data: bytes) -> dict[str, Any] | None:
    """Decode a JSON object, or return None for empty input. Raises HoldfastError for anything else."""
    if not data:
        return None
    try:
        value = json_codec.loads(data)
    except ValueError, RecursionError:
        value = None
    if not isinstance(value, dict):
        raise HoldfastError("the response data is not a JSON object; the node may be incompatible with this client.")
    return value


def moment(message: Any, name: str) -> datetime | None:
    """Return a timestamp field as an aware UTC datetime, or None if it is unset."""
    if not message.HasField(name):
        return None
    stamp: Timestamp = getattr(message, name)
    return _EPOCH + timedelta(0, stamp.seconds, stamp.nanos // 1000)


def check_unsigned(value: object, *, name: str, bits: int = 64) -> int | None:
    """Return `value` if it is None or fits an unsigned field of `bits` bits. Raises LocalError otherwise."""
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value < 2**bits:
        raise LocalError(f"{name} must be an integer from 0 to {2**bits - 1}.", field=name)
    return value


def text(value: object, *, name: str) -> str:
    """Return `value` if it is a string that UTF-8 can encode. Raises LocalError, without the value, otherwise."""
    if not isinstance(value, str):
        raise LocalError(f"{name} must be a string.", field=name)
    try:
        value.encode()
    except UnicodeEncodeError:
        raise LocalError(f"{name} is not valid UTF-8.", field=name) from None
    return value
