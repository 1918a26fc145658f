"""Resolves the namespaces and auth methods of stored clients, which may have been moved or deleted since."""

from contextlib import suppress

from holdfast.core.mounts.built_in import built_in_mounts
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.proto.errors import NotFound
from holdfast.storage.transaction import Transaction


class Labels:
    """The current names of what a request in one namespace may see: that namespace and its descendants."""

    def __init__(self, viewer: Scope) -> None:
        self._viewer = viewer
        self.scopes: dict[str, Scope] = {}
        """The visible namespaces, by ID."""
        self.mounts: dict[tuple[str, str], tuple[str, str]] = {}
        """The path and type of each mount, by namespace ID and accessor."""

    @classmethod
    async def load(cls, txn: Transaction, viewer: Scope) -> Labels:
        """Read the namespace and mount tables."""
        labels = cls(viewer)
        for scope in filter(viewer.contains, (await stored_namespaces(txn)).scopes()):
            labels.scopes[scope.id] = scope
            mounts = await built_in_mounts(txn.view(scope.shared()), scope)
            with suppress(NotFound):  # a replication filter excludes the namespace
                mounts |= (await mount_table(txn, scope)).mounts
            labels.mounts |= {(scope.id, mount.accessor): (path, mount.type_name) for path, mount in mounts.items()}
        return labels

    def is_visible(self, namespace_id: str) -> bool:
        """Return whether a namespace's clients are reported. Only the root namespace sees those of a deleted one."""
        return self._viewer.is_root or namespace_id in self.scopes

    def namespace_path(self, namespace_id: str) -> str:
        """Return a namespace's path, or Vault's label for a deleted one."""
        scope = self.scopes.get(namespace_id)
        return f'deleted namespace "{namespace_id}"' if scope is None else scope.path

    def mount(self, namespace_id: str, accessor: str) -> tuple[str, str]:
        """Return a mount's path and type as Vault's reports spell them, also for a deleted one."""
        path, type_ = self.mounts.get((namespace_id, accessor), ("", ""))
        return (path, f"{type_}/") if path else (f'deleted mount; accessor "{accessor}"', "deleted mount")
