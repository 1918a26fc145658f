"""Output formatting: tables, JSON and YAML. Does no I/O."""

import enum
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime

from holdfast.common import json_codec

_COLUMN_GAP = "    "


class Format(enum.StrEnum):
    """The values of `-format`."""

    TABLE = "table"
    JSON = "json"
    YAML = "yaml"


def to_json(value: object) -> str:
    """Serialize as JSON, preserving key order, with two-space indentation and unescaped Unicode."""
    return json_codec.dumps(value, indent=2)


def to_yaml(value: object) -> str:
    """Serialize as YAML, preserving key order, without a final newline."""
    from holdfast.client.cli.output.yaml_text import dump

    text = dump(value)
    return text.removesuffix("\n").removesuffix("\n...")


def table(headings: Sequence[str], rows: Sequence[Sequence[object]]) -> str:
    """Format rows as left-aligned columns under underlined headings."""
    cells = [list(headings), ["-" * len(heading) for heading in headings]]
    cells += [[_show_final_newline(plain(cell)) for cell in row] for row in rows]
    widths = [max(len(row[column].split("\n")[0]) for row in cells) for column in range(len(headings))]
    lines = (
        _COLUMN_GAP.join(cell.ljust(width) for cell, width in zip(row, widths, strict=True)).rstrip() for row in cells
    )
    return "\n".join(lines)


def _show_final_newline(text: str) -> str:
    """Escape the newlines that end a cell, which would be invisible. PEM always has one, and stays fit for copying."""
    content = text.rstrip("\n")
    return text if content.endswith("-----") else content + "\\n" * (len(text) - len(content))


def pairs(fields: Mapping[str, object], headings: tuple[str, str] = ("Key", "Value")) -> str:
    """Format a mapping as a two-column table."""
    return table(headings, list(fields.items()))


def section(title: str, width: int) -> str:
    """Format a section title centred over `width` columns, such as `===== Data =====`."""
    rule = "=" * max(2, (width - len(title) - 2) // 2)
    return f"{rule} {title} {rule}"


def plain(value: object) -> str:
    """Format one table cell.

    Control characters other than newline and tab are escaped, so that stored data cannot control the terminal.
    """
    if value is None:
        text = "n/a"
    elif isinstance(value, bool):
        text = "true" if value else "false"
    elif isinstance(value, datetime):
        text = timestamp(value) or ""
    elif isinstance(value, dict | list | tuple):
        text = json_codec.dumps(value, spaced=True) if value else "none"
    else:
        text = str(value)
    return "".join(c if c.isprintable() or c in "\n\t" else c.encode("unicode_escape").decode() for c in text)


def timestamp(moment: datetime | None) -> str | None:
    """Format a time as RFC 3339 in UTC, with a Z suffix."""
    return None if moment is None else moment.astimezone(UTC).isoformat().replace("+00:00", "Z")


def raw(value: object) -> str:
    """Format a raw field value: strings unchanged, everything else as JSON."""
    return value if isinstance(value, str) else json_codec.dumps(value, spaced=True)
