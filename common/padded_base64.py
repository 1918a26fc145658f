"""Base64 with padding, as in requests and configurations."""

import base64
import binascii


def decode_padded(text: str | bytes, alphabet: bytes | None = None) -> bytes:
    """Decode text that has only characters of the alphabet. Raises ValueError.

    Any padding may follow a complete group of four characters, because some clients always append it.

    alphabet: the last two of the 64 characters, which are accepted besides "+" and "/".
    """
    try:
        return base64.b64decode(text, alphabet, validate=True)
    except binascii.Error:
        groups = text.rstrip("=") if isinstance(text, str) else text.rstrip(b"=")
        if not groups or len(groups) % 4:
            raise
    return base64.b64decode(groups, alphabet, validate=True)
