"""The shape of one call, and the conversions between the wire's types and Python's."""

from __future__ import annotations

import dataclasses
from collections.abc import Callable, Mapping
from datetime import UTC, datetime, timedelta
from types import ModuleType
from typing import Any, Generic, NamedTuple, TypeVar

from google.protobuf.duration_pb2 import Duration
from google.protobuf.message import Message
from google.protobuf.timestamp_pb2 import Timestamp

from holdfast.client.grpc_errors import LocalError
from holdfast.client.retry import Effect
from holdfast.common import json_codec
from holdfast.proto.errors import HoldfastError

T = TypeVar("T")

_EPOCH = datetime(1970, 1, 1, tzinfo=UTC)


class Call(NamedTuple, Generic[T]):
    """One operation, ready to be sent.

    method: the full gRPC method.
    response: the class of the answer.
    convert: from an answer to the caller's result.
    pinned: the call concerns the node it is sent to, so that it goes to the first address and to no other.
    stale: the answer may lag behind the last write.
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
    """A gRPC service. The messages of its method M are `MRequest` and `MResponse` of `messages`."""

    def __init__(self, name: str, messages: ModuleType) -> None:
        self._name = name
        self._messages = messages

    def call(
        self,
        method: str,
        convert: Callable[[Any], T],
        effect: Effect,
        request: Message | None = None,
        *,
        pinned: bool = False,
    ) -> Call[T]:
        """A call of a method; without a request, of one that takes nothing."""
        if request is None:
            request = getattr(self._messages, f"{method}Request")()
        response = getattr(self._messages, f"{method}Response")
        return Call(f"/holdfast.v1.{self._name}/{method}", request, response, convert, effect, pinned)


def result(kind: type[T], message: Message, **given: Any) -> T:
    """A result of a dataclass whose fields the message has under the same names; `given`: those that it has not."""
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
    """A JSON object in UTF-8. Raises LocalError, without showing the data, for what JSON cannot say."""
    if not isinstance(data, Mapping) or not all(isinstance(key, str) for key in data):
        raise LocalError(f"{name} must be a mapping with strings as keys.", field=name)
    try:
        return json_codec.dumps(dict(data)).encode()
    except (TypeError, ValueError, RecursionError):
        problem = "it holds something JSON has no form for: bytes, NaN, a cycle, a set, text that is not valid Unicode"
    raise LocalError(f"{name} cannot be sent as JSON: {problem}, or the like.", field=name)


def decode_object(data: bytes) -> dict[str, Any] | None:
    """The object that an answer holds; None for no bytes. Raises HoldfastError for anything that is not an object."""
    if not data:
        return None
    try:
        value = json_codec.loads(data)
    except (ValueError, RecursionError):
        value = None
    if not isinstance(value, dict):
        raise HoldfastError("the answer holds data that is not a JSON object; the node speaks another language.")
    return value


def moment(message: Any, name: str) -> datetime | None:
    """A timestamp field as an aware UTC datetime; None when it is unset."""
    if not message.HasField(name):
        return None
    stamp: Timestamp = getattr(message, name)
    return _EPOCH + timedelta(0, stamp.seconds, stamp.nanos // 1000)


def counted(value: object, *, name: str, bits: int = 64) -> int | None:
    """`value`, when it fits the wire's unsigned field of `bits` bits. Raises LocalError otherwise."""
    if value is None:
        return None
    if isinstance(value, bool) or not isinstance(value, int) or not 0 <= value < 2**bits:
        raise LocalError(f"{name} must be a whole number from 0 to {2**bits - 1}.", field=name)
    return value


def text(value: object, *, name: str) -> str:
    """`value`, when it is text that the wire can carry. Raises LocalError, without showing it, otherwise."""
    if not isinstance(value, str):
        raise LocalError(f"{name} must be a string.", field=name)
    try:
        value.encode()
    except UnicodeEncodeError:
        raise LocalError(f"{name} is not valid UTF-8.", field=name) from None
    return value
