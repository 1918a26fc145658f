"""Copies of TLS files in memory. Libraries read such files on the event loop, which a share that hangs would block."""

import contextlib
import os
from collections.abc import Iterable, Iterator
from functools import partial
from pathlib import Path

from holdfast.common.memory_file import memory_file
from holdfast.common.path_threads import call_for_path

READ_TIMEOUT_S = 1.0


class FileCopies:
    """The contents of files when it was created, which blocks. A file's error is raised when that file is used."""

    def __init__(self, names: Iterable[str | Path]) -> None:
        self._contents: dict[Path, bytes | OSError] = {}
        for path in dict.fromkeys(Path(name) for name in names if name):
            try:
                self._contents[path] = path.read_bytes()
            except OSError as error:
                self._contents[path] = error

    def read(self, name: str | Path) -> bytes:
        """Return a file's content. Raises OSError."""
        content = self._contents.get(Path(name), FileNotFoundError("no file is configured"))
        if isinstance(content, OSError):
            raise content.with_traceback(None)
        return content

    @contextlib.contextmanager
    def as_path(self, name: str | Path) -> Iterator[str]:
        """Provide a path from which a library can read a file's content. Raises OSError."""
        content = self.read(name)
        with contextlib.ExitStack() as stack:
            path = ""
            with contextlib.suppress(OSError):  # a sandbox may lack memory files or /proc
                path = stack.enter_context(memory_file(content))
            yield path if os.access(path, os.R_OK) else str(name)


def copy_files(*names: str | Path) -> FileCopies:
    """Read files in their own thread, for a node that is serving. Raises TimeoutError."""
    return call_for_path(("TLS files", *names), partial(FileCopies, names), READ_TIMEOUT_S)
