"""The headers of a conditional write (`core/pipeline/preconditions.py`).

A read with `X-Holdfast-Observe` gets `X-Holdfast-Precondition`, which the client sends back with its write. The value
describes the read and what it returned. It is not signed, because the write's token must be allowed that read.
"""

import base64

import msgspec

from holdfast.common.padded_base64 import decode_padded
from holdfast.core.pipeline.preconditions import digest_of
from holdfast.core.request import Precondition, Request, Response
from holdfast.gateways.vault.responses import VaultResponse
from holdfast.proto.errors import InvalidArgument

_ABSENT = "absent"
_ALL_FIELDS = "*"


def parse_precondition(header: str, path: str) -> Precondition:
    """Return the precondition of a write to `path`. Raises InvalidArgument."""
    if header == _ABSENT:
        return Precondition(path=path)
    try:
        return msgspec.json.decode(decode_padded(header), type=Precondition)
    except ValueError, RecursionError, msgspec.DecodeError:
        raise InvalidArgument(
            f"X-Holdfast-Precondition must be `{_ABSENT}`, or the value that a read with X-Holdfast-Observe returned",
            field="X-Holdfast-Precondition",
        ) from None


def with_precondition(reply: VaultResponse, read: Request, response: Response, observed: str) -> VaultResponse:
    """Add the precondition that a read's response still holds. observed: the fields that count, separated by commas.

    A read that needed an MFA code gets none, because a write could not repeat it.
    """
    fields = () if observed == _ALL_FIELDS else tuple(name.strip() for name in observed.split(","))
    if read.mfa or not (digest := digest_of(response, fields)):
        return reply
    encoded = msgspec.json.encode(Precondition(path=read.path, data=read.data, fields=fields, digest=digest))
    return reply._replace(headers=(*reply.headers, (b"x-holdfast-precondition", base64.b64encode(encoded))))
