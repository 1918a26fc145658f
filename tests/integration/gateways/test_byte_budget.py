"""Drives each limit on bytes with the largest allowed items, on a real node with its default limits."""

import contextlib
import itertools
import json
import os
import re
import signal
import socket
import ssl
from collections.abc import Iterator
from pathlib import Path
from typing import NamedTuple

import h2.connection
import h2.events
import h2.settings
import pytest
import yaml
from support.processes.running import Running, configured, eventually, running_cluster

from holdfast.client.local.node import LocalNode
from holdfast.core.watch import WATCHED_MAX
from holdfast.gateways.common.limits import BATCH_GET_MAX, RECEIVED_BYTES_MAX, UNTAKEN_BYTES_MAX
from holdfast.gateways.grpc.frames import frame
from holdfast.proto.v1 import kv_pb2 as pb

pytestmark = pytest.mark.slow

CHART_VALUES = Path(__file__).parents[3] / "packaging/helm/holdfast/values.yaml"
SECRET = {"value": "x" * (2**20 - 100)}
KV = "/holdfast.v1.KvService/"
ROUNDS_MAX = 100


class Load(NamedTuple):
    """at_once: the calls of one connection. Connections are added until a limit is reached."""

    path: str
    at_once: int
    body: bytes = b""
    is_complete: bool = True


def grpc_load(method: str, at_once: int, message) -> Load:
    return Load(KV + method, at_once, frame(message.SerializeToString()))


LONG_PATHS = [f"{'a' * 500}/{'b' * 490}/{number}" for number in range(WATCHED_MAX)]
LOADS = {
    "HTTP reads": Load("/v1/secret/data/large", 450),
    "gRPC reads": grpc_load("Get", 1000, pb.GetRequest(path="large")),
    "Azure reads": Load("/secrets/large?api-version=7.4", 450),
    "batches": grpc_load("BatchGet", 20, pb.BatchGetRequest(requests=[pb.GetRequest(path="large")] * BATCH_GET_MAX)),
    "partial bodies": Load("/v1/secret/data/new", 25, bytes(RECEIVED_BYTES_MAX - 1), is_complete=False),
    "HTTP writes": Load("/v1/secret/data/new", 130, json.dumps({"data": SECRET}).encode()),
    "gRPC writes": grpc_load("Put", 130, pb.PutRequest(path="new", data=json.dumps(SECRET).encode())),
    "watches": grpc_load("Watch", 50, pb.WatchRequest(folders=LONG_PATHS)),
}
CASES = [
    pytest.param(name, workers, marks=() if (name, workers) == ("HTTP reads", 0) else pytest.mark.exhaustive)
    for name, workers in itertools.product(LOADS, (0, 2))
]


@contextlib.contextmanager
def stalled_calls(running: Running, load: Load, token: str) -> Iterator[None]:
    """Start calls on a new connection, and wait for their headers. Only a watch accepts a response body."""
    context = ssl.create_default_context(cafile=running.cluster.ca_file)
    context.set_alpn_protocols(["h2"])
    client = h2.connection.H2Connection()
    client.initiate_connection()
    if load.path == KV + "Watch":
        client.increment_flow_control_window(2**30)
    else:
        client.update_settings({h2.settings.SettingCodes.INITIAL_WINDOW_SIZE: 0})
    headers = [
        (":method", "POST" if load.body else "GET"),
        (":scheme", "https"),
        (":authority", "localhost"),
        (":path", load.path),
        ("x-holdfast-token", token) if load.path.startswith(KV) else ("authorization", f"Bearer {token}"),
        ("content-type", "application/grpc" if load.path.startswith(KV) else "application/json"),
    ]
    answered = set()
    rejected = set()
    plain = socket.create_connection(("127.0.0.1", running.cluster.nodes[0].api_port), timeout=120)
    with context.wrap_socket(plain, server_hostname="localhost") as connection:

        def exchange() -> None:
            connection.sendall(client.data_to_send())
            data = connection.recv(65536)
            assert data, f"the node closed the connection:\n{running.cluster.nodes[0].log_tail()}"
            for event in client.receive_data(data):
                if isinstance(event, h2.events.ResponseReceived | h2.events.StreamReset):
                    answered.add(event.stream_id)
                if isinstance(event, h2.events.ResponseReceived) and (b":status", b"429") in event.headers:
                    rejected.add(event.stream_id)

        for stream in range(1, 2 * load.at_once, 2):
            client.send_headers(stream, headers, end_stream=not load.body)
            sent = 0
            while sent < len(load.body) and stream not in answered:
                if size := min(client.local_flow_control_window(stream), client.max_outbound_frame_size):
                    is_last = load.is_complete and sent + size >= len(load.body)
                    client.send_data(stream, load.body[sent : sent + size], end_stream=is_last)
                    sent += size
                elif rejected:
                    break  # a rejected body keeps its part of the window until the client reads the error
                else:
                    exchange()
            if rejected:
                break
        connection.sendall(client.data_to_send())
        while load.is_complete and len(answered) < load.at_once and not (load.body and rejected):
            exchange()
        yield


