"""Recognizes the parts of a base64 value that a shell has split at its line breaks, as in `key=$(base64 <file)`.

The last line ends in `=` if it has padding. A command then takes it for a parameter, whose name is part of the secret.
"""

import base64
import re

ADVICE = 'quote the value, as in key="$(base64 <file)"'

_FULL_LINE = re.compile(r"[A-Za-z0-9+/]{64}|[A-Za-z0-9+/]{76}")


def is_full_line(value: object) -> bool:
    """Return whether a value is one full line, as `openssl base64` or `base64` writes it."""
    return isinstance(value, str) and _FULL_LINE.fullmatch(value) is not None


def is_encoded(text: str) -> bool:
    """Return whether an encoder could have written the text. It never writes `ttl=`, although that decodes."""
    try:
        return bool(text) and base64.b64encode(base64.b64decode(text)).decode() == text
    except ValueError:
        return False
