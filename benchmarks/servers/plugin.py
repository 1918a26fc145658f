"""Installs the secrets engine of tests/plugins as a binary plugin, in Holdfast and in Vault alike."""

import hashlib
import shutil
from pathlib import Path
from typing import Any

MOUNT = "plugin"
_NAME = "bench-secrets"


def install_plugin(program: Path, folder: Path) -> dict[str, str]:
    """Copy the plugin into a new directory in `folder`, and return the setting that names the directory."""
    directory = folder.resolve() / "plugins"
    directory.mkdir(0o755)
    Path(shutil.copyfile(program, directory / _NAME)).chmod(0o755)
    return {"plugin_directory": str(directory)}


def plugin_setup(program: Path) -> dict[str, dict[str, Any]]:
    """Return the writes that register and mount the plugin, by path."""
    checksum = hashlib.sha256(program.read_bytes()).hexdigest()
    return {
        f"sys/plugins/catalog/secret/{_NAME}": {"command": _NAME, "sha256": checksum},
        f"sys/mounts/{MOUNT}": {"type": _NAME},
    }
