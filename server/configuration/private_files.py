"""Decides whether a file that holds a key or a secret is exposed to the machine's other users."""

import stat
from pathlib import Path


def readable_by_all(path: Path) -> bool:
    """Return whether every user on this machine can access the file. Raises OSError.

    A file is private, whatever its own mode, if a folder above it keeps other users out. So is a file in a Kubernetes
    Secret volume, whose default mode is 0644: only the pod sees the volume.
    """
    real = path.resolve()
    if not real.stat().st_mode & stat.S_IRWXO or in_kubernetes_volume(path):
        return False
    return all(folder.stat().st_mode & stat.S_IXOTH for folder in real.parents)


def in_kubernetes_volume(path: Path) -> bool:
    """Return whether the file is in a Secret or projected volume, where `..data` links to the current version."""
    return any((folder.parent / "..data").resolve() == folder for folder in path.resolve().parents)
