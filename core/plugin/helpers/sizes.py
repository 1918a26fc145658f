"""Parses sizes in options and settings: a number of bytes, or a string such as `100MiB`."""

_UNITS = {"": 1, "B": 1, "KIB": 1024, "MIB": 1024**2, "GIB": 1024**3, "KB": 10**3, "MB": 10**6, "GB": 10**9}


def size(text: str) -> int:
    """Return a size in bytes. Raises ValueError for an invalid size."""
    digits = text.rstrip("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ ")
    unit = _UNITS.get(text[len(digits) :].strip().upper())
    if not digits.isdecimal() or not digits.isascii() or len(digits) > 15 or unit is None:
        raise ValueError('must be a size, e.g. "100MiB"')
    return int(digits) * unit
