"""The test plugins, built from tests/plugins. They are one program, whose file name selects its role."""

import hashlib
import shutil
from pathlib import Path

from support.prerequisites import require

SECRETS, AUTH, DATABASE = "test-secrets", "test-auth", "test-database"


def install(directory: Path, name: str, program: str = "vault-test-plugin") -> str:
    """Copy a plugin into a plugin directory under `name`, and return its SHA-256."""
    source = require(program)
    directory.mkdir(mode=0o755, parents=True, exist_ok=True)
    path = Path(shutil.copyfile(source, directory / name))
    path.chmod(0o755)
    with path.open("rb") as file:
        return hashlib.file_digest(file, "sha256").hexdigest()
