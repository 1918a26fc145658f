"""Which names from a signed credential can become entity aliases."""

import unicodedata


def is_valid_alias(name: str, bytes_max: int) -> bool:
    """Return whether a name fits, and has no control characters or lone surrogates.

    Unlike `str.isprintable`, this allows the spaces and joiners of all scripts, and characters newer than Python.
    """
    if not name.isprintable() and any(unicodedata.category(character) in ("Cc", "Cs") for character in name):
        return False
    return 0 < len(name.encode()) <= bytes_max
