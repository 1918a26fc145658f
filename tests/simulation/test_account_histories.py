"""Access ends when its source ends: random histories of every auth method, on a primary and a secondary."""

from collections import Counter
from collections.abc import Iterator

import pytest
from support.account_histories.deployments import Deployment, run_replicated
from support.account_histories.history import History
from support.seeds import select_seeds
from support.servers.postgres import Postgres, postgres
from support.virtual.owner_logins import METHODS, Method

pytestmark = [pytest.mark.slow, pytest.mark.requires("initdb")]

_BY_NAME = {method.name: method for method in METHODS}


@pytest.fixture(scope="module")
def database() -> Iterator[Postgres]:
    with postgres() as server:
        yield server


def run_history(database: Postgres, method: Method, seed: int, steps: int) -> Counter[str]:
    for name in database.users():  # every simulated world draws the same random names
        database.sql(f'DROP ROLE "{name}"')
    counts = Counter[str]()

    async def test(deployment: Deployment) -> None:
        history = History(deployment, method, seed)
        await history.run(steps)
        counts.update(history.counts)

    run_replicated(database, method, test)
    return counts


@pytest.mark.parametrize(("method", "seed"), [("userpass", 264), ("jwt", 67)])
def test_sample_history(database: Postgres, method: str, seed: int) -> None:
    """These seeds recreate a user, and apply Terraform after a removal. `tests/mutants/accounts.py` needs the first."""
    counts = run_history(database, _BY_NAME[method], seed, steps=16)
    assert min(counts["judged True"], counts["judged False"]) > 50


def test_sample_history_with_a_reused_ldap_name(database: Postgres) -> None:
    assert run_history(database, _BY_NAME["ldap"], 0, steps=12)["reuse_name"] > 1


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", select_seeds(5))
@pytest.mark.parametrize("method", _BY_NAME)
def test_long_history(database: Postgres, method: str, seed: int) -> None:
    run_history(database, _BY_NAME[method], seed, steps=40)
