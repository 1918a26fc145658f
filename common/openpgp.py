"""The ASCII armor of OpenPGP messages."""

from __future__ import annotations

import base64
from itertools import takewhile


def dearmor(message: str) -> bytes | None:
    """Return the packets of an OpenPGP message that a node wrote, or None for any other text."""
    if not message.startswith("-----BEGIN PGP MESSAGE-----"):
        return None
    lines = message.partition("\n\n")[2].split()
    return base64.b64decode("".join(takewhile(lambda line: not line.startswith(("=", "-")), lines)) + "==")
