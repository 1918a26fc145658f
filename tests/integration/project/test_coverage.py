"""`make coverage` measures the processes of a node, although the tests kill them."""

import os
import subprocess
import sys
from pathlib import Path

import pytest
from support.pytest_plugins.prerequisites import ROOT

pytestmark = pytest.mark.exhaustive

NODE_TEST = """
import subprocess, sys
from support.processes.fork_server import ForkServer
from support.processes.running import configured, running_cluster

def test_node(monkeypatch):
    with ForkServer() as server:
        monkeypatch.setattr("holdfast.client.local.node._spawn", server.spawn)
        with running_cluster(1, configured(workers=1)) as running:
            assert running.cluster.nodes[0].worker_pids

def test_command():
    subprocess.run([sys.executable, "-m", "holdfast.client.cli.main", "version"], env={}, cwd="/", check=True)
"""


def test_coverage_includes_forked_node_worker_and_command(tmp_path: Path) -> None:
    import coverage

    (tmp_path / "test_node.py").write_text(NODE_TEST)
    command = ["make", "-s", "-o", "dev", "coverage", f"VENV={sys.prefix}", "JOBS=1", "ONLY=server/workers/*"]
    command += [f"TESTS={tmp_path}", "TEST_FLAGS=-c pyproject.toml"]
    subprocess.run(command, cwd=ROOT, env=os.environ | {"COVERAGE_FILE": str(tmp_path / "data")}, check=True)
    data = coverage.CoverageData(tmp_path / "data")
    data.read()
    only_in_node = ("server/workers/process.py", "socket.socketpair(")
    only_in_worker = ("server/workers/worker.py", "link = Link(")
    only_in_command = ("client/cli/main.py", "installation.overlap()")
    for file, statement in (only_in_node, only_in_worker, only_in_command):
        lines = (ROOT / file).read_text().splitlines()
        assert any(statement in lines[number - 1] for number in data.lines(str(ROOT / file))), file
    data.close()
