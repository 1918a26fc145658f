"""The encodings of OpenPGP messages and key files."""

import base64
from itertools import takewhile

from holdfast.common.text_files import ErrorType, decode_text
from holdfast.common.unpadded_base64 import STANDARD, decode_unpadded


def dearmor(message: str) -> bytes | None:
    """Return the packets of an OpenPGP message that a node wrote, or None for any other text."""
    if not message.startswith("-----BEGIN PGP MESSAGE-----"):
        return None
    lines = message.partition("\n\n")[2].split()
    body = "".join(takewhile(lambda line: not line.startswith(("=", "-")), lines))
    return decode_unpadded(body, STANDARD, strict=False)


def decode_key_file(content: bytes, source: object, error: ErrorType = ValueError) -> str:
    """Return a public key file as text. A binary export is returned in base64. Raises `error` for another encoding."""
    begins_with_packet = b"\x80" <= content[:1] < b"\xef"  # byte-order marks begin with higher bytes
    if begins_with_packet and b"-----BEGIN" not in content:
        return base64.b64encode(content).decode()
    return decode_text(content, source, error).strip()
