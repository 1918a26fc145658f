"""Makes a failed write to standard output an error, whatever the environment."""

import io
import sys


def ensure_buffered() -> None:
    """Undo PYTHONUNBUFFERED for standard output, and flush each line instead.

    Without a buffer, Python ignores a partial write. A disk that fills would then truncate the output without an error.
    """
    stream = sys.stdout
    if stream is sys.__stdout__ and stream is not None and isinstance(stream.buffer, io.RawIOBase):
        sys.stdout = open(  # noqa: SIM115
            stream.fileno(), "w", buffering=1, encoding=stream.encoding, errors=stream.errors, closefd=False
        )
