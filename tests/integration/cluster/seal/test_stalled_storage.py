"""Real nodes, of which one has a worker, through a stall of all their disks."""

import ssl
import urllib.error
import urllib.request
from contextlib import suppress
from pathlib import Path

import pytest
from support.processes.running import Running, await_serving, configure, eventually, running_cluster, write_probe_secret
from support.pytest_plugins.prerequisites import require

from holdfast.chaos.nemesis.disk_shim import SOURCE, DiskShim
from holdfast.chaos.nemesis.preload import compile_shim, preload
from holdfast.client import errors
from holdfast.client.local import LocalCluster
from holdfast.client.local.node import LocalNode

STALL_MS = 600_000
HTTP_PATHS = ("secret/data/kept", "sys/health?standbyok=true")


def rejects_stale_reads(running: Running, node: LocalNode) -> bool:
    assert not running.seal_status(node).sealed
    with running.client(node.api_address, max_retries=0) as client:
        try:
            client.kv.get("kept", stale=True)
        except errors.NoLeader:
            return True
    return False


def get_stale_http_status(running: Running, node: LocalNode, path: str) -> int:
    headers = {"X-Vault-Token": running.token, "X-Holdfast-Consistency": "stale"}
    request = urllib.request.Request(f"https://{node.api_address}/v1/{path}", headers=headers)
    trusted = ssl.create_default_context(cafile=str(running.cluster.ca_file))
    try:
        response = urllib.request.urlopen(request, context=trusted, timeout=60)
    except urllib.error.HTTPError as error:
        response = error
    with response:
        return response.status


@pytest.mark.slow
def test_nodes_stay_unsealed_but_stop_stale_reads(tmp_path: Path) -> None:
    require("cc")
    disks: list[DiskShim] = []

    def prepare(cluster: LocalCluster) -> None:
        for node in cluster.nodes:
            disks.append(DiskShim(tmp_path / node.node_id, node.data_dir))
            preload(node.environment, compile_shim(SOURCE, tmp_path), disks[-1].variables())
        configure(cluster.nodes[0], workers=1)

    with running_cluster(3, prepare) as running:
        nodes = running.cluster.nodes
        write_probe_secret(running)
        await_serving(running, nodes)
        try:
            for disk in disks:
                disk.set(sync_delay_ms=STALL_MS)
            with running.client(timeout_s=10, max_retries=0) as client, suppress(errors.HoldfastError):
                client.kv.put("stalled", {"value": "unknown"})
            for node in nodes:
                eventually(lambda node=node: rejects_stale_reads(running, node), f"{node.node_id} stops stale reads")
            assert [get_stale_http_status(running, nodes[0], path) for path in HTTP_PATHS] == [503, 503]
        finally:
            for disk in disks:
                disk.set(sync_delay_ms=0)
        await_serving(running, nodes)
        for path in HTTP_PATHS:
            eventually(lambda path=path: get_stale_http_status(running, nodes[0], path) == 200, f"{path} is served")
        assert not any(running.seal_status(node).last_seal_reason for node in nodes)
