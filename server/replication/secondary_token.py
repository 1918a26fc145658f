"""Secondary tokens: single-use, printable tokens that activate another cluster as a secondary.

    hfr1.<base64url of: SecondaryToken in msgpack, and 4 bytes of its SHA-256>

Anyone who holds an unexpired token can become a secondary and receive all data. The token does not contain the root
key.
"""

from typing import Annotated

import msgspec

from holdfast.server import printed_token

PREFIX = "hfr1."
TOKEN_CHARS_MAX = 32_768


class SecondaryToken(msgspec.Struct, frozen=True, array_like=True, forbid_unknown_fields=True):
    """The contents of a secondary token.

    cluster_id, cluster_name: identify the primary.
    addresses: the API addresses of its nodes, as host:port.
    authority: the PEM CA certificate that verifies those addresses.
    """

    cluster_id: str
    cluster_name: str
    addresses: Annotated[tuple[str, ...], msgspec.Meta(min_length=1)]
    authority: str
    secret: Annotated[bytes, msgspec.Meta(min_length=32, max_length=32)]

    def __repr__(self) -> str:
        return f"<SecondaryToken of {self.cluster_name}>"


def encode(token: SecondaryToken) -> str:
    """Return the token in printable form."""
    return printed_token.encode(PREFIX, token)


def decode(text: str) -> SecondaryToken:
    """Parse a token. Raise InvalidArgument, without quoting the token, if it is malformed."""
    line = "".join(text.split())  # terminals and mail break long lines
    return printed_token.decode(
        line, PREFIX, SecondaryToken, chars_max=TOKEN_CHARS_MAX, what="secondary token", field="token"
    )
