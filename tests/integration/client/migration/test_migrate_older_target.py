"""`holdfast migrate vault` into a cluster that lacks an option which the copy would set."""

import pytest
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster
from support.released import install
from support.servers.vault_server import vault_server

pytestmark = [pytest.mark.slow, pytest.mark.exhaustive]


@pytest.mark.parametrize("is_upgraded", [False, True])
def test_local_auth_mount_is_copied_with_a_note_below_level_6(is_upgraded: bool) -> None:
    with vault_server() as vault, running_cluster(1, lambda cluster: install(cluster.nodes[0], "0.6.0")) as running:
        if is_upgraded:
            (node,) = running.cluster.nodes
            install(node, None)
            running.kill_and_start()
            eventually(lambda: running.unseal(node) or True, "the node is unsealed")
            running.cluster.wait_serving()
        vault.client.sys.enable_auth_method("userpass", local=True)
        holdfast = Holdfast(running, **vault.environment)
        assert "it lacks local_aliases=true" in holdfast("migrate vault")
        assert holdfast("read -field=local sys/auth/userpass") == "true"
