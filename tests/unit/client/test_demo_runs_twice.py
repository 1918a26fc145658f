"""A second `make run` reports the running demo and does not affect its nodes."""

import json
import signal
import socket
from pathlib import Path

import pytest
from click.testing import CliRunner

from holdfast.client import demo
from holdfast.client.local import cluster as local
from holdfast.client.local import node as local_node


def test_running_demo_is_not_started_twice(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.delattr(local_node, "_spawn")
    monkeypatch.setattr(signal, "signal", lambda *_: None)  # it would leak into other tests
    with socket.create_server(("127.0.0.1", 0)) as taken:
        port = taken.getsockname()[1]
        node = {"node_id": "node-1", "api_port": port, "cluster_port": port, "metrics_port": port}
        (tmp_path / local.MANIFEST).write_text(json.dumps({"nodes": [node]}))
        done = CliRunner().invoke(demo.main, [f"--directory={tmp_path}"])
    assert done.exit_code == 1
    assert f"port {port} is in use" in done.stderr
    assert f"{tmp_path}/env.sh" in done.stderr


def test_existing_demo_keeps_its_mode(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    def interrupt(_cluster: local.LocalCluster) -> None:
        raise KeyboardInterrupt

    monkeypatch.setattr(local.LocalCluster, "start", interrupt)
    monkeypatch.setattr(signal, "signal", lambda *_: None)  # it would leak into other tests
    monkeypatch.setattr(local_node.LocalNode, "taken_port", lambda _node: None)
    node = {"node_id": "node-1", "api_port": 1, "cluster_port": 2, "metrics_port": 3}
    (tmp_path / local.MANIFEST).write_text(json.dumps({"nodes": [node]}))
    config = tmp_path / "node-1/node.yaml"
    config.parent.mkdir()
    config.write_text("node_id: node-1\n")
    done = CliRunner().invoke(demo.main, [f"--directory={tmp_path}"])
    assert done.exit_code == 0
    assert "resuming" in done.stdout
    assert config.read_text() == "node_id: node-1\n"
