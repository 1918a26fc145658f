"""What operators do to a node and to its cluster, as paths of `sys/`: the same for every protocol, by `Core.handle`.

Paths, members and answers are those of Vault's API, with members of our own beside them.
"""

from __future__ import annotations

from holdfast.core.mounts.router import Paths, SystemMount
from holdfast.core.plugin import PathSpec


def sys_mount(name: str, help: str, *specs: PathSpec) -> SystemMount:  # noqa: A002
    """`sys/NAME/` with these paths, in the root namespace. They store nothing."""
    return SystemMount(f"sys/{name}/", Paths(name, help, specs), "")
