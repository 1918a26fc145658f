"""A restore keeps removals and revocations, and ends nothing else, in any order of snapshots."""

import pytest
from support.virtual.recovery_judge.kinds import create_plugins
from support.virtual.recovery_judge.restores import NEWER, OLDER, SAFETY_COPY, judge_restores
from support.virtual.restored_sites import run_with_only
from support.virtual.simulated_sites import Site


@pytest.mark.parametrize(
    ("order", "revive"),
    [
        ((OLDER, NEWER, SAFETY_COPY), False),
        ((NEWER, NEWER), True),
        pytest.param((NEWER,), False, marks=pytest.mark.exhaustive),
        pytest.param((NEWER, OLDER), False, marks=pytest.mark.exhaustive),
        pytest.param((OLDER, SAFETY_COPY, NEWER), False, marks=pytest.mark.exhaustive),
        pytest.param((OLDER, NEWER), True, marks=pytest.mark.exhaustive),
    ],
)
def test_only_what_was_ended_is_rejected(order: tuple[int, ...], revive: bool) -> None:
    async def test(site: Site) -> None:
        faults = await judge_restores(site, order, revive=revive)
        assert not faults, "\n".join(faults)

    run_with_only(test, create_plugins())
