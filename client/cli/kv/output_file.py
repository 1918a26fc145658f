"""Private files for the secrets that `holdfast kv` exports."""

from __future__ import annotations

import os
from contextlib import AbstractContextManager
from pathlib import Path

from holdfast.client.local_errors import LocalError
from holdfast.client.snapshot_files import NewFile, new_file


def create_output(name: str, *, force: bool) -> AbstractContextManager[NewFile]:
    """Return a file with mode 0600, which appears only when it is kept. Raises LocalError."""
    path = Path(os.path.expanduser(name))
    if path.is_symlink() or (path.exists() and not path.is_file()):
        raise LocalError(f"{name} is not a regular file. Name a file, or - for standard output.", field="file")
    return new_file(path, replace=force)
