"""Recognizes a list that was built from empty variables."""

import re

_SEPARATORS_ONLY = re.compile(r"[\s,]*")


def is_blank_list(value: object) -> bool:
    """Return whether a list, or a comma-separated string, has entries and all of them are blank.

    `[""]`, `[None]`, `[","]`, `","` and `" "` are blank. `""`, `[]` and None have no entries, so they are not.
    """
    if isinstance(value, str):
        return bool(value) and _is_blank(value)
    return isinstance(value, list | tuple) and bool(value) and all(map(_is_blank, value))


def _is_blank(entry: object) -> bool:
    return entry is None or (isinstance(entry, str) and _SEPARATORS_ONLY.fullmatch(entry) is not None)
