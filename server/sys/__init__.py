"""The `sys/` paths for operating a node and its cluster. Every protocol reaches them through `Core.handle`.

Paths, parameters and responses follow Vault's API, with additional Holdfast fields.
"""

from __future__ import annotations

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.plugin import PathSpec


def sys_mount(name: str, help: str, *specs: PathSpec) -> SystemMount:  # noqa: A002
    """Create the mount `sys/NAME/` in the root namespace. It has no storage."""
    return SystemMount(f"sys/{name}/", Paths(name, help, specs), "")
