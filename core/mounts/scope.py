"""Scopes: the storage prefixes of a namespace.

The root namespace uses `shared/core/`, `shared/mount/` and `local/` (local mounts: `local/mount/`). Other namespaces
use the same names below `shared/ns/<uuid>/` and `local/ns/<uuid>/`, so deleting a namespace deletes two prefixes. Code
that stores per-namespace data gets its prefix from the scope and never builds one itself.
"""

from dataclasses import dataclass

ROOT_ID = "root"

NAMESPACE_DATA = "ns"
MOUNT_DATA = "mount"
"""The segments that precede the UUID of a namespace, and of a mount."""

LOCAL_NAMESPACES = f"local/{NAMESPACE_DATA}"
"""The prefix of the unreplicated data of non-root namespaces, each under its UUID."""

RETAINED = "retained"
"""The folder of a mount's storage that outlives the mount: garbage collection moves it below `retained_prefix`."""


@dataclass(frozen=True)
class Scope:
    """A namespace.

    id: the suffix of its tokens.
    uuid: names its storage prefixes; empty for the root.
    path: its full path, with "/" after each segment; empty for the root.
    """

    id: str
    uuid: str
    path: str

    @property
    def is_root(self) -> bool:
        """Whether this is the root namespace."""
        return not self.uuid

    def shared(self, name: str = "") -> str:
        """Return the prefix of a subsystem's replicated data or, without a name, the parent of all such prefixes."""
        base = f"shared/{NAMESPACE_DATA}/{self.uuid}/core" if self.uuid else "shared/core"
        return f"{base}/{name}" if name else base

    def local(self, name: str) -> str:
        """Return the prefix of a subsystem's cluster-local data."""
        return f"{LOCAL_NAMESPACES}/{self.uuid}/{name}" if self.uuid else f"local/{name}"

    def mount(self, uuid: str) -> str:
        """Return the prefix of a replicated mount. `Mount.records` also handles local mounts."""
        base = f"shared/{NAMESPACE_DATA}/{self.uuid}" if self.uuid else "shared"
        return f"{base}/{MOUNT_DATA}/{uuid}"

    @property
    def everything(self) -> tuple[str, ...]:
        """All storage prefixes of a non-root namespace."""
        assert not self.is_root, "the root namespace is never removed"
        return f"shared/{NAMESPACE_DATA}/{self.uuid}", f"{LOCAL_NAMESPACES}/{self.uuid}"

    def contains(self, other: Scope) -> bool:
        """Return whether `other` is this namespace or one of its descendants."""
        return other.path.startswith(self.path)

    def __repr__(self) -> str:
        return f"<Scope {self.id}>"  # the path is tenant data


ROOT = Scope(ROOT_ID, "", "")


def scope_of_local(prefix: str) -> Scope:
    """Return the scope that owns a prefix from `Scope.local`. Only its UUID is set."""
    names = prefix.split("/")
    return Scope("", names[2], "") if names[1] == NAMESPACE_DATA else ROOT


def locate_mount(prefix: str) -> tuple[Scope, str] | None:
    """Return the scope and the UUID of the mount that owns a storage prefix, or None. Only the scope's UUID is set."""
    names = prefix.split("/")[1:]
    scope = ROOT
    if names[:1] == [NAMESPACE_DATA] and len(names) > 1:
        scope = Scope("", names[1], "")
        names = names[2:]
    return (scope, names[1]) if names[:1] == [MOUNT_DATA] and len(names) > 1 else None


def retained_prefix(scope: Scope, mount_prefix: str) -> str:
    """Return the storage prefix that receives the RETAINED folder of the disabled mount with this prefix."""
    name = f"disabled-mounts/{mount_prefix.rpartition('/')[2]}"
    return scope.local(name) if mount_prefix.startswith("local/") else scope.shared(name)
