"""Recognizes a base64 value that the shell has split into arguments, as it does with `key=$(base64 <file)`.

The last line ends in `=` if it has padding, so it is a valid data argument whose key is part of a secret.
"""

import base64
import itertools
import re
from collections.abc import Sequence

ADVICE = 'quote the value, as in key="$(base64 <file)"'

_FIRST_LINE = re.compile(r"[^=]+=(?:[A-Za-z0-9+/]{64}|[A-Za-z0-9+/]{76})")
"""A key with one full line, as `openssl base64` or `base64` writes it."""


def find_later_lines(arguments: Sequence[str]) -> tuple[str, ...]:
    """Return each argument that is base64, and follows a value that is one full line of it."""
    return tuple(
        argument
        for previous, argument in itertools.pairwise(arguments)
        if _FIRST_LINE.fullmatch(previous) and _is_base64(argument)
    )


def _is_base64(text: str) -> bool:
    """Return whether an encoder could have written the text. It never writes `ttl=`, although that decodes."""
    try:
        return bool(text) and base64.b64encode(base64.b64decode(text)).decode() == text
    except ValueError:
        return False
