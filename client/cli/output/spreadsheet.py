"""CSV that a spreadsheet opens safely. The web UI's `lib/csv.ts` writes the same."""

import csv
import io
import re
from collections.abc import Iterable, Sequence

_FORMULA = re.compile(r"[\t\r\n]|\s*[=+\-@\uff1d\uff0b\uff0d\uff20]")
"""A spreadsheet evaluates a cell that starts with one of these, also after white space or in full-width form."""


def encode_csv(rows: Iterable[Sequence[str | int]]) -> bytes:
    """Encode rows as CSV (RFC 4180). Text that a spreadsheet would run as a formula gets a leading apostrophe."""
    text = io.StringIO()
    csv.writer(text, quoting=csv.QUOTE_NONNUMERIC).writerows(map(_as_text, row) for row in rows)
    return text.getvalue().encode("utf-8-sig", errors="replace")  # the byte order mark makes Excel read UTF-8


def _as_text(cell: str | int) -> str | int:
    return f"'{cell}" if isinstance(cell, str) and _FORMULA.match(cell) else cell
