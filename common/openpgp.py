"""The encodings of OpenPGP messages and key files."""

import base64
import codecs
from itertools import takewhile

from holdfast.common.unpadded_base64 import STANDARD, decode_unpadded


def dearmor(message: str) -> bytes | None:
    """Return the packets of an OpenPGP message that a node wrote, or None for any other text."""
    if not message.startswith("-----BEGIN PGP MESSAGE-----"):
        return None
    lines = message.partition("\n\n")[2].split()
    body = "".join(takewhile(lambda line: not line.startswith(("=", "-")), lines))
    return decode_unpadded(body, STANDARD, strict=False)


def decode_key_file(content: bytes) -> str:
    """Return a public key file as text. A binary export is returned in base64."""
    if content.startswith((codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE)):  # as PowerShell redirects output
        return content.decode("utf-16", errors="replace").strip()
    content = content.removeprefix(codecs.BOM_UTF8)
    if content.isascii() or b"-----BEGIN" in content:
        return content.decode(errors="replace").strip()
    return base64.b64encode(content).decode()
