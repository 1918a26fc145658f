"""Random identifiers and secrets that are safe as command-line arguments."""

from __future__ import annotations

import string
from collections.abc import Callable

_ALPHABET = string.digits + string.ascii_letters


def alphanumeric(random_bytes: Callable[[int], bytes], length: int) -> str:
    """Return random letters and digits, with 5.95 bits per character.

    Unlike base64url text, the result never starts with "-", which a command would parse as an option.
    """
    number, characters = int.from_bytes(random_bytes(length)), []  # the spare bits make the bias negligible
    for _ in range(length):
        number, index = divmod(number, len(_ALPHABET))
        characters.append(_ALPHABET[index])
    return "".join(characters)
