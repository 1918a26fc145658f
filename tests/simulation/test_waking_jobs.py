"""A leader that has just woken runs no periodic task, because a peer may have been recovered during its pause."""

import asyncio

import pytest
from support.virtual.simulated_sites import Site, run_sites

from holdfast.cluster.seal.quorum_guard import QuorumGuard
from holdfast.proto.errors import NoLeader


def test_due_rotation_waits_until_the_node_is_awake(monkeypatch: pytest.MonkeyPatch) -> None:
    is_waking = False

    def check_awake(_guard: QuorumGuard) -> None:
        if is_waking:
            raise NoLeader("this node was paused")

    monkeypatch.setattr(QuorumGuard, "check_awake", check_awake)

    async def run(site: Site) -> None:
        nonlocal is_waking

        async def count_versions() -> int:
            return len((await site.cluster.request("read", "secret/metadata/x", token=site.token)).data["versions"])

        await site.write("secret/data/x", data={"password": "first"})
        await site.write("secret/rotators/default", type="password")
        await site.write("secret/rotation/x", after_days=1, immediately=False)
        await asyncio.sleep(10)
        is_waking = True
        site.cluster.clock_error_s += 3 * 86_400
        await asyncio.sleep(90)
        is_waking = False
        assert await count_versions() == 1
        await asyncio.sleep(90)
        assert await count_versions() > 1

    run_sites(run, 1)
