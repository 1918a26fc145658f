"""Ids of versions: 24 digits of what has them and 8 of the version's number, so that none means a version of something
else that had the same name. Pure."""

from __future__ import annotations

import re
from collections.abc import Container

from holdfast.proto.errors import NotFound

LATEST = "latest"
_ID = re.compile(r"([0-9a-f]{24})([0-9a-f]{8})")


def id_of(whole: str, number: int) -> str:
    """What names a version among all there ever were. whole: the id of what has it."""
    return f"{whole[:24]}{number:08x}"


def number_of(whole: str, versions: Container[int], latest: int, text: str) -> int:
    """The version that a request names: by its id, its number, or "latest". Raises NotFound."""
    if text == LATEST:
        number = latest
    elif found := _ID.fullmatch(text.lower()):
        number = int(found[2], 16) if found[1] == whole[:24] else 0
    else:
        number = int(text) if text.isascii() and text.isdecimal() and len(text) < 10 else 0
    if number not in versions:
        raise NotFound("there is no such version")
    return number
