"""The `sys/` paths for operating a node and its cluster. Every protocol reaches them through `Core.handle`.

Paths, parameters and responses follow Vault's API, with additional Holdfast fields.
"""

from collections.abc import AsyncIterator, Callable
from dataclasses import dataclass

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.plugin import HandlerContext, PathSpec, StorageView
from holdfast.core.plugin.diagnostics import Finding

Diagnose = Callable[[HandlerContext, StorageView], AsyncIterator[Finding]]


@dataclass(frozen=True, kw_only=True)
class _DiagnosedPaths(Paths):
    diagnose: Diagnose


def sys_mount(name: str, help: str, *specs: PathSpec, diagnose: Diagnose | None = None) -> SystemMount:  # noqa: A002
    """Create the mount `sys/NAME/` in the root namespace. It has no storage. diagnose: see `Diagnoses`."""
    paths = Paths(name, help, specs) if diagnose is None else _DiagnosedPaths(name, help, specs, diagnose=diagnose)
    return SystemMount(f"sys/{name}/", paths, "")
