"""Reads dotenv files on which libraries and shells agree, and writes files that are safe to source."""

from __future__ import annotations

import re
from collections.abc import Mapping
from typing import Any

from holdfast.client.cli.data_files.errors import DUPLICATE_KEY, error_at
from holdfast.client.local_errors import LocalError
from holdfast.client.scanning.formats import Setting, read_dotenv
from holdfast.common import json_codec

_NEXT_ENTRY = re.compile(r"^[ \t]*+[^#\n]", re.MULTILINE)
_LINE_END = re.compile(r"[ \t]*(?:#.*)?$", re.MULTILINE)
_EXPANDED = re.compile(r"`|\$[-@*#?!\[]")
_INTERPRETED_UNQUOTED = re.compile(r"[\\'\"]|(?:^|:)~")

_SHELL_VARIABLE = re.compile(
    r"_|BASH(_\w+|OPTS|PID)?|CDPATH|COMP_WORDBREAKS|DIRSTACK|DYLD_\w+|EPOCH(REALTIME|SECONDS)|E?UID|FUNCNAME|GROUPS"
    r"|HIST(CMD|FILE|FILESIZE|SIZE)|HOME|IFS|LD_(AUDIT|LIBRARY_PATH|PRELOAD)|LINENO|MAIL(CHECK|PATH)|OPTIND|PATH"
    r"|PIPESTATUS|PPID|PROMPT_COMMAND|PS[0-4]|S?RANDOM|SECONDS|SHELLOPTS"
)
"""Variables that bash evaluates or does not let a file set, or that select the code that later commands run."""


def parse_dotenv(text: str, source: str) -> dict[str, Any]:
    """Return the variables of a file with LF line endings. Raises LocalError if programs read a line differently."""
    if control := re.search(r"[\0\r]", text):
        raise error_at(source, text, control.start(), "remove the NUL or the stray carriage return")
    variables: dict[str, str] = {}
    settings, position = read_dotenv(text), 0
    while entry := _NEXT_ENTRY.search(text, position):
        setting = next(settings, None)
        if setting is None or "\n" in text[entry.start() : setting.start]:
            raise error_at(source, text, entry.start(), "expected NAME=VALUE")
        if ambiguity := setting.ambiguity or _shell_ambiguity(text, setting):
            raise error_at(source, text, entry.start(), f"the value is ambiguous: {ambiguity}")
        if setting.name in variables:
            raise error_at(source, text, entry.start(), DUPLICATE_KEY)
        variables[setting.name], position = setting.value, setting.end + 1
    if not variables:
        raise LocalError(f"{source} has no NAME=VALUE line.", field="data")
    return variables


def _shell_ambiguity(text: str, setting: Setting) -> str:
    """Return why a shell would assign another value than dotenv libraries do, or ""."""
    opening = text[setting.start - 1]
    quoted = opening in "'\""
    if not _LINE_END.match(text, setting.end + quoted):
        return "an invisible character follows it; remove that"
    if not quoted and setting.value[:1].isspace():
        return "an invisible character precedes it; remove that"
    if (opening != "'" and _EXPANDED.search(setting.value)) or (
        not quoted and _INTERPRETED_UNQUOTED.search(setting.value)
    ):
        return "a shell would interpret its punctuation; put it in single quotes"
    return ""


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
