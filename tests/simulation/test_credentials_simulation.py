"""Exactly the credentials that Holdfast reports as valid can log in: a fixed sample of `make simulate-credentials`."""

import pytest
from support.virtual.credentials_sim import checks, faults, restores, steps, upgrades
from support.virtual.credentials_sim.releases import released
from support.virtual.credentials_sim.run import run_scenario, run_seed
from support.virtual.credentials_sim.world import World

pytestmark = pytest.mark.slow


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", [1, 2, 3, 4, 24, 101])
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


@pytest.mark.parametrize("seed", [2, pytest.param(12, marks=pytest.mark.exhaustive, id="from the last release")])
def test_restore_is_repaired_in_every_server(seed: int) -> None:
    async def scenario(world: World) -> None:
        await checks.wait_for_none(world, checks.find_wrong_passwords)
        snapshot = await restores.save_snapshot(world)
        for mount in world.mounts:
            await world.primary.request("update", mount.route(mount.server.rotate_root_path))
            await world.primary.request("update", mount.route("rotate-role/app"))
            assert await world.issue(mount, world.primary)
        assert await world.issue(world.mounts[-1], world.primary, route="library/app/check-out")
        await checks.wait_for_none(world, checks.find_wrong_passwords)
        await restores.restore_snapshots(world, snapshot, snapshot)
        if world.uses_last_release:
            await upgrades.switch_all(world, released)
        await restores.repair(world)

    result = run_scenario(scenario, seed)
    assert not result.violation, result.report()
    assert result.counts["later credentials reported"] == 4
    assert result.counts["findings: adopt"] == 6
    assert result.counts["retired passwords compared"] >= 3
