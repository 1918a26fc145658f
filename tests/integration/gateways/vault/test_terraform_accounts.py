"""Histories of accounts and removals on a real node, in which Terraform manages a user with an entity."""

from collections.abc import Sequence
from pathlib import Path

import pytest
from support.account_histories.deployments import Served
from support.account_histories.history import History, Step
from support.processes.running import Running, reset_cluster
from support.seeds import select_seeds
from support.servers.postgres import postgres
from support.virtual.owner_logins import METHODS

pytestmark = [
    pytest.mark.slow,
    pytest.mark.recommended_mode,
    pytest.mark.requires("terraform", "terraform-provider-vault", "initdb"),
]

(APPROLE,) = (method for method in METHODS if method.name == "approle")


async def run_history(running: Running, folder: Path, seed: int, steps: Sequence[Step] | int) -> None:
    with postgres() as database:
        deployment = Served(database, running, folder)
        await deployment.mount_database()
        try:
            await History(deployment, APPROLE, seed).run(steps)
        finally:  # its leases can be revoked only while PostgreSQL runs
            await deployment.request(0, "delete", "sys/mounts/database")
            reset_cluster(running)  # the next history uses the same paths and names


async def test_replaced_user_keeps_the_entity_and_an_apply_undoes_no_removal(running: Running, tmp_path: Path) -> None:
    steps = [
        History.terraform_apply,
        History.terraform_replace_user,
        History.remove_managed_person,
        History.terraform_apply,
    ]
    await run_history(running, tmp_path, 1, steps)


@pytest.mark.exhaustive
@pytest.mark.parametrize("seed", select_seeds(3))
async def test_random_history(running: Running, tmp_path: Path, seed: int) -> None:
    await run_history(running, tmp_path, seed, 40)
