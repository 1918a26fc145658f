"""Reads and writes the document of a KV folder, one secret at a time. Errors never quote a value.

The document is a JSON or YAML mapping from each secret's path, relative to the folder, to its data. It is cut between
its top-level entries, and each piece goes to the parser of a single secret's file, so both have the same rules.
"""

import re
import string
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from itertools import chain
from typing import Any, BinaryIO

from holdfast.client.cli.data_files import format_file
from holdfast.client.cli.data_files.errors import DUPLICATE_KEY
from holdfast.client.cli.data_files.json_file import parse_json
from holdfast.client.cli.data_files.yaml_file import parse_yaml
from holdfast.client.local_errors import LocalError
from holdfast.common import json_codec
from holdfast.common.text_files import decode_lines
from holdfast.proto.errors import InvalidArgument

_PIECE_CHARACTERS_MAX = 16 * json_codec.DATA_BYTES_MAX
"""The most text of one entry. Escapes and indentation make it longer than the secret."""

_SEGMENT_BYTES_MAX = 512

_JSON_TOKEN = re.compile(r'"(?:[^"\\]++|\\.)*+"?|[{}\[\],]')
_YAML_NO_ENTRY = re.compile(r"\s|[#%\]}]|(?:[-:]|---|\.\.\.)(?:\s|$)|$", re.ASCII)
"""How a line at the outermost indentation begins if it does not begin an entry. To YAML, other spaces are text."""

_CODE_FENCE = re.compile(r"```[\w. ]*\s*")
_CONTROL = re.compile("[\x00-\x1f\x7f-\x9f\ud800-\udfff]")


@dataclass(frozen=True)
class Entry:
    """A secret in a document. `name` is relative to the folder."""

    name: str
    data: dict[str, Any] = field(repr=False)


@dataclass(frozen=True)
class _Piece:
    """A part of a document that is a document itself, with the number of lines and columns before it."""

    text: str = field(repr=False)
    lines: int
    columns: int = 0


def sort_keys(value: Any) -> Any:
    """Return a JSON value with the keys of each object sorted."""
    if isinstance(value, dict):
        return {key: sort_keys(value[key]) for key in sorted(value)}
    return [sort_keys(item) for item in value] if isinstance(value, list) else value


def format_document(entries: Iterable[Entry], file_format: str) -> Iterator[str]:
    """Yield the text of a document in parts. The entries must be sorted by name."""
    is_empty = True
    for entry in entries:
        text = format_file({entry.name: sort_keys(entry.data)}, file_format)
        if file_format == "json":
            yield ("{" if is_empty else ",") + text.removeprefix("{").removesuffix("\n}\n")
        else:  # a final block scalar can be followed by the marker that ends a document
            yield text.removesuffix("...\n") if text.endswith("\n...\n") else text
        is_empty = False
    if is_empty:
        yield "{}\n"
    elif file_format == "json":
        yield "\n}\n"


def read_document(file: BinaryIO, source: str) -> Iterator[Entry]:
    """Yield the entries of a seekable file. It is JSON if it begins with {, and otherwise YAML. Raises LocalError."""
    names: set[str] = set()
    for piece, parse in _cut(_read_lines(file, source), source):
        for name, data in _parse(piece, parse, source).items():
            problem = DUPLICATE_KEY if name in names else _find_path_problem(name) or _find_data_problem(data)
            if problem:
                blank = re.match(r"\{?(?:\s|#.*|---)*+", piece.text)
                line = piece.lines + (blank[0].count("\n") if blank else 0) + 1
                raise LocalError(f"{source}, line {line}: {problem}.", field="data")
            names.add(name)
            yield Entry(name, data)


def _find_path_problem(name: str) -> str:
    segments = name.split("/")
    if not {"", ".", ".."}.isdisjoint(segments):
        return "a path must be relative to the folder, such as shop/db, without an empty segment, . or .."
    if _CONTROL.search(name):
        return "a path has a control character or invalid Unicode. Remove it"
    if any(len(segment.encode()) > _SEGMENT_BYTES_MAX for segment in segments):
        return f"a segment of a path is longer than {_SEGMENT_BYTES_MAX} bytes. Shorten it"
    return ""


