"""Adopts a lease from a history that a restore or a failover replaced."""

from msgspec.structs import replace

from holdfast.core.leases import revocation_jobs, store
from holdfast.core.leases.entries import OBLIGATION_TYPE, LeaseEntry
from holdfast.core.leases.store import LEASES_PREFIX
from holdfast.core.mounts.scope import scope_of_local
from holdfast.core.mounts.table import find_mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.storage.transaction import Transaction


async def adopt_lease(serving: Transaction, lease: LeaseEntry) -> LeaseEntry | None:
    """Return a lease as the serving history must store it.

    Return None for the obligation of a mount that is enabled there. The mount adopts that itself, and then waits while
    one of its records uses the object (`plugin/obligations.py`).
    """
    if lease.mount_type == OBLIGATION_TYPE and await _is_mount_enabled(serving, lease):
        return None
    view = serving.view(LEASES_PREFIX)
    known = await store.load(view, lease.id) or lease
    # With a generation that the serving history has not reached, it would survive the next revocation by prefix.
    generation = min(known.generation, await revocation_jobs.generation(view))
    return replace(lease, generation=generation)


async def _is_mount_enabled(txn: Transaction, lease: LeaseEntry) -> bool:
    namespace = scope_of_local(lease.mount_view).uuid
    scope = next((scope for scope in (await stored_namespaces(txn)).scopes() if scope.uuid == namespace), None)
    table = None if scope is None else await find_mount_table(txn, scope)
    return table is not None and lease.mount in table.path_by_uuid
