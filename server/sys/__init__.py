"""The `sys/` paths for operating a node and its cluster. Every protocol reaches them through `Core.handle`.

Paths, parameters and responses follow Vault's API, with additional Holdfast fields.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.plugin import PathSpec
from holdfast.core.plugin.contract import ActionContext

LikeVault = Callable[[ActionContext], Awaitable[bool]]
"""Returns whether a request came through Vault's API in Vault mode."""


async def never_like_vault(_ctx: ActionContext) -> bool:
    """The `LikeVault` of paths that are served without access to the setting."""
    return False


def sys_mount(name: str, help: str, *specs: PathSpec) -> SystemMount:  # noqa: A002
    """Create the mount `sys/NAME/` in the root namespace. It has no storage."""
    return SystemMount(f"sys/{name}/", Paths(name, help, specs), "")
