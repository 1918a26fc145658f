"""What clients received works after a failover or a restore, exactly if nobody retired it."""

import pytest
from support.virtual.ledger_sim.run import run_seed


@pytest.mark.parametrize("seed", range(6))
def test_seed_keeps_the_ledger(seed: int) -> None:
    result = run_seed(seed)
    assert not result.violation, result.report()
