"""The messages of call sessions: msgpack arrays, which msgspec decodes only into these structs."""

from typing import Annotated

import msgspec

from holdfast.proto.errors import HoldfastError, from_wire

CallId = Annotated[int, msgspec.Meta(ge=1, le=2**62)]
Milliseconds = Annotated[int, msgspec.Meta(ge=1, lt=2**31)]
NAME_LENGTH_MAX = 100


class Call(msgspec.Struct, frozen=True, array_like=True, tag=1):
    """A request to another node. `timeout_ms` is the time that remains until the caller's deadline."""

    id: CallId
    name: Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_LENGTH_MAX)]
    timeout_ms: Milliseconds
    payload: bytes
    history: bytes = b""


class Cancel(msgspec.Struct, frozen=True, array_like=True, tag=2):
    """The caller no longer waits for this call."""

    id: CallId


class Reply(msgspec.Struct, frozen=True, array_like=True, tag=3):
    """The handler's response to a call."""

    id: CallId
    payload: bytes
    history: bytes = b""


class Failure(msgspec.Struct, frozen=True, array_like=True, tag=4):
    """The error that a call's handler raised, identified by the `reason` of its HoldfastError class."""

    id: CallId
    reason: str
    message: str
    field: str
    retry_after_ms: int | None
    details: dict[str, str]

    @classmethod
    def of(cls, call_id: int, error: HoldfastError) -> Failure:
        """Convert an error to the message that is sent to the caller."""
        return cls(call_id, error.reason, error.message, error.field, error.retry_after_ms, error.details)

    def error(self) -> HoldfastError:
        """Convert the message back to the error that the caller raises."""
        return from_wire(
            self.reason, self.message, field=self.field, retry_after_ms=self.retry_after_ms, details=self.details
        )


_encoder = msgspec.msgpack.Encoder()
_requests: msgspec.msgpack.Decoder[Call | Cancel] = msgspec.msgpack.Decoder(Call | Cancel)
_answers: msgspec.msgpack.Decoder[Reply | Failure] = msgspec.msgpack.Decoder(Reply | Failure)


def encode_message(message: Call | Cancel | Reply | Failure) -> bytes:
    """Encode a message as a frame's payload."""
    return _encoder.encode(message)


def decode_request(payload: bytes) -> Call | Cancel:
    """Decode a message from a caller. Raises ValueError if it is malformed."""
    return _requests.decode(payload)


def decode_reply(payload: bytes) -> Reply | Failure:
    """Decode a message from the serving node. Raises ValueError if it is malformed."""
    return _answers.decode(payload)