def peak_bytes(node: LocalNode) -> int:
    """Return the sum of the peak memory of a node's processes."""
    statuses = "".join(Path(f"/proc/{pid}/status").read_text() for pid in (node.pid, *node.worker_pids))
    return sum(map(int, re.findall(r"VmHWM:\s+(\d+)", statuses))) * 1024


def read_limits(running: Running, kind: str) -> dict[str, float]:
    """Return a metric of each limit on bytes."""
    pattern = rf'(?m)^holdfast_limit_{kind}{{limit="(\w+_bytes)"}} (\S+)'
    values = {name: float(value) for name, value in re.findall(pattern, running.metrics(running.cluster.nodes[0]))}
    assert "client_bytes" in values
    return values


def wait_until_released(running: Running) -> None:
    eventually(lambda: not any(read_limits(running, "in_use").values()), "all bytes are released")


@pytest.mark.parametrize(("name", "workers"), CASES)
def test_a_node_at_a_limit_fits_the_chart_and_serves_a_quiet_client(name: str, workers: int) -> None:
    memory_limit = int(yaml.safe_load(CHART_VALUES.read_text())["resources"]["limits"]["memory"].removesuffix("Gi"))
    with running_cluster(1, configured(workers=workers)) as running, running.client(timeout_s=60) as quiet:
        (node,) = running.cluster.nodes
        worker_pids = node.worker_pids
        capacities = read_limits(running, "capacity")

        def is_loaded() -> bool:
            in_use = read_limits(running, "in_use")
            assert in_use["outgoing_bytes"] <= UNTAKEN_BYTES_MAX
            assert node.worker_pids == worker_pids, node.log_tail()
            assert peak_bytes(node) < memory_limit * 2**30
            return any(in_use[limit] > capacities[limit] / 2 for limit in in_use)

        quiet.kv.put("large", SECRET)
        token = quiet.logical.write("auth/token/create", {}).auth["client_token"]
        with contextlib.ExitStack() as stack:
            for _ in range(ROUNDS_MAX):
                stack.enter_context(stalled_calls(running, LOADS[name], token))
                if not (is_loaded() and any(read_limits(running, "reached_total").values())):
                    continue
                assert quiet.kv.get("large").data == SECRET
                quiet.kv.put("quiet", SECRET)
                if is_loaded():  # otherwise the stalled calls have timed out, and the quiet client has shown nothing
                    break
            else:
                pytest.fail("the node did not stay at a limit")
            with running.client(token=token, timeout_s=60) as heavy:
                assert not heavy.sys.seal_status().sealed
                heavy.logical.write("auth/token/revoke-self", {})
        wait_until_released(running)


@pytest.mark.exhaustive
def test_bytes_are_released_after_a_disconnect_a_crash_and_a_seal() -> None:
    with running_cluster(1, configured(workers=1)) as running, running.client(timeout_s=60) as client:
        (node,) = running.cluster.nodes
        client.kv.put("large", SECRET)
        with contextlib.ExitStack() as stack:
            for interrupt in (stack.close, lambda: os.kill(node.worker_pids[0], signal.SIGKILL), client.sys.seal):
                running.cluster.wait_for_workers()
                for name in sorted(LOADS.keys() - {"batches"}):
                    stack.enter_context(stalled_calls(running, LOADS[name]._replace(at_once=2), running.token))
                assert read_limits(running, "in_use")["client_bytes"]
                interrupt()
                wait_until_released(running)
