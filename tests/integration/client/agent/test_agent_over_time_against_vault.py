"""Generated configurations with one broken input, under both agents and `holdfast run`: `make compare-agents`."""

import itertools
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import pytest
from support.processes.running import running_cluster
from support.seeds import select_seeds
from support.servers.postgres import postgres
from support.vault.agent_comparison import FAULTS, ROTATED, Trial, generate

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive, pytest.mark.requires("vault")]

SEEDS = select_seeds(1)


@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", SEEDS)
def test_other_credentials_keep_working_without_more_reloads(seed: int, tmp_path: Path) -> None:
    """A seed has one configuration for each fault. They run concurrently, because they mostly wait."""
    cases = [generate(seed * len(FAULTS) + offset) for offset in range(len(FAULTS))]
    with postgres() as database, running_cluster(1) as running:
        groups = [
            [Trial(case, program, running, database, tmp_path) for program in ("vault", "holdfast", "run")]
            for case in cases
        ]
        trials = list(itertools.chain(*groups))
        with ThreadPoolExecutor(len(trials)) as threads:
            list(threads.map(Trial.run, trials))
    for group in groups:
        print(f"\n{group[0].case}")
        for trial in group:
            print(f"  {trial.program}: problems {trial.problems}, reloads {trial.reloads}")
    for vault, holdfast, run in groups:
        assert (holdfast.problems, run.problems) == ({}, {}), holdfast.case
        assert not vault.problems, f"the control failed: {vault.case}"
        allowed = {**vault.reloads, holdfast.case.templates.index([ROTATED]): 2}
        assert all(0 < count <= allowed[index] for index, count in holdfast.reloads.items()), holdfast.case


@pytest.mark.timeout(600)
@pytest.mark.parametrize("seed", SEEDS)
def test_unreachable_database_stops_no_other_credential(seed: int, tmp_path: Path) -> None:
    """For `make mutants-agent`. It runs few processes and counts no reloads, so a busy machine gives a verdict too."""
    numbers = range(seed * 3, seed * 3 + 3)
    cases = [generate(number * len(FAULTS) + FAULTS.index("unreachable")) for number in numbers]
    with postgres() as database, running_cluster(1) as running:
        trials = [Trial(case, "holdfast", running, database, tmp_path) for case in cases]
        with ThreadPoolExecutor(len(trials)) as threads:
            list(threads.map(Trial.run, trials))
    for trial in trials:
        assert not trial.problems, trial.case
