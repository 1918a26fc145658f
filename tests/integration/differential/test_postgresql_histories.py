"""Random histories of database users, on Holdfast and on Vault. Run more with `make compare-postgresql`."""

from collections import Counter

import pytest
from support.differential.postgresql_history import ROUTES, History
from support.seeds import sample_seeds, select_seeds
from support.servers.postgres import postgres
from support.servers.vault_server import vault_server

pytestmark = [pytest.mark.slow, pytest.mark.loopback_only, pytest.mark.requires("vault", "initdb", "pgbouncer")]


@pytest.fixture(scope="module")
def servers():
    counts = Counter()
    with vault_server() as vault, postgres() as primary, postgres(primary=primary) as standby:
        primary.sql("CREATE TABLE things (name text)")
        yield primary, standby, vault.client, counts
    print(f"\nsteps: {counts.most_common()}")


@pytest.mark.parametrize("seed", sample_seeds(select_seeds(len(ROUTES)), in_ci=2))
async def test_verdicts_match_vault_and_no_user_remains(seed, servers):
    await History(seed, *servers).run()
