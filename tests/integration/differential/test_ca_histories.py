"""Random histories of CAs, on Holdfast and on Vault. Run more with `make compare-ca-histories`."""

import http.client
from collections import Counter
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

import pytest
from support.ca_histories.history import History
from support.node.managed_keys import open_hsm
from support.seeds import select_seeds
from support.servers.softhsm import make_softhsm
from support.servers.vault_server import vault_server

pytestmark = [pytest.mark.slow, pytest.mark.requires("vault", "softhsm2")]

SEEDS = select_seeds(2)


@pytest.fixture(scope="module")
def vault_address() -> Iterator[str]:
    with vault_server() as server:
        yield server.address.removeprefix("http://")


@pytest.fixture(scope="module")
def counts() -> Iterator[Counter[str]]:
    counts: Counter[str] = Counter()
    yield counts
    print(f"\nsituations: {counts.most_common()}")


@pytest.mark.parametrize("seed", [pytest.param(seed, marks=pytest.mark.vault_mode(seed % 2 == 0)) for seed in SEEDS])
async def test_chains_match_vault_and_revocations_are_published(
    seed: int, vault_address: str, counts: Counter[str], tmp_path: Path
) -> None:
    softhsm = make_softhsm(tmp_path)
    with closing(http.client.HTTPConnection(vault_address, timeout=120)) as vault:
        async with open_hsm(softhsm) as hsm:
            history = History(seed, vault, counts, softhsm, hsm)
            try:
                await history.run()
            except Exception:
                print(*history.steps, sep="\n")
                raise
