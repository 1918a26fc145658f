"""Version IDs: 24 hex digits of the owning object's ID and 8 of the version number.

An ID therefore never refers to a version of an earlier object with the same name.
"""

import re
from collections.abc import Container

from holdfast.proto.errors import NotFound

LATEST = "latest"
_ID = re.compile(r"([0-9a-f]{24})([0-9a-f]{8})")


def id_of(whole: str, number: int) -> str:
    """Return the globally unique ID of a version. whole: the ID of the owning object."""
    return f"{whole[:24]}{number:08x}"


def number_of(whole: str, versions: Container[int], latest: int, text: str) -> int:
    """Return the version number that `text` names: a version ID, a number or "latest". Raises NotFound.

    whole: the ID of the owning object. versions: the numbers of its existing versions.
    """
    if text == LATEST:
        number = latest
    elif matched := _ID.fullmatch(text.lower()):
        number = int(matched[2], 16) if matched[1] == whole[:24] else 0
    else:
        number = int(text) if text.isascii() and text.isdecimal() and len(text) < 10 else 0
    if number not in versions:
        raise NotFound("there is no such version")
    return number
