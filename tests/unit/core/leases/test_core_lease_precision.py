"""Leases end when they are due, on a leader that sleeps as long as it asks to."""

import random

import pytest
from support.node.leases import issue_lease, lease_node, live_credentials

from holdfast.core.leases.times import SLOT_S

LATE_S_MAX = 0.5


async def turn(rig):
    pause_s = await rig.jobs.expiration.turn()
    await rig.jobs.expiration.wait_for_revocations()
    return pause_s


async def renew(rig, lease, ttl_s):
    await rig.respond("update", "sys/leases/renew", {"lease_id": lease.lease_id, "increment": ttl_s})


@pytest.mark.parametrize("seed", range(4))
async def test_leases_end_neither_early_nor_late(seed):
    draw = random.Random(seed)
    rig = await lease_node()
    leases = {}
    ends = {}
    wake_at = rig.time
    for tick in range(400):
        rig.jobs.advance(0.05)
        if tick < 150 and draw.random() < 0.2:
            if not ends or draw.random() < 0.7:
                lease = await issue_lease(rig)
                leases[lease.data["number"]] = lease
                ttl_s = draw.randint(2, 9)
            else:
                lease = leases[min(ends, key=ends.get)]
                ttl_s = max(2, int(min(ends.values()) - rig.time) + 2)
            await renew(rig, lease, ttl_s)
            ends[lease.data["number"]] = rig.time + ttl_s
        if rig.time >= wake_at:
            wake_at = rig.time + await turn(rig)
            for number in ends.keys() - await live_credentials(rig):
                assert 0 <= round(rig.time - ends.pop(number), 3) <= LATE_S_MAX
    assert len(leases) >= 10
    assert not ends


async def test_leases_that_end_close_together_share_commits(monkeypatch):
    rig = await lease_node()
    rig.jobs.advance(-rig.time % SLOT_S)
    for _ in range(100):
        rig.jobs.advance(0.01)
        await issue_lease(rig)
    rig.jobs.advance(58)
    commits = []
    propose = rig.consensus.propose

    async def counted(batch, **options):
        commits.append(batch)
        return await propose(batch, **options)

    monkeypatch.setattr(rig.consensus, "propose", counted)
    for _ in range(125):
        rig.jobs.advance(0.02)
        await turn(rig)
    assert await live_credentials(rig) == set()
    assert len(commits) <= 15
