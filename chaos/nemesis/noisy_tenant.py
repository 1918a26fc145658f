"""A tenant with a valid token that asks for far more RSA keys than the nodes under test can generate."""

import contextlib
import itertools
import threading
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

import grpc

from holdfast.chaos.history import NEMESIS
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World
from holdfast.proto.v1 import logical_pb2

MOUNT = "noisy"

OUTSTANDING = 1200
"""The open requests at each node: more than it has request slots."""

CONNECTIONS = 4
ROUND_REQUESTS = 30
ROUND_S = 0.25
ROUNDS_MAX = 400
"""A timeline heals the fault well before this many rounds."""

TIMEOUT_S = 12.0

_REQUESTS = {
    f"{MOUNT}/issue/web": b'{"common_name":"example.test"}',  # evaluated where it arrives
    f"{MOUNT}-keys/keys/generate/internal": b"{}",  # forwarded to the leader
}


def enable_certificates(world: World) -> None:
    """A step before `noisy_tenant`: set up its mounts and its policy."""
    with world.cluster.client(timeout_s=30.0) as client:
        write = client.logical.write
        write(f"sys/mounts/{MOUNT}", {"type": "pki"})
        write(f"sys/mounts/{MOUNT}-keys", {"type": "pki"})
        write(f"{MOUNT}/root/generate/internal", {"common_name": "Root", "ttl": "48h"})
        write(f"{MOUNT}/roles/web", {"allow_any_name": True, "ttl": "1h"})
        write(f"sys/policies/acl/{MOUNT}", {"policy": f'path "{MOUNT}*" {{ capabilities = ["create", "update"] }}'})


@fault("one tenant overloads {target}")
def noisy_tenant(world: World, target: Target) -> Injection:
    """Healing records the responses, and raises FaultError unless the tenant was both served and told to back off."""
    targets = resolve(world, target)
    with world.cluster.client(timeout_s=30.0) as client:
        token = (client.logical.write("auth/token/create", {"policies": [MOUNT]}).auth or {})["client_token"]
    stop = threading.Event()
    threads = ThreadPoolExecutor(len(targets), "noisy-tenant")
    addresses = [world.cluster.nodes[node_id].api_address for node_id in targets]
    loads = [threads.submit(_overload, address, world.cluster.ca_file, token, stop) for address in addresses]

    def heal() -> None:
        stop.set()
        threads.shutdown()
        statuses = sum((load.result() for load in loads), Counter[str]())
        world.history.note(NEMESIS, "responses", details=statuses)
        if not (statuses["OK"] and statuses["RESOURCE_EXHAUSTED"]):
            raise FaultError(f"the noisy tenant was not both served and rejected: {dict(statuses)}")

    return Injection(targets, heal)


def _overload(address: str, ca_file: Path, token: str, stop: threading.Event) -> Counter[str]:
    """Keep requests open at one node, and count their statuses. Closing the channels cancels the last ones."""
    credentials = grpc.ssl_channel_credentials(ca_file.read_bytes())
    options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
    metadata = (("x-holdfast-token", token),)
    messages = [
        logical_pb2.ExecuteRequest(operation=logical_pb2.OPERATION_WRITE, path=path, data=data).SerializeToString()
        for path, data in _REQUESTS.items()
    ]
    statuses = Counter[str]()
    with contextlib.ExitStack() as stack:
        channels = [stack.enter_context(grpc.secure_channel(address, credentials, options)) for _ in range(CONNECTIONS)]
        methods: list[grpc.UnaryUnaryMultiCallable[bytes, bytes]] = [
            channel.unary_unary("/holdfast.v1.LogicalService/Execute") for channel in channels
        ]
        requests = itertools.cycle(itertools.product(methods, messages))
        calls = (method.future(message, TIMEOUT_S, metadata) for method, message in requests)
        pending = set(itertools.islice(calls, ROUND_REQUESTS))
        for _ in range(ROUNDS_MAX):
            if stop.wait(ROUND_S):
                break
            done = {call for call in pending if call.done()}
            statuses.update(call.code().name for call in done)
            pending -= done
            pending.update(itertools.islice(calls, min(ROUND_REQUESTS, OUTSTANDING - len(pending))))
    return statuses
