"""With the published service configuration, a plain gRPC channel avoids a sealed node."""

from collections.abc import Iterator
from pathlib import Path

import grpc
import pytest
from support.processes.running import Running

from holdfast.proto.v1 import kv_pb2, kv_pb2_grpc

SERVICE_CONFIG = Path(__file__).resolve().parents[3] / "examples/service-config.json"


@pytest.fixture
def sealed_address(running: Running) -> Iterator[str]:
    leader = running.cluster.wait_serving()
    follower = next(node for node in running.cluster.nodes if node is not leader)
    with running.client(follower.api_address) as client:
        client.sys.seal()
    yield follower.api_address
    running.unseal(follower)


def test_no_call_reaches_a_sealed_node(running: Running, sealed_address: str) -> None:
    """Writes have no retry policy, so one that reached the sealed node would fail."""
    addresses = sorted(running.cluster.addresses, key=lambda address: address != sealed_address)
    credentials = grpc.ssl_channel_credentials(running.cluster.ca_file.read_bytes())
    options = [("grpc.service_config", SERVICE_CONFIG.read_text()), ("grpc.default_authority", "127.0.0.1")]
    metadata = (("x-holdfast-token", running.config().token),)
    with grpc.secure_channel("ipv4:" + ",".join(addresses), credentials, options) as channel:
        kv = kv_pb2_grpc.KvServiceStub(channel)
        for version in range(1, 31):
            kv.Put(kv_pb2.PutRequest(path="balanced", data=b'{"a": 1}'), metadata=metadata, timeout=30)
            secret = kv.Get(kv_pb2.GetRequest(path="balanced"), metadata=metadata, timeout=30)
            assert secret.metadata.version == version
