"""`sys/decode-token`: decodes the token that a root token generation returned."""

from holdfast.common.unpadded_base64 import STANDARD, decode_unpadded
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView, Text
from holdfast.core.plugin.internal.error_kinds import UNDECODABLE
from holdfast.proto.errors import InvalidArgument

_FIELDS = {
    "encoded_token": Text("The encoded token.", required=True, secret=True, bytes_max=1024),
    "otp": Text("The one-time pad with which it was encoded.", required=True, secret=True, bytes_max=1024),
}


async def _decode(ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG001
    encoded = ctx.data["encoded_token"].rstrip("=")
    try:
        mixed = decode_unpadded(encoded, STANDARD)
        token = bytes(a ^ b for a, b in zip(mixed, ctx.data["otp"].encode(), strict=True)).decode("ascii")
    except ValueError:
        raise InvalidArgument(
            "error xoring token: encoded_token and otp must come from the same token generation",
            field="encoded_token",
            details=UNDECODABLE,
        ) from None
    return Response(data={"token": token})


DECODE_TOKEN = PathSpec(
    "",
    {Operation.UPDATE: OperationSpec(_decode, "Decode a token.", _FIELDS, reads=True)},
    "Decodes a generated root token with its one-time pad.",
    unauthenticated=True,
)
