"""Exactly the credentials that Holdfast reports as valid can log in: a fixed sample of `make simulate-credentials`."""

import pytest
from support.credentials_sim import faults, steps
from support.credentials_sim.run import run_scenario, run_seed
from support.credentials_sim.world import World

pytestmark = pytest.mark.slow


@pytest.mark.parametrize("seed", range(1, 4))
def test_servers_accept_exactly_the_valid_credentials(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()
    assert result.counts["revocations verified"]


def test_revocations_survive_a_deleted_connection_a_long_outage_and_a_failover() -> None:
    async def scenario(world: World) -> None:
        for mount in world.mounts:
            assert await world.issue(mount, world.primary)
            assert await world.issue(mount, world.secondary)
            await world.primary.request("update", mount.route(mount.server.rotate_root_path))
            await world.primary.request("delete", mount.route(mount.server.connection_path))
            mount.admin = ""
            mount.server.kill()
            await steps.disable_mount(world, mount)
        await faults.wait(world)
        await faults.fail_over(world)

    result = run_scenario(scenario, 1)
    assert not result.violation, result.report()
    assert result.counts["irrevocable leases"]
