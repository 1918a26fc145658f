"""Decoding of user-supplied text, with clear errors for UTF-16, UTF-32 and legacy code pages."""

import codecs
import sys

from holdfast.client.local_errors import LocalError

MARK = "\ufeff"
"""The byte-order mark, which Notepad and PowerShell prepend to UTF-8 text and parsers do not expect."""

_WIDE = {
    codecs.BOM_UTF32_LE: "UTF-32",
    codecs.BOM_UTF32_BE: "UTF-32",
    codecs.BOM_UTF16_LE: "UTF-16",
    codecs.BOM_UTF16_BE: "UTF-16",
}


def decoded(content: bytes, source: str, *, field: str = "data") -> str:
    """Decode UTF-8, keeping any byte-order mark. Raises LocalError, which names the encoding but not the content."""
    if wide := _wide(content):
        raise LocalError(f"{source} is {wide} text. Save it as UTF-8 and retry.", field=field)
    try:
        return content.decode()
    except UnicodeDecodeError as problem:
        line = content.count(b"\n", 0, problem.start) + 1
        raise LocalError(
            f"{source} is not UTF-8 text: see line {line}. Convert other encodings, such as Windows-1252, to"
            " UTF-8, and encode binary data first, e.g. with base64.",
            field=field,
        ) from None


def decode_document(content: bytes, source: str) -> str:
    """Decode a file that is parsed and not stored, and so may also be UTF-16, as PowerShell writes. Raises LocalError.

    Without a byte-order mark, the zero byte of the first ASCII character shows UTF-16.
    """
    little_endian = content.startswith(codecs.BOM_UTF16_LE) or content[1:2] == b"\0"
    if _wide(content) == "UTF-32" or not (little_endian or content.startswith((codecs.BOM_UTF16_BE, b"\0"))):
        return decoded(content, source)
    try:
        return content.decode("utf-16-le" if little_endian else "utf-16-be")
    except UnicodeDecodeError:
        raise LocalError(f"{source} is not valid UTF-16 text. Save it as UTF-8 and retry.", field="data") from None


def without_mark(text: str) -> str:
    """Strip a leading byte-order mark."""
    return text.removeprefix(MARK)


def input_line() -> str:
    """Read one stripped line, such as a token, from standard input. Raises LocalError if it is not UTF-8."""
    return without_mark(decoded(sys.stdin.buffer.readline(), "standard input", field="token")).strip()


def input_joined() -> str:
    """Read standard input and remove all whitespace, to rejoin a long token that was wrapped across lines.

    Raises LocalError if the input is not UTF-8.
    """
    return "".join(without_mark(decoded(sys.stdin.buffer.read(), "standard input", field="token")).split())


def _wide(content: bytes) -> str:
    """Return "UTF-16" or "UTF-32" if the content has that encoding, otherwise "".

    Without a byte-order mark, UTF-16 is recognized because every second byte of ASCII text is zero.
    """
    for mark, name in _WIDE.items():
        if content.startswith(mark):
            return name
    begin = content[:64]
    if len(begin) >= 4 and len(begin) % 2 == 0 and not (any(begin[::2]) and any(begin[1::2])):
        return "UTF-16" if any(begin) else ""
    return ""
