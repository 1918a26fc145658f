"""`diagnose -config` reaches the nodes directly, as they reach each other."""

import time
from pathlib import Path

import pytest
from support.fakes.fake_server import three_nodes
from support.network.connect_proxy import connect_proxy

from holdfast.server.diagnose.node_status import ask


def test_status_query_ignores_the_proxy_of_the_shell(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    with three_nodes(tmp_path / "ca") as nodes, connect_proxy({}) as proxy:
        node = nodes[0]
        proxy.routes[node.address] = int(node.address.rpartition(":")[2])
        for name in ("grpc_proxy", "https_proxy", "no_grpc_proxy", "no_proxy"):
            monkeypatch.delenv(name, raising=False)
        monkeypatch.setenv("http_proxy", proxy.url)
        status = ask(node.address, ca_file=node.ca_file, now_s=time.time, timeout_s=60)
    assert status.problem == ""
    assert proxy.targets == []
