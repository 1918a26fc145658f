"""The client count in a cluster of processes."""

import pytest
from support.processes.running import configured, eventually, running_cluster
from support.vault.vault_snapshots import Api


@pytest.mark.slow
def test_clients_of_all_nodes_and_workers_are_counted() -> None:
    with running_cluster(3, configured(workers=1)) as running:
        cluster = running.cluster
        nodes = [Api(f"https://{node.api_address}", running.token, cluster.ca_file) for node in cluster.nodes]
        api = nodes[0]
        api.write("sys/policies/acl/reader", policy='path "secret/*" { capabilities = ["read"] }')
        api.write("secret/data/a", data={"key": "value"})
        api.write("sys/internal/counters/config", enabled="enable")

        def read_as(policy: str, node: Api) -> None:
            token = api.write("auth/token/create", policies=["reader", policy])["auth"]["client_token"]
            node.read("secret/data/a", token=token)

        def counted() -> int:
            return int(api.read("sys/internal/counters/activity/monthly")["clients"])

        for number, node in enumerate(nodes):
            read_as("shared", node)
            read_as(f"own-{number}", node)
        eventually(lambda: counted() == 4, "each client is counted once")
        read_as("last", nodes[2])
        cluster.nodes[2].stop()
        cluster.wait_serving()
        assert counted() == 5, "a node sends its clients before it stops"
        for node in nodes:
            node.close()
