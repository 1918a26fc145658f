"""Decodes the text files that users provide. They are UTF-8, with or without a byte-order mark.

source: names the file in the error, which never quotes its content. error: creates that error from its message.
A NUL counts as another encoding, because UTF-16 without a byte-order mark is often valid UTF-8.
"""

import io
import re
from collections.abc import Callable, Iterator
from typing import BinaryIO

type ErrorType = Callable[[str], Exception]

MARK = "\ufeff"
"""The byte-order mark, which Notepad and PowerShell prepend to UTF-8 text."""

_NOT_TEXT = re.compile("[\0\udc80-\udcff]")
"""A NUL, or a byte that `surrogateescape` could not decode."""


def decode_exact(content: bytes, source: object, error: ErrorType = ValueError) -> str:
    """Decode a value that is stored. It keeps its byte-order mark and its line endings."""
    text = content.decode(errors="surrogateescape")
    if found := _NOT_TEXT.search(text):
        raise error(_describe(source, text.count("\n", 0, found.start()) + 1))
    return text


def decode_text(content: bytes, source: object, error: ErrorType = ValueError) -> str:
    """Decode a file that is parsed. It loses its byte-order mark, and its lines end in LF."""
    return "".join(decode_lines(io.BytesIO(content), source, error))


def decode_lines(file: BinaryIO, source: object, error: ErrorType = ValueError, chars_max: int = -1) -> Iterator[str]:
    """Yield the lines of `decode_text`, those longer than `chars_max` in parts. The file stays open."""
    text = io.TextIOWrapper(file, "utf-8-sig", "surrogateescape")
    number = 1
    try:
        while line := text.readline(chars_max):
            if _NOT_TEXT.search(line):
                raise error(_describe(source, number))
            yield line
            number += line.endswith("\n")
    finally:
        if not file.closed:
            text.detach()


def _describe(source: object, line: int) -> str:
    return f"{source} is not UTF-8 text (line {line}). Save it as UTF-8."
