"""Reads tokens from standard input."""

import sys

from holdfast.client.local_errors import LocalError
from holdfast.common.text_files import decode_text


def input_line() -> str:
    """Read one stripped line, such as a token, from standard input. Raises LocalError if it is not UTF-8."""
    return decode_text(sys.stdin.buffer.readline(), "standard input", LocalError).strip()


def input_joined() -> str:
    """Read standard input and remove all whitespace, to rejoin a long token that was wrapped across lines.

    Raises LocalError if the input is not UTF-8.
    """
    return "".join(decode_text(sys.stdin.buffer.read(), "standard input", LocalError).split())
