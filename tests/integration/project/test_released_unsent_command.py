"""The current `unsent` commands work at a cluster that runs 0.8.0, which rejects their newer parameters."""

from pathlib import Path
from unittest import mock

import pytest
from support.processes.command import commands
from support.processes.running import running_cluster
from support.released import install

from holdfast.client.cli.app import App

pytestmark = pytest.mark.slow

UNSENT = "operator replication unsent"


def test_released_commands_work_and_new_flags_ask_for_an_upgrade(tmp_path: Path) -> None:
    with running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.8.0")) as running:
        environment = {
            "HOLDFAST_ADDR": running.cluster.nodes[0].api_address,
            "HOLDFAST_CACERT": str(running.cluster.ca_file),
            "HOLDFAST_TOKEN": running.token,
        }
        holdfast = commands(environment, tmp_path)
        assert "No unsent changes." in holdfast(f"{UNSENT} list").out
        for flags in ("", "-force secret/db"):
            assert "Changes re-applied: 0." in holdfast(f"{UNSENT} apply -yes {flags}").out
        assert "there is no unsent secret" in holdfast(f"{UNSENT} read secret/db", code=2).err
        for line in ("apply -dry-run", f"apply -yes -force -id={'a' * 12}", f"read -id={'a' * 12}"):
            assert "runs an older version" in holdfast(f"{UNSENT} {line}", code=2).err

        # With many changes a request takes seconds, and each attempt at another node would start again.
        with mock.patch.object(App, "client", autospec=True, side_effect=App.client) as create_client:
            for line in ("list", "apply -yes"):
                holdfast(f"{UNSENT} {line} -timeout=45s")
        assert {call.kwargs.get("attempt_timeout_s") for call in create_client.call_args_list} == {45}
