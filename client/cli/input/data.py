"""Parsing of data arguments: `key=value`, `key=@file`, `key=-`, `@whole.json` and `-`."""

import os
import re
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from holdfast.client.cli.data_files import format_of, parse_file
from holdfast.client.local_errors import LocalError
from holdfast.common.text_files import MARK, decode_exact

FILE_BYTES_MAX = 1024 * 1024
"""The maximum size of a file or of standard input, in bytes. Equal to the maximum size of a secret."""

_SENSITIVE_KEY = re.compile(
    r"pass(word|wd|phrase|code)?|pwd|secret|token|private|credential|api.?key|access.?key|encryption.?key|\bkey\b|\bpin\b",
    re.IGNORECASE,
)
_SETTING_KEY = re.compile(r"_(ttl|period|type|policy|policies|num_uses|bound_cidrs)$")
"""Keys such as `token_ttl`, whose values are not secret."""


@dataclass(frozen=True)
class ParsedData:
    """Parsed data arguments.

    exposed: keys that look secret and whose values were on the command line.
    marked: keys whose values begin with a byte-order mark. The mark is preserved, like all file content.
    echoed: keys whose values are one line from standard input with a final newline, as `echo` writes it.
    notes: how values in files were interpreted, such as which keys had references.
    """

    fields: dict[str, Any] = field(repr=False)
    exposed: tuple[str, ...] = ()
    marked: tuple[str, ...] = ()
    echoed: tuple[str, ...] = ()
    notes: tuple[str, ...] = ()


def parse_data(
    arguments: Sequence[str],
    *,
    read_input: Callable[[str], str],
    file_format: str | None = None,
    files_override: bool = False,
) -> ParsedData:
    """Parse data arguments into an object.

    Values are literal, except that `@name` reads a file, `-` calls `read_input(key)`, and a leading backslash escapes
    `@` or `-`. A repeated key yields a list. `@name` or `-` without a key is a whole JSON object, or a dotenv or
    YAML file if its name or `file_format` says so. Raises LocalError, whose message never contains a value.

    files_override: as in Vault's command, a file may share keys with other arguments, and replaces earlier values.
    """
    from holdfast.client.cli.input.split_base64 import check_not_split  # most commands parse no data

    fields: dict[str, Any] = {}
    exposed: list[str] = []
    marked: list[str] = []
    echoed: list[str] = []
    notes: list[str] = []
    repeated: dict[str, list[Any]] = {}
    check_not_split(arguments)

    def add_file(more: dict[str, Any]) -> None:
        for key in more if files_override else ():
            fields.pop(key, None)
            repeated.pop(key, None)
        _merge(fields, more)

    for argument in arguments:
        if argument == "-":
            add_file(parse_file(read_input(""), file_format or "json", "standard input", notes.append))
        elif argument.startswith("@"):
            name = argument[1:]
            text = _read_file(name)
            add_file(parse_file(text, file_format or format_of(name), name, notes.append))
        else:
            key, equals, value = argument.partition("=")
            if not equals or not key:
                raise LocalError("invalid data argument. Use key=value, key=@file, key=- or @file.json.", field="data")
            literal, text = _value(key, value, read_input)
            if literal and text and _SENSITIVE_KEY.search(key) and not _SETTING_KEY.search(key):
                exposed.append(key)
            if text.startswith(MARK):
                marked.append(key)
            if value == "-" and text.endswith("\n") and text.count("\n") == 1:
                echoed.append(key)
            if files_override and key in fields:
                earlier = fields.pop(key)
                repeated[key] = earlier if isinstance(earlier, list) else [earlier]
            repeated.setdefault(key, []).append(text)
    _merge(fields, {key: texts if len(texts) > 1 else texts[0] for key, texts in repeated.items()})
    return ParsedData(
        fields, exposed=tuple(dict.fromkeys(exposed)), marked=tuple(marked), echoed=tuple(echoed), notes=tuple(notes)
    )


def named_values(arguments: Sequence[str], written: str, *, field: str) -> dict[str, str]:
    """Parse literal `name=value` arguments. Raises LocalError.

    written: the expected syntax, for the error message.
    field: the flag or argument being parsed.
    """
    named = dict[str, str]()
    for argument in arguments:
        name, equals, value = argument.partition("=")
        if not name or not equals:
            raise LocalError(f"expected {written}.", field=field)
        named[name] = value
    return named


def _value(key: str, value: str, read_input: Callable[[str], str]) -> tuple[bool, str]:
    """Return whether the value was literally on the command line, and the value."""
    if value == "-":
        return False, read_input(key)
    if value.startswith("@"):
        return False, _read_file(value[1:])
    if value.startswith(("\\@", "\\-")):
        value = value[1:]
    return True, value


def _merge(fields: dict[str, Any], more: dict[str, Any]) -> None:
    for key, value in more.items():
        if key in fields:
            raise LocalError(f"the key {key!r} is given twice.", field="data")
        fields[key] = value


def _read_file(name: str) -> str:
    try:
        with Path(os.path.expanduser(name)).open("rb") as file:
            return decode_data(file.read(FILE_BYTES_MAX + 1), name)
    except OSError as problem:
        raise LocalError(f"cannot read {name}: {problem.strerror}.", field="data") from None


def decode_data(content: bytes, source: str) -> str:
    """Decode a value or a document without changing it. Raises LocalError if it is too large or not UTF-8."""
    check_size(content, source)
    advice = "Encode binary data first, e.g. with base64."
    return decode_exact(content, source, lambda problem: LocalError(f"{problem} {advice}", field="data"))


def check_size(content: bytes, source: str) -> None:
    """Raise LocalError if a file is too large."""
    if len(content) > FILE_BYTES_MAX:
        raise LocalError(f"{source} is larger than 1 MiB, the maximum size of a secret.", field="data")
