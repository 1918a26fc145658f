"""Percent-encoding, as in paths, queries and forms. Pure.

The results are those of `urllib.parse`, which takes about a microsecond and 150 bytes of memory for each "%".
"""

import re

_ESCAPE = re.compile(rb"%(?=[0-9A-Fa-f]{2})")


class TooManyFields(ValueError):
    """A query or form has more parameters than the limit."""


def unquote(data: bytes) -> bytes:
    """Replace each %XX by its byte. A "%" that begins no escape is left as it is."""
    if b"%" not in data:
        return data
    data = data.replace(b"\\", b"\\\\")
    try:  # %XX is Python's \xXX, whose decoder is in C
        return data.replace(b"%", b"\\x").decode("unicode_escape").encode("latin-1")
    except UnicodeDecodeError:
        return _ESCAPE.sub(rb"\\x", data).decode("unicode_escape").encode("latin-1")


def parse_form(data: bytes, *, fields_max: int, errors: str = "strict") -> list[tuple[str, str]]:
    """Return the names and values of a query or form, in order. A value may be empty. errors: as for `bytes.decode`.

    Raises TooManyFields for more than `fields_max` fields, and ValueError for text that is not UTF-8.
    """
    if data.count(b"&") >= fields_max:
        raise TooManyFields(f"more than {fields_max} parameters: send fewer")
    fields = (field.partition(b"=") for field in data.replace(b"+", b" ").split(b"&") if field)
    return [(unquote(name).decode(errors=errors), unquote(value).decode(errors=errors)) for name, _, value in fields]
