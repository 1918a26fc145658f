"""Revocations by prefix cover exactly the right leases after a failover."""

from support.node.core_node import CoreNode
from support.node.failover import Failover
from support.node.jobs import LeaderJobs
from support.node.leases import issue_lease
from support.node.obligations import work_for

from holdfast.core.leases import revocation_jobs, store
from holdfast.core.leases.revocation_jobs import Job
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.storage.transaction import Transaction


async def start_sites() -> Failover:
    engine = LeaseEngine()
    sites = await Failover.start(engine)
    sites.paris.jobs = LeaderJobs(sites.paris, [engine])
    await sites.london.ask("update", "sys/mounts/lease", {"type": engine.type})
    for role in ("r", "other"):
        await sites.london.ask("update", f"lease/config/{role}", {"ttl": "1h", "max_ttl": "1h"})
    return sites


async def issue(node: CoreNode, role: str = "r") -> str:
    return (await issue_lease(node, role=role)).lease_id


async def add_job(node: CoreNode, prefix: str) -> None:
    """Store a revocation by prefix that has not marked any lease yet."""
    txn = Transaction(node.consensus, node.barrier)
    await revocation_jobs.add(txn.view(store.LEASES_PREFIX), Job(prefix=prefix), node.runtime.random_bytes)
    await node.consensus.propose(txn.batch(), timeout_s=1)


async def remaining(node: CoreNode, *ids: str) -> list[str]:
    await work_for(node, 1)
    view = Transaction(node.consensus, node.barrier).view(store.LEASES_PREFIX)
    return [lease_id for lease_id in ids if await store.load(view, lease_id) is not None]


async def test_revocation_by_prefix_covers_an_unsent_lease_of_a_later_generation() -> None:
    sites = await start_sites()
    await add_job(sites.london, "lease/creds/other")
    await sites.promote()
    await add_job(sites.london, "lease/creds/other")
    lease = await issue(sites.london)
    await sites.unsent.apply(force=True)
    assert await remaining(sites.paris, lease) == [lease]
    await add_job(sites.paris, "lease/creds/r")
    assert await remaining(sites.paris, lease) == []


async def test_unsent_revocation_by_prefix_covers_only_the_leases_from_before_it() -> None:
    sites = await start_sites()
    replicated = await issue(sites.london)
    outside = await issue(sites.london, "other")
    await sites.promote()
    unsent = await issue(sites.london)
    await add_job(sites.london, "lease/creds/r")
    later = await issue(sites.london)
    own = await issue(sites.paris)
    await sites.unsent.apply(force=True)
    assert await remaining(sites.paris, replicated, outside, unsent, later, own) == [outside, later, own]


async def test_skipped_removal_of_a_mount_revokes_no_lease() -> None:
    sites = await start_sites()
    await sites.promote()
    txn = Transaction(sites.london.consensus, sites.london.barrier)
    await revocation_jobs.end_mount(txn, (await sites.london.ask("read", "sys/mounts"))["lease/"]["uuid"])
    await sites.london.consensus.propose(txn.batch(), timeout_s=1)
    own = await issue(sites.paris)
    await sites.unsent.apply()
    assert await remaining(sites.paris, own) == [own]
