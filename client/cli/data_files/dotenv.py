"""Writes dotenv files that are safe to source."""

import re
from collections.abc import Mapping
from typing import Any

from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec

_SHELL_VARIABLE = re.compile(
    r"_|BASH(_\w+|OPTS|PID)?|CDPATH|COMP_WORDBREAKS|DIRSTACK|DYLD_\w+|EPOCH(REALTIME|SECONDS)|E?UID|FUNCNAME|GROUPS"
    r"|HIST(CMD|FILE|FILESIZE|SIZE)|HOME|IFS|LD_(AUDIT|LIBRARY_PATH|PRELOAD)|LINENO|MAIL(CHECK|PATH)|OPTIND|PATH"
    r"|PIPESTATUS|PPID|PROMPT_COMMAND|PS[0-4]|S?RANDOM|SECONDS|SHELLOPTS"
)
"""Variables that bash evaluates or does not let a file set, or that select the code that later commands run."""


def format_dotenv(data: Mapping[str, Any]) -> str:
    """Return one assignment for each key. Values other than strings become JSON text. Raises LocalError."""
    lines = []
    for key, value in data.items():
        text = _as_text(value)
        if problem := _export_problem(key, text):
            raise LocalError(f"the key {key!r} {problem}. Export JSON or YAML instead.", field="export")
        lines.append(f"{key}={_quote(text)}\n")
    return "".join(lines)


def shell_only_keys(data: Mapping[str, Any]) -> list[str]:
    """Return the keys whose exported values a shell reads exactly, but a dotenv library drops or expands."""
    return [key for key, value in data.items() if re.search(r"^'[^']*'\\|\$\{", _quote(_as_text(value)))]


def _as_text(value: Any) -> str:
    return value if isinstance(value, str) else json_codec.dumps(value)


def _export_problem(key: str, text: str) -> str:
    if not (key.isascii() and key.isidentifier()):
        return "is not a valid variable name"
    # ENV usually names a stage, but an interactive sh expands it and runs that file.
    if _SHELL_VARIABLE.fullmatch(key) or (key == "ENV" and re.search(r"[$`/]", text)):
        return "would control a shell that sources the file"
    return "has a NUL or a carriage return in its value" if re.search(r"[\0\r]", text) else ""


def _quote(text: str) -> str:
    """Return the form that shells read exactly, and that the most other programs understand."""
    if re.fullmatch(r"[A-Za-z0-9_@%+,./:-]*", text):
        return text
    if not re.search(r"'|\\(\\|\Z)", text):
        return f"'{text}'"
    # In a locale such as GBK, a byte above 127 would absorb the backslash of an escape.
    if not re.search(r'[$`]|[^\0-\x7f]["\\]', text):
        return '"' + re.sub(r'["\\]', r"\\\g<0>", text) + '"'
    return "'" + re.sub(r"['\\]", r"'\\\g<0>'", text) + "'"
