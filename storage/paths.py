"""Validation of logical storage paths: a class, then names, separated by "/".

path = ("cluster" | "shared" | "local") ("/" name)*
"""

import unicodedata
from collections.abc import Sequence

from holdfast.proto.errors import InvalidArgument
from holdfast.storage.keys import KeyClass

NAME_BYTES_MAX = 512
"""The longest name of one segment, in bytes of UTF-8."""

_CLASSES = {"cluster": KeyClass.CLUSTER, "shared": KeyClass.SHARED, "local": KeyClass.LOCAL}


def check_name(name: str) -> None:
    """Raise InvalidArgument when `name` cannot be a segment. The message never repeats the name."""
    if not name:
        raise InvalidArgument("a path has an empty segment: remove the doubled, leading or trailing '/'", field="path")
    if name in (".", ".."):
        raise InvalidArgument("a path has the segment '.' or '..': use the full path without them", field="path")
    if "/" in name:
        raise InvalidArgument("a name contains '/': specify a single path segment", field="path")
    try:
        size = len(name.encode())
    except UnicodeEncodeError:
        # Not chained: the cause carries the name.
        raise InvalidArgument("a path is not valid Unicode: send it as UTF-8", field="path") from None
    if size > NAME_BYTES_MAX:
        raise InvalidArgument(f"a path segment has {size} bytes: at most {NAME_BYTES_MAX} are allowed", field="path")
    if not (name.isascii() and name.isprintable()) and any(unicodedata.category(c) == "Cc" for c in name):
        raise InvalidArgument("a path has a control character: remove it", field="path")


def names_of(path: str) -> list[str]:
    """Return the validated names in a path. Raises InvalidArgument like `check_name`."""
    names = path.split("/")
    plain = len(path) <= NAME_BYTES_MAX and path.isascii() and path.isprintable()
    if not plain or "" in names or "." in names or ".." in names:  # most paths pass this fast check
        for name in names:
            check_name(name)
    return names


def split(path: str) -> tuple[KeyClass, Sequence[str]]:
    """Return the class and the validated names of a path. Raises InvalidArgument."""
    first, _, rest = path.partition("/")
    key_class = _CLASSES.get(first)
    if key_class is None:
        raise InvalidArgument("a storage path must begin with 'cluster', 'shared' or 'local'", field="path")
    return key_class, names_of(rest) if rest or path != first else []


def local_path(path: str) -> str:
    """Return the path of the same name in the class `local`."""
    return f"local/{path.partition('/')[2]}"