def _find_data_problem(data: object) -> str:
    if not isinstance(data, dict):
        return 'each path must map to the data of a secret, as in {"shop/db": {"password": "x"}}'
    try:
        json_codec.encode(data, field="data")
    except InvalidArgument as error:
        return error.message
    return ""


type _Parser = Callable[[str, str], dict[str, Any]]


def _parse(piece: _Piece, parse: _Parser, source: str) -> dict[str, Any]:
    try:
        return parse(piece.text, source)
    except LocalError:  # parse it again at its position, which the error names
        return parse("\n" * piece.lines + " " * piece.columns + piece.text, source)


def _read_lines(file: BinaryIO, source: str) -> Iterator[str]:
    """Yield the lines from the start of the file, long ones in parts."""
    file.seek(0)
    return decode_lines(file, source, LocalError, json_codec.DATA_BYTES_MAX)


def _cut(lines: Iterator[str], source: str) -> Iterator[tuple[_Piece, _Parser]]:
    blank_lines = 0
    is_fenced = False
    for first in lines:
        if _CODE_FENCE.fullmatch(first):
            is_fenced = True
        elif first.strip():
            break
        blank_lines += 1
    else:
        raise LocalError(f"{source} is empty.", field="data")
    rest = ("\n" if is_fenced and line.rstrip() == "```" else line for line in chain([first], lines))
    if first.lstrip(string.whitespace).startswith(("{", "//", "/*")):  # JSON's error explains that it has no comments
        yield from ((piece, parse_json) for piece in _cut_json(rest, blank_lines, source))
    else:
        yield from ((piece, parse_yaml) for piece in _cut_yaml(rest, blank_lines, source))


def _cut_json(lines: Iterator[str], line: int, source: str) -> Iterator[_Piece]:
    """Cut at each comma of the outermost object, which closes one piece and opens the next."""
    parts: list[str] = []
    size = 0
    depth = 0
    column = 0
    follows_comma = False
    unfinished = ""
    for part in lines:
        text = unfinished + part
        unfinished = ""
        start = 0
        for token in _JSON_TOKEN.finditer(text):
            if token[0][0] == '"' and token.end() >= len(text) - 1 and not text.endswith("\n"):
                unfinished = text[token.start() :]  # the string may continue in the next part of a long line
                break
            if token[0] in "{[":
                depth += 1
            elif token[0] in "}]":
                depth -= 1
            elif token[0] == "," and depth == 1:
                before = "".join(parts) + text[start : token.start()]
                yield _check_member(_Piece(before + "}", line, column))
                line += before.count("\n")
                column = len(before.rpartition("\n")[2]) + (0 if "\n" in before else column)
                parts = ["{"]
                follows_comma = True
                size = 0
                start = token.end()
        parts.append(text[start : len(text) - len(unfinished)])
        size += len(parts[-1])
        _check_size(size + len(unfinished), line, source)
    last = _Piece("".join(parts) + unfinished, line, column)
    yield _check_member(last) if follows_comma else last


def _check_member(piece: _Piece) -> _Piece:
    """Return a piece that is next to a comma. If it has no member, it keeps the comma, so that it is invalid."""
    is_empty = re.match(r"\s*\{\s*\}", piece.text)
    return _Piece(piece.text.replace("}", ",}", 1), piece.lines, piece.columns) if is_empty else piece


def _cut_yaml(lines: Iterator[str], line: int, source: str) -> Iterator[_Piece]:
    """Cut before each line that begins an entry, at the indentation of the first one."""
    parts: list[str] = []
    size = 0
    outermost = None
    for part in lines:
        content = part.lstrip(" ")
        indentation = len(part) - len(content)
        if (not parts or parts[-1].endswith("\n")) and not _YAML_NO_ENTRY.match(content):
            if outermost is None:
                outermost = indentation
            elif indentation == outermost:
                text = "".join(parts)
                yield _Piece(text, line)
                line += text.count("\n")
                parts = []
                size = 0
        parts.append(part)
        size += len(part)
        _check_size(size, line, source)
    yield _Piece("".join(parts), line)


def _check_size(size: int, lines: int, source: str) -> None:
    if size > _PIECE_CHARACTERS_MAX:
        raise LocalError(
            f"{source}, line {lines + 1}: the entry is far larger than 1 MiB, the maximum size of a secret. Check its"
            " quotes, brackets and indentation.",
            field="data",
        )
