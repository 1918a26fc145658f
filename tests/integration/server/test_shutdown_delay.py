"""A stopping node fails its health checks and keeps serving, so that load balancers can move its clients."""

import contextlib
import http.client
import json
import os
import signal
import ssl

import pytest
from support.processes.running import configured, eventually, running_cluster

from holdfast.client.operator_results import HealthState


@pytest.mark.parametrize("workers", [0, pytest.param(1, marks=[pytest.mark.slow, pytest.mark.exhaustive])])
def test_a_stopping_node_fails_health_checks_serves_and_ends_keep_alive(workers: int) -> None:
    with running_cluster(1, configured(shutdown_delay="5m", workers=workers)) as running, running.client() as client:
        (node,) = running.cluster.nodes
        context = ssl.create_default_context(cafile=running.cluster.ca_file)
        connection = http.client.HTTPSConnection(node.api_address, context=context, timeout=60)

        def send(method: str, path: str, body: object = None) -> tuple[int, bool]:
            connection.request(method, f"/v1/{path}", body and json.dumps(body), {"X-Vault-Token": running.token})
            with connection.getresponse() as response:
                response.read()
                return response.status, response.will_close

        with contextlib.closing(connection):
            assert send("GET", "sys/health?standbyok=true") == (200, False)
            node.signal(signal.SIGTERM)
            eventually(lambda: client.sys.health().state is HealthState.STOPPING, "the node is stopping")
            eventually(lambda: send("GET", "sys/health?standbyok=true") == (503, True), "keep-alive ends")
            assert send("POST", "secret/data/a", {"data": {"value": 1}}) == (200, True)
            for pid in node.worker_pids:  # the replacement ends keep-alive too
                os.kill(pid, signal.SIGKILL)
                eventually(lambda: running.metric(node, "holdfast_worker_restarts_total") == 1, "the worker is gone")
                running.cluster.wait_for_workers()
                eventually(lambda: send("GET", "secret/data/a") == (200, True), "keep-alive ends again", 20)
        assert client.kv.get("a").data == {"value": 1}


@pytest.mark.slow
@pytest.mark.exhaustive
@pytest.mark.parametrize(("delay", "is_sealed"), [("0.2s", False), ("5m", True)])
def test_a_node_exits_after_the_delay_or_at_once_if_it_is_sealed(delay: str, is_sealed: bool) -> None:
    with running_cluster(1, configured(shutdown_delay=delay)) as running, running.client() as client:
        if is_sealed:
            client.sys.seal()
        assert running.cluster.nodes[0].stop(timeout_s=60) == 0


@pytest.mark.slow
@pytest.mark.exhaustive
def test_another_node_passes_the_health_check_of_the_leader_during_the_delay() -> None:
    with running_cluster(3, configured(shutdown_delay="5m")) as running:
        leader = eventually(running.cluster.leader, "a node leads")
        leader.signal(signal.SIGTERM)
        successor = eventually(lambda: (node := running.cluster.leader()) is not leader and node, "another node leads")
        with running.client(successor.api_address) as client:
            assert client.sys.health().state is HealthState.ACTIVE
        with running.client(leader.api_address) as client:
            assert client.kv.put("a", {"value": 1}).version == 1
