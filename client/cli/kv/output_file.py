"""Private files for the secrets that `holdfast kv` exports."""

import os
from contextlib import AbstractContextManager
from pathlib import Path

from holdfast.client.local_errors import LocalError
from holdfast.client.snapshot_files import NewFile, new_file
from holdfast.common.file_kinds import exists, is_file, is_symlink


def create_output(name: str, *, force: bool) -> AbstractContextManager[NewFile]:
    """Return a file with mode 0600, which appears only when it is kept. Raises LocalError."""
    path = Path(os.path.expanduser(name))
    if is_symlink(path) or (exists(path) and not is_file(path)):
        raise LocalError(f"{name} is not a regular file. Name a file, or - for standard output.", field="file")
    return new_file(path, replace=force)
