"""Disks that fill simultaneously stop no node. Requests that need space are rejected, and others are served."""

import os
import subprocess
import sys
from pathlib import Path

import pytest

from holdfast.chaos.hosts import sandbox

pytestmark = [pytest.mark.slow, pytest.mark.requires("namespaces", "ip")]

SCRIPT = """
import os, secrets, sys, time
from pathlib import Path
from support.processes.chaos_world import loopback_world
from support.processes.running import Running, eventually
from holdfast.chaos.nemesis.disks import size_limited_disks
from holdfast.client import errors

def leave(node, free_bytes):
    disk = os.statvfs(node.data_dir)
    with (node.data_dir / "filling").open("wb") as file:
        os.posix_fallocate(file.fileno(), 0, disk.f_bavail * disk.f_frsize - free_bytes)

with loopback_world(Path(sys.argv[1]), 3, size_limited_disks(224), capabilities=frozenset({"mounts"})) as world:
    nodes = list(world.cluster.nodes.values())
    with world.cluster.client() as client:
        client.kv.put("kept", {"value": 1})
        client.kv.put("old", {"value": 1})
        for node in nodes:
            leave(node, 80 << 20)  # a quarter, 56 MiB, is the reserve
        running = Running(world.cluster, (), "")
        for node in nodes:
            eventually(lambda: running.metric(node, "holdfast_disk_room_bytes") < 25 << 20, "the node has looked")
        refused = None
        for number in range(400):
            try:
                client.kv.put(f"big/{number % 20}", {"value": secrets.token_hex(200_000)})
            except errors.NoSpace as error:
                refused = error
                break
        assert refused is not None, "writes were taken until the end"
        assert "Free disk space" in refused.message
        assert client.kv.get("kept").data == {"value": 1}
        client.kv.delete("old")
        client.kv.destroy("kept", [1])
        assert all(node.running for node in nodes)
        for node in nodes:
            (node.data_dir / "filling").unlink()
        eventually(lambda: client.kv.put("after", {"value": 1}), "writes are taken when there is room")
        assert all(node.running for node in nodes)
print("done")
"""


def test_simultaneously_full_disks_stop_no_node(tmp_path: Path) -> None:
    done = subprocess.run(
        sandbox.command([sys.executable, "-c", SCRIPT, str(tmp_path)]),
        env={**os.environ, "PYTHONPATH": os.pathsep.join(sys.path)},
        capture_output=True,
        text=True,
        timeout=280,
    )
    assert done.stdout.strip() == "done", done.stderr[-3000:]
