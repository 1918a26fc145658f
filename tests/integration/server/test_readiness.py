"""Every health signal of a real node follows an outage of its audit device, and its recovery."""

import http.client
import re
import shutil
import ssl
from contextlib import closing
from pathlib import Path

import grpc
import pytest
from grpc_health.v1 import health_pb2, health_pb2_grpc
from support.processes.command import Holdfast
from support.processes.running import eventually, running_cluster

from holdfast.client import errors

pytestmark = pytest.mark.slow

CHART_LIVENESS = "/healthz?standbycode=200&drsecondarycode=200&uninitcode=200&sealedcode=200&noleadercode=200"
CHART_READINESS = "/healthz?standbycode=200&drsecondarycode=200"


def test_node_that_cannot_audit_is_live_but_not_ready(tmp_path: Path) -> None:
    with running_cluster(1) as running, running.client(max_retries=0) as client:
        (node,) = running.cluster.nodes
        holdfast = Holdfast(running).run

        def get(path: str) -> int:
            address = node.api_address if path.startswith("/v1/") else node.metrics_address
            context = ssl.create_default_context(cafile=running.cluster.ca_file)
            with closing(http.client.HTTPSConnection(address, context=context, timeout=60)) as connection:
                connection.request("GET", path)
                with connection.getresponse() as response:
                    return response.status

        def signals() -> tuple[int, int, bool]:
            credentials = grpc.ssl_channel_credentials(running.cluster.ca_file.read_bytes())
            with grpc.secure_channel(node.api_address, credentials) as channel:
                checked = health_pb2_grpc.HealthStub(channel).Check(health_pb2.HealthCheckRequest(), timeout=60)
            return get("/v1/sys/health?standbyok=true"), get(CHART_READINESS), checked.status == checked.SERVING

        logs = tmp_path / "logs"
        logs.mkdir()
        client.logical.write("sys/audit/file", {"type": "file", "options": {"file_path": f"{logs}/audit.log"}})
        client.kv.put("a", {"value": 1})
        status = holdfast("status -ready")
        assert status.code == 0
        assert re.search(r"Serves Writes +true\nFailure Tolerance +0\nVault Mode +(on|off)", status.out)

        shutil.rmtree(logs)
        with pytest.raises(errors.AuditFailed):
            client.kv.get("a")
        eventually(lambda: signals() == (503, 503, False), "the node is not ready")
        assert (get(CHART_LIVENESS), get("/healthz?sealedcode=204")) == (200, 204)
        assert (get("/v1/sys/health?sealedcode=204"), get("/v1/sys/health?haunhealthycode=200")) == (204, 200)
        health = client.sys.health()
        assert (health.state, health.reason) == ("unavailable", "audit_failed")
        status = holdfast("status")
        assert (status.code, holdfast("status -ready").code) == (0, 2)
        assert "none of its audit devices" in status.out

        logs.mkdir()
        eventually(lambda: signals() == (200, 200, True), "the node is ready again without a request")
        assert client.kv.get("a").data == {"value": 1}
