"""A plain `unsent apply` and a restore's repair revive nothing and lose nothing, in any type of mount."""

import pytest
from support.virtual.recovery_judge.judge import judge_failover, judge_repair
from support.virtual.recovery_judge.kinds import KINDS, create_plugins
from support.virtual.restored_sites import run_with_only
from support.virtual.simulated_sites import Site

from holdfast.server import plugins

EXHAUSTIVE = (pytest.mark.slow, pytest.mark.exhaustive)


def test_every_mount_type_has_a_kind() -> None:
    mount_types = {f"{'auth' if plugin.kind == 'auth' else 'mounts'}/{plugin.type}" for plugin in plugins.load(())}
    assert mount_types - {kind.mount_type for kind in KINDS.values()} == set()


@pytest.mark.parametrize("rotates", [False, True])
def test_plain_apply_revives_and_loses_nothing(rotates: bool) -> None:
    async def test(london: Site, paris: Site) -> None:
        faults = await judge_failover(london, paris, rotates=rotates)
        assert not faults, "\n".join(faults)

    run_with_only(test, create_plugins(), count=2)


@pytest.mark.parametrize("rotates", [pytest.param(False, marks=EXHAUSTIVE), True])
def test_repair_loses_nothing_and_lists_what_it_leaves_revived(rotates: bool) -> None:
    async def test(site: Site) -> None:
        faults = await judge_repair(site, rotates=rotates)
        assert not faults, "\n".join(faults)

    run_with_only(test, create_plugins())
