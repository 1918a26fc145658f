"""Scopes: where in the tree a namespace keeps what the core stores for it. Pure.

The root namespace keeps it under `shared/core/`, `shared/mount/` and `local/`, local mounts in `local/mount/`; every
other one under the same names below `shared/ns/<uuid>/` and `local/ns/<uuid>/`, so that removing a namespace is
removing two prefixes. Whatever
belongs to a namespace (mounts, policies, tokens, identity, leases, quotas) asks its scope where it stands and knows no
prefix itself.
"""

from __future__ import annotations

from dataclasses import dataclass

ROOT_ID = "root"

LOCAL_NAMESPACES = "local/ns"
"""Where namespaces other than the root keep what is of one cluster, each under its uuid."""


@dataclass(frozen=True)
class Scope:
    """A namespace. id: what its tokens end in. uuid: names its part of the tree; empty for the root. path: from the
    root, every segment followed by "/"; empty for the root."""

    id: str
    uuid: str
    path: str

    @property
    def is_root(self) -> bool:
        """Whether it is the namespace that contains all others."""
        return not self.uuid

    def shared(self, name: str = "") -> str:
        """Where a part of the core keeps what goes to other clusters, too; without a name, where all parts do."""
        base = f"{self._shared}/core"
        return f"{base}/{name}" if name else base

    def local(self, name: str) -> str:
        """Where a part of the core keeps what belongs to this cluster only."""
        return f"local/{name}" if self.is_root else f"{LOCAL_NAMESPACES}/{self.uuid}/{name}"

    def mount(self, uuid: str) -> str:
        """Where a mount keeps its records; see `Mount.records` for one that is local."""
        return f"{self._shared}/mount/{uuid}"

    @property
    def everything(self) -> tuple[str, ...]:
        """The prefixes of all that belongs to a namespace other than the root, which removing it removes."""
        assert not self.is_root, "the root namespace is never removed"
        return f"shared/ns/{self.uuid}", f"{LOCAL_NAMESPACES}/{self.uuid}"

    def contains(self, other: Scope) -> bool:
        """Whether the other one is this one or below it."""
        return other.path.startswith(self.path)

    @property
    def _shared(self) -> str:
        return "shared" if self.is_root else f"shared/ns/{self.uuid}"

    def __repr__(self) -> str:
        return f"<Scope {self.id}>"  # a path is the tenant's


ROOT = Scope(ROOT_ID, "", "")


def scope_of_local(prefix: str) -> Scope:
    """The namespace that has a prefix given by `Scope.local`; its path and id do not follow from that."""
    names = prefix.split("/")
    return Scope("", names[2], "") if names[1] == "ns" else ROOT
