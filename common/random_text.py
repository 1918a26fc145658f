"""Random identifiers, names and passwords."""

import string
from collections.abc import Callable

LETTERS = string.ascii_letters + string.digits
"""5.95 bits per character. Unlike base64url text, these never start with "-", which a command parses as an option."""


def random_text(length: int, random_bytes: Callable[[int], bytes], letters: str = LETTERS) -> str:
    """Return a string of uniformly random characters from `letters`."""
    found, count = "", len(letters)
    limit = 256 - 256 % count
    while len(found) < length:
        found += "".join([letters[byte % count] for byte in random_bytes(2 * length) if byte < limit])
    return found[:length]
