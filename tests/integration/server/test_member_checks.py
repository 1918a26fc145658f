"""Real nodes report their links, certificates and backup target, and move their clients when they are not ready."""

import http.client
import shutil
import signal
import ssl
import time
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager
from datetime import UTC, datetime, timedelta
from pathlib import Path

import pytest
import yaml
from support.processes.running import Running, configure, configured, eventually, running_cluster

from holdfast.client.local.node import LocalNode
from holdfast.server.certificates import pki
from holdfast.server.diagnose.report import diagnose

pytestmark = pytest.mark.slow


@contextmanager
def kept_connection(running: Running) -> Iterator[Callable[[str], tuple[int, bool]]]:
    """Yield a function that reads a path at the first node, and returns the status and whether the connection ends."""
    context = ssl.create_default_context(cafile=running.cluster.ca_file)
    address = running.cluster.nodes[0].api_address
    with closing(http.client.HTTPSConnection(address, context=context, timeout=60)) as connection:

        def get(path: str) -> tuple[int, bool]:
            connection.request("GET", f"/v1/{path}", headers={"X-Vault-Token": running.token})
            with connection.getresponse() as response:
                response.read()
                return response.status, response.will_close

        yield get


def find_results(node: LocalNode) -> dict[str, str]:
    return {finding.check: finding.result for finding in diagnose(node.config_file, now_s=time.time)}


def test_unusable_backup_target_is_only_reported_but_a_seal_closes_connections(tmp_path: Path) -> None:
    (tmp_path / "file").touch()
    snapshots = {"target": str(tmp_path / "file" / "backups")}
    with running_cluster(1, configured(snapshots=snapshots)) as running, kept_connection(running) as get:
        (node,) = running.cluster.nodes
        eventually(lambda: "snapshots.target" in running.seal_status(node).next_step, "status names the target")
        eventually(lambda: find_results(node).get("node.backup_target") == "fail", "diagnose names the target")
        eventually(lambda: get("sys/health") == (200, False), "the node is ready")
        with running.client() as client:
            client.sys.seal()
        eventually(lambda: get("sys/mounts") == (503, True), "the connection ends")
        running.unseal(node)
        eventually(lambda: get("sys/mounts") == (200, False), "connections stay open again")


@pytest.mark.exhaustive
def test_worker_of_an_unready_node_closes_connections(tmp_path: Path) -> None:
    logs = tmp_path / "logs"
    logs.mkdir()
    with running_cluster(1, configured(workers=1)) as running, kept_connection(running) as get:
        with running.client() as client:
            client.logical.write("sys/audit/file", {"type": "file", "options": {"file_path": f"{logs}/audit.log"}})
            client.kv.put("a", {"value": 1})
        eventually(lambda: get("secret/data/a") == (200, False), "the worker serves")
        shutil.rmtree(logs)
        eventually(lambda: get("secret/data/a")[1], "the connection ends")
        logs.mkdir()
        eventually(lambda: get("secret/data/a") == (200, False), "connections stay open again")


@pytest.mark.exhaustive
def test_expired_certificate_is_reported_until_it_is_renewed_and_the_node_stays_ready() -> None:
    with running_cluster(1) as running, kept_connection(running) as get:
        (node,) = running.cluster.nodes
        eventually(lambda: get("sys/health") == (200, False), "the node is ready")

        def is_reported() -> bool:
            unverified = ssl._create_unverified_context()
            with urllib.request.urlopen(f"https://{node.api_address}/v1/sys/seal-status", context=unverified) as status:
                return b"api_certificate" in status.read()

        issued = datetime.now(UTC) - timedelta(days=1, seconds=-20)
        pki.renew_node(running.cluster.certs_dir, node.node_id, days=1, now=issued)
        node.signal(signal.SIGHUP)
        eventually(is_reported, "the expiry is reported", 90, every_s=0.5)
        assert get("sys/health") == (200, False)
        pki.renew_node(running.cluster.certs_dir, node.node_id)
        node.signal(signal.SIGHUP)
        eventually(lambda: not is_reported(), "the report ends")


@pytest.mark.exhaustive
def test_diagnose_names_a_lost_member_without_the_member_list_or_the_advertised_address() -> None:
    with running_cluster(2) as running:
        node, other = running.cluster.nodes
        config = yaml.safe_load(node.config_file.read_text())
        del config["cluster"]["initial_members"]  # as on a node that joined
        configure(node, cluster=config["cluster"])
        eventually(lambda: find_results(node).get("peer.node-2.link") == "pass", "the link passes")
        other.kill()
        eventually(lambda: not running.seal_status(node).leader_id, "the node is alone")
        configure(node, api=config["api"] | {"advertise": other.api_address})
        expected = {"peer.node-2.link": "fail", "seal.identity": "warn"}
        eventually(lambda: expected.items() <= find_results(node).items(), "the link fails")
