"""Files that exist only in memory. The Linux package's Python lacks `os.memfd_create`, so this calls the C library."""

import contextlib
import ctypes
import os
from collections.abc import Iterator

_CLOSE_ON_EXEC = 1
_ALLOW_SEALING = 2


def create_memory_file(name: str, *, sealable: bool = False) -> int:
    """Return the descriptor of an empty file, which is closed on exec. Raises OSError."""
    flags = _CLOSE_ON_EXEC | (_ALLOW_SEALING if sealable else 0)
    descriptor = int(ctypes.CDLL(None, use_errno=True).memfd_create(name.encode(), flags))
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "cannot create an in-memory file")
    return descriptor


@contextlib.contextmanager
def memory_file(content: bytes) -> Iterator[str]:
    """Provide the path of a private in-memory file with this content, for a library that reads only paths.

    Raises OSError."""
    descriptor = create_memory_file("holdfast")
    with os.fdopen(descriptor, "wb") as file:
        os.fchmod(descriptor, 0o600)
        file.write(content)
        file.flush()
        yield f"/proc/self/fd/{descriptor}"
