"""All mutants."""

from mutants import (
    clients,
    copies,
    durability,
    elections,
    factors,
    failover,
    health,
    hosts,
    keys,
    leases,
    logins,
    membership,
    permissions,
    replication,
    seal,
    secondaries,
    snapshots,
    workers,
)
from mutants.mutant import Mutant

MUTANTS: tuple[Mutant, ...] = (
    *elections.MUTANTS,
    *leases.MUTANTS,
    *logins.MUTANTS,
    *replication.MUTANTS,
    *durability.MUTANTS,
    *clients.MUTANTS,
    *membership.MUTANTS,
    *snapshots.MUTANTS,
    *seal.MUTANTS,
    *health.MUTANTS,
    *hosts.MUTANTS,
    *permissions.MUTANTS,
    *factors.MUTANTS,
    *copies.MUTANTS,
    *keys.MUTANTS,
    *secondaries.MUTANTS,
    *failover.MUTANTS,
    *workers.MUTANTS,
)
