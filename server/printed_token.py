"""The printable form of structured tokens that operators copy between machines.

It is a type prefix followed by the base64url of the msgpack fields and a 4-byte SHA-256 checksum.
"""

import hashlib

import msgspec

from holdfast.common.unpadded_base64 import decode_unpadded, encode_unpadded
from holdfast.proto.errors import InvalidArgument
from holdfast.storage.decoding import MALFORMED

_CHECK_BYTES = 4


def encode(prefix: str, token: msgspec.Struct) -> str:
    """Return the token's printable form."""
    body = msgspec.msgpack.encode(token)
    return prefix + encode_unpadded(body + _check(body))


def decode[T](line: str, prefix: str, kind: type[T], *, chars_max: int, what: str, field: str) -> T:
    """Parse a printed token. Raises InvalidArgument, without quoting the token, if it is malformed.

    what, field: the token's name and the parameter's name, for error messages.
    """
    if not line.startswith(prefix) or len(line) > chars_max:
        raise InvalidArgument(f"not a valid {what}: it must begin with {prefix}", field=field)
    encoded = line.removeprefix(prefix)
    try:
        raw = decode_unpadded(encoded)
        body, check = raw[:-_CHECK_BYTES], raw[-_CHECK_BYTES:]
        if _check(body) == check:
            return msgspec.msgpack.decode(body, type=kind)
    except (ValueError, *MALFORMED):
        pass
    raise InvalidArgument(f"the {what} is damaged: copy the whole line again", field=field)


def _check(body: bytes) -> bytes:
    return hashlib.sha256(body).digest()[:_CHECK_BYTES]
