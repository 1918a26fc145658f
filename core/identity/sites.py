"""Tells apart the users that an auth mount with `local_aliases` has in different clusters.

An alias matches in the cluster that created it, its *site*. That cluster also records the alias in its local data, next
to the users. A cluster with a copy of that data, such as a DR secondary, thus inherits the aliases up to the copy.

cluster/<site>             the local data has aliases of this site
alias/<site>/<alias ID>    one of them
"""

from holdfast.cluster.seal.records import decode_config
from holdfast.core.identity.records import Alias
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount
from holdfast.storage.feature_level import SEAL_KEY
from holdfast.storage.transaction import Transaction


class Site:
    """A cluster's record of its aliases in a namespace.

    Reads are unchecked: concurrent requests store the same values, and on a secondary, a conflict would fail a request
    after the primary's commit.
    """

    def __init__(self, txn: Transaction, scope: Scope, cluster_id: str) -> None:
        self.id = cluster_id
        self._txn = txn
        self._view = txn.view(scope.local("identity-site"))

    async def list_origins(self) -> list[str]:
        """Return the sites whose aliases may match here, this one first."""
        with self._view.listings(checked=False):
            recorded = await self._txn.unchecked(self._view.list("cluster"))
        return list(dict.fromkeys((self.id, *recorded)))

    async def has(self, alias: Alias) -> bool:
        """Return whether the local data records an alias."""
        return await self._txn.unchecked(self._view.get(f"alias/{alias.site}/{alias.id}")) is not None

    async def record(self, alias: Alias) -> None:
        """Record an alias if this cluster created it. Writes only the first time."""
        if alias.site == self.id and not await self.has(alias):
            self._view.put(f"cluster/{self.id}", b"1")
            self._view.put(f"alias/{self.id}/{alias.id}", b"1")

    async def delete_record(self, alias: Alias) -> None:
        """Delete the record of an own or inherited alias. Writes nothing if there is none."""
        if await self.has(alias):
            self._view.delete(f"alias/{alias.site}/{alias.id}")


async def site_of(txn: Transaction, scope: Scope, mount: Mount) -> Site | None:
    """Return this cluster's site, or None if all clusters share the mount's aliases."""
    if not mount.local_aliases:
        return None
    seal = await txn.get_in_clear(SEAL_KEY)
    assert seal is not None, "it holds the feature level"
    return Site(txn, scope, decode_config(seal).cluster_id)
