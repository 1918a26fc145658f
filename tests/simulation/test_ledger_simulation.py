"""What clients received works after a failover or a restore, exactly if nobody retired it."""

import pytest
from support.virtual.ledger_sim.run import run_seed

RESTORES_A_TOKEN_THAT_AWAITS_ITS_CLEANUP = 920063


@pytest.mark.parametrize("seed", [*range(6), RESTORES_A_TOKEN_THAT_AWAITS_ITS_CLEANUP])
def test_seed_keeps_the_ledger(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()
