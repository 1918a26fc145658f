"""Base64 without padding, as in tokens, JOSE and gRPC metadata."""

import base64

from holdfast.common.padded_base64 import decode_padded

STANDARD = b"+/"
URL_SAFE = b"-_"


def encode_unpadded(data: bytes, alphabet: bytes = URL_SAFE) -> str:
    """Encode bytes. alphabet: the last two of the 64 characters."""
    return base64.b64encode(data, alphabet).rstrip(b"=").decode()


def decode_unpadded(text: str, alphabet: bytes = URL_SAFE, *, strict: bool = True) -> bytes:
    """Decode text whose padding may be missing. Raises ValueError.

    Padding, "+" and "/" are always accepted. A caller that needs the canonical form encodes the result and compares.

    strict: reject other characters, instead of skipping them.
    """
    if strict:
        return decode_padded(text + "=" * (-len(text) % 4), alphabet)
    return base64.b64decode(text + "==", alphabet)  # skipped characters would falsify the count
