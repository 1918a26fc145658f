"""Tells apart the users of a local auth mount in different clusters.

A *site* is a cluster and its DR secondaries, which have the same local mounts. Its ID is that of the cluster that first
used it, so concurrent and repeated logins agree on it. It is then stored as local data, which a failover preserves.
"""

from __future__ import annotations

from holdfast.cluster.seal.records import decode_config
from holdfast.core.identity.directory import Directory
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import Mount
from holdfast.storage import compatibility
from holdfast.storage.feature_level import SEAL_KEY
from holdfast.storage.transaction import Transaction

_NAME = "identity-site"


async def site_of(txn: Transaction, scope: Scope, mount: Mount) -> str:
    """Return the site of the aliases that logins to a mount create here, or "" if all clusters share them."""
    if not mount.local or not compatibility.separates_local_aliases(await txn.feature_level()):
        return ""
    if site := await stored_site(txn, scope):
        return site
    seal = await txn.get_in_clear(SEAL_KEY)
    assert seal is not None, "it holds the feature level"
    return decode_config(seal).cluster_id


async def stored_site(txn: Transaction, scope: Scope) -> str:
    """Return this site's ID, or "" if no login in the namespace has used it."""
    # Concurrent logins store the same value. On a secondary, a conflict would fail one after the primary's commit.
    return (await txn.unchecked(txn.get(scope.local(_NAME))) or b"").decode(errors="replace")


async def store_site_if_used(txn: Transaction, scope: Scope, directory: Directory, entity_id: str) -> None:
    """Store the directory's site once an entity has an alias of it. Other logins need no write."""
    if await stored_site(txn, scope):
        return
    entity = await directory.entity(entity_id)
    if entity is not None and any(alias.site == directory.site for alias in entity.aliases):
        txn.put(scope.local(_NAME), directory.site.encode())
