"""Random histories of the AWS and GCP plugins. Run more with `make compare-cloud-histories`."""

from collections.abc import Iterator
from functools import partial

import pytest
from cryptography.hazmat.primitives.serialization import load_pem_private_key
from support.cloud_histories.aws import AwsEngineHistory, AwsLoginHistory
from support.cloud_histories.gcp import GcpEngineHistory, GcpLoginHistory
from support.cloud_histories.history import History
from support.cloud_histories.node import start_holdfast
from support.cloud_histories.product import Product
from support.cloud_histories.vault import Vault, start_vault
from support.fakes.aws_cloud import aws_cloud
from support.fakes.google_cloud import google_cloud
from support.pytest_plugins.cheap_secrets import keys_made_before
from support.seeds import select_seeds

pytestmark = [pytest.mark.slow, pytest.mark.loopback_only]

SEEDS = select_seeds(5)

PLUGINS = ("gcp_engine", "aws_engine", "gcp_login", "aws_login", "gcp_engine")
"""The seeds take these in turn. The length is odd, so that each gets both modes."""

CASES = [(seed, PLUGINS[seed % len(PLUGINS)]) for seed in SEEDS]

HISTORIES = {
    "aws_engine": AwsEngineHistory,
    "aws_login": AwsLoginHistory,
    "gcp_engine": GcpEngineHistory,
    "gcp_login": GcpLoginHistory,
}
CLOUDS = {"aws": aws_cloud, "gcp": google_cloud}


@pytest.fixture(scope="module")
def vault(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Vault]:
    with start_vault(tmp_path_factory.mktemp("certificates")) as vault:
        yield vault


@pytest.fixture(autouse=True)
def _skip_rsa_validation(monkeypatch: pytest.MonkeyPatch) -> None:
    """Validating a key costs a hundred times as much as a signature."""
    load = partial(load_pem_private_key, unsafe_skip_rsa_key_validation=True)
    monkeypatch.setattr("jwt.algorithms.load_pem_private_key", load)


async def run_history(plugin: str, seed: int, product: Product, *, is_impaired: bool) -> History:
    with keys_made_before(different=100), CLOUDS[HISTORIES[plugin].type]() as cloud:
        history = HISTORIES[plugin](seed, product, cloud, is_impaired=is_impaired)
        await history.run()
    return history


async def check_holdfast(plugin: str, seed: int, *, is_impaired: bool) -> History:
    async with start_holdfast() as holdfast:
        history = await run_history(plugin, seed, holdfast, is_impaired=is_impaired)
        obligations = (await holdfast.node.ask("read", "sys/leases/obligations"))["items"]
        history.log(f"obligations: {obligations}")
        assert all(item["state"] == "left_in_place" for item in obligations), "a removal never ends"
        history.check_cloud(str(obligations))
    return history


@pytest.mark.vault_mode(True)
@pytest.mark.parametrize(("seed", "plugin"), CASES)
async def test_verdicts_and_final_state_match_vault(seed: int, plugin: str, vault: Vault) -> None:
    expected = await run_history(plugin, seed, vault, is_impaired=False)
    actual = await check_holdfast(plugin, seed, is_impaired=False)
    for number, (ours, vaults) in enumerate(zip(actual.verdicts, expected.verdicts, strict=True), 1):
        assert ours == vaults, f"verdict {number} is {ours}, but Vault's is {vaults}"


@pytest.mark.parametrize(
    ("seed", "plugin"),
    [pytest.param(seed, plugin, marks=pytest.mark.vault_mode(seed % 2 == 0)) for seed, plugin in CASES],
)
async def test_impaired_cloud_is_left_with_nothing_unreported(seed: int, plugin: str) -> None:
    await check_holdfast(plugin, seed, is_impaired=True)
