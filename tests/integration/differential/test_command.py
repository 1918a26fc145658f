"""Vault's command against Vault, compared with `holdfast-vault` against Holdfast."""

from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.command_comparison import corpus, known
from support.command_comparison.differences import find_differences
from support.command_comparison.runs import start_products
from support.servers.vault_server import vault_command

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.timeout(2400)]


@pytest.fixture(scope="module")
def commands() -> dict[str, list[str]]:
    return dict(corpus.list_commands(vault_command()))


def test_every_command_and_flag_is_compared_or_declared(commands: dict[str, list[str]]) -> None:
    assert list(known.find_uncovered(commands)) == []


def test_every_difference_is_declared(commands: dict[str, list[str]], tmp_path: Path) -> None:
    cases = [*corpus.generate(commands), *corpus.SCRIPTS]
    with start_products(tmp_path) as (vault, holdfast), ThreadPoolExecutor() as pool:
        running = pool.submit(vault.observe, cases)
        ours = holdfast.observe(cases)
        theirs = running.result()
    undeclared = [
        f"{name}: {difference}"
        for name in theirs
        for difference in find_differences(theirs[name], ours[name])
        if known.explain(name, difference) is None
    ]
    assert not undeclared, "\n".join(undeclared)
