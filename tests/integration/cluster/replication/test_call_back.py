"""A primary calls its secondary back over real connections, without disturbing the replication."""

import pytest
import yaml
from support.processes.running import eventually, running_cluster

from holdfast.client.local import LocalCluster
from holdfast.client.local.node import free_ports
from holdfast.client.replication import DR, operation_token

pytestmark = pytest.mark.slow


def test_secondary_with_a_wrong_address_is_warned_and_keeps_following() -> None:
    address = f"127.0.0.1:{free_ports(1)[0]}"

    def advertise_a_closed_port(cluster: LocalCluster) -> None:
        file = cluster.nodes[0].config_file
        settings = yaml.safe_load(file.read_text())
        settings["cluster"]["advertise"] = settings["cluster"]["initial_members"][0]["cluster_address"] = address
        file.write_text(yaml.safe_dump(settings))

    with (
        running_cluster(1) as london,
        running_cluster(1, prepare=advertise_a_closed_port) as paris,
        london.client() as primary,
        paris.client() as secondary,
    ):
        [node] = paris.cluster.nodes
        primary.logical.write(f"{DR}/primary/enable", {})
        token = primary.logical.write(f"{DR}/primary/secondary-token", {"id": "paris"}).data["token"]
        enabled = secondary.logical.write(f"{DR}/secondary/enable", {"token": token})
        eventually(lambda: secondary.logical.read(f"{DR}/status").data["whole"], "the copy has ended")
        authorized = {"dr_operation_token": operation_token(secondary, paris.shares)}
        dry_run = secondary.logical.write(f"{DR}/secondary/promote-dry-run", authorized)

        for response in (enabled, dry_run):
            assert any(f"cannot reach {node.node_id} at {address}" in warning for warning in response.warnings)
        assert dry_run.data["promotable"]
        eventually(
            lambda: primary.logical.read(f"{DR}/status").data["secondaries"][0]["unreachable_nodes"],
            "the primary shows the address",
        )
        assert "primary_trouble" not in node.log_file.read_text()
