"""Each test gets a Vault server of its own."""

import pytest
from support.servers.vault_server import vault_server

from holdfast.client.local import node as local_node


@pytest.mark.exhaustive
def test_port_of_a_running_server_is_not_offered_again(monkeypatch: pytest.MonkeyPatch) -> None:
    with vault_server() as vault:
        monkeypatch.setattr(local_node, "PORTS", [int(vault.address.rpartition(":")[2])])
        with pytest.raises(local_node.LocalClusterError, match="are free"):
            local_node.free_ports(1)
