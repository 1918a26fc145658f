"""Files that exist only in memory, for libraries that read keys and certificates only from a path."""

from __future__ import annotations

import contextlib
import ctypes
import os
from collections.abc import Iterator

_CLOSE_ON_EXEC = 1


@contextlib.contextmanager
def memory_file(content: bytes) -> Iterator[str]:
    """Provide the path of a private in-memory file with this content. Raises OSError."""
    # conda-forge's Python lacks os.memfd_create.
    descriptor = int(ctypes.CDLL(None, use_errno=True).memfd_create(b"holdfast", _CLOSE_ON_EXEC))
    if descriptor < 0:
        raise OSError(ctypes.get_errno(), "cannot create an in-memory file")
    with os.fdopen(descriptor, "wb") as file:
        os.fchmod(descriptor, 0o600)
        file.write(content)
        file.flush()
        yield f"/proc/self/fd/{descriptor}"
