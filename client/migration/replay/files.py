"""Opens log files as text. Compression is recognized by content, because rotation tools rename files."""

import bz2
import gzip
import io
import lzma
import sys
import zlib
from collections.abc import Iterator, Sequence
from compression import zstd
from contextlib import ExitStack, contextmanager
from pathlib import Path
from typing import IO, Any, cast

from holdfast.client.local_errors import LocalError
from holdfast.common.file_kinds import is_pipe

STANDARD_INPUT = Path("-")

READ_ERRORS = (OSError, EOFError, lzma.LZMAError, zlib.error, zstd.ZstdError)
"""What reading a damaged or incomplete file raises."""

_OPENERS: dict[bytes, Any] = {
    b"\x1f\x8b": gzip.open,
    b"BZh": bz2.open,
    b"\xfd7zXZ\x00": lzma.open,
    b"\x28\xb5\x2f\xfd": zstd.open,
}
_HEAD_BYTES = 6


def check_files(files: Sequence[Path]) -> None:
    """Raise LocalError if a file cannot be opened, so that a long run does not fail at its last file."""
    for file in files:
        if file != STANDARD_INPUT and not is_pipe(file):  # opening a pipe twice would lose its content
            _open_binary(file).close()


@contextmanager
def open_log(file: Path) -> Iterator[IO[str]]:
    """Yield a file's text. Raises LocalError. Reading it can raise READ_ERRORS."""
    with ExitStack() as stack:
        stream = sys.stdin.buffer if file == STANDARD_INPUT else stack.enter_context(_open_binary(file))
        if not hasattr(stream, "peek"):
            stream = io.BufferedReader(cast("io.RawIOBase", stream))
        head = _head(stream)
        if opener := next((opener for magic, opener in _OPENERS.items() if head.startswith(magic)), None):
            stream = stack.enter_context(opener(stream))
        if b"\0" in _head(stream).lstrip(b"\0"):  # logrotate's copytruncate can leave NULs before the first line
            raise LocalError(
                f"{'standard input' if file == STANDARD_INPUT else file} is not UTF-8 text. Save it as UTF-8."
            )
        text = io.TextIOWrapper(stream, "utf-8-sig", errors="replace")  # a damaged line is reported, and skipped
        stack.callback(text.detach)
        yield text


def _open_binary(file: Path) -> IO[bytes]:
    try:
        return file.open("rb")
    except OSError as error:
        raise LocalError(f"cannot read {file}: {error.strerror}.") from None


def _head(stream: IO[bytes]) -> bytes:
    return cast("io.BufferedReader", stream).peek(_HEAD_BYTES)[:_HEAD_BYTES]
