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
