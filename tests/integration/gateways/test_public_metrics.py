"""A listener with `unauthenticated_metrics_access` serves metrics, and nothing else, without a token."""

import pytest
import requests
import yaml
from support.processes.fork_server import extend_election_timeouts
from support.processes.running import running_cluster

from holdfast.client.local import LocalCluster, free_ports


@pytest.mark.parametrize("workers", [0, pytest.param(1, marks=pytest.mark.slow)])
def test_unauthenticated_metrics_access_is_per_listener(workers: int) -> None:
    (port,) = free_ports(1)

    def add_listener(cluster: LocalCluster) -> None:
        extend_election_timeouts(cluster.nodes)
        config = yaml.safe_load(cluster.nodes[0].config_file.read_text())
        listener = {"bind": f"127.0.0.1:{port}", "tls_disable": True, "unauthenticated_metrics_access": True}
        config["api"]["listeners"], config["workers"] = [listener], workers
        cluster.nodes[0].config_file.write_text(yaml.safe_dump(config))

    with running_cluster(1, add_listener) as running:

        def get(url: str) -> requests.Response:
            return requests.get(url, timeout=60, verify=str(running.cluster.ca_file))

        public = f"http://127.0.0.1:{port}/v1/sys"
        assert "holdfast_build_info" in get(f"{public}/metrics?format=prometheus").text
        assert "Gauges" in get(f"{public}/metrics").json()
        assert get(f"{public}/mounts").status_code == 403
        assert get(f"https://{running.cluster.nodes[0].api_address}/v1/sys/metrics").status_code == 403
