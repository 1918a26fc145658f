"""A flood of expensive unauthenticated requests, on every protocol, at the nodes under test."""

import http.client
import json
import threading
from collections import Counter
from collections.abc import Callable, Iterator, Mapping
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import dataclass, field
from datetime import UTC, datetime
from pathlib import Path

import grpc

from holdfast.chaos.history import NEMESIS
from holdfast.chaos.nemesis.contract import FaultError, Injection, fault
from holdfast.chaos.nemesis.targets import Target, resolve
from holdfast.chaos.world import World
from holdfast.common.aws_signing import sign_with_token
from holdfast.common.tls import client_context
from holdfast.proto.v1 import logical_pb2

REQUESTS_MAX = 2000
"""How many requests one client sends at most. A timeline heals the fault well before that."""

PAUSE_S = 0.02
TIMEOUT_S = 20.0

LOGIN_MOUNT = "flood"

NO_RESPONSE = "no response"
_MISSED = frozenset({NO_RESPONSE, "404", "405", "501", "UNIMPLEMENTED", "NOT_FOUND"})
"""The outcomes, such as an unknown path, that do not prove that a flood request reached its intended handler."""

Send = Callable[[int], str]
"""Sends the request with this sequence number; returns the response's status, or NO_RESPONSE."""


@dataclass(frozen=True)
class HttpRequest:
    """A request that is sent on a new TLS connection each time. `{}` in the path is its sequence number."""

    method: str
    path: str
    body: bytes
    headers: Mapping[str, str] = field(default_factory=dict)

    @contextmanager
    def client(self, address: str, ca_file: Path) -> Iterator[Send]:
        """Yield a function that sends this request to the node at `address` and returns the response's status."""
        context = client_context(cafile=ca_file)

        def send(number: int) -> str:
            try:
                with closing(http.client.HTTPSConnection(address, timeout=TIMEOUT_S, context=context)) as connection:
                    connection.request(self.method, self.path.format(number), self.body, dict(self.headers))
                    return str(connection.getresponse().status)
            except OSError, http.client.HTTPException:
                return NO_RESPONSE

        yield send


@dataclass(frozen=True)
class GrpcRequest:
    """A unary call with an encoded message."""

    method: str
    message: bytes

    @contextmanager
    def client(self, address: str, ca_file: Path) -> Iterator[Send]:
        """Yield a function that sends this request to the node at `address` and returns the response's status."""
        options = [("grpc.enable_http_proxy", 0), ("grpc.use_local_subchannel_pool", 1)]
        with grpc.secure_channel(address, grpc.ssl_channel_credentials(ca_file.read_bytes()), options) as channel:
            call: grpc.UnaryUnaryMultiCallable[bytes, bytes] = channel.unary_unary(f"/holdfast.v1.{self.method}")

            def send(_number: int) -> str:
                try:
                    call(self.message, timeout=TIMEOUT_S)
                except grpc.RpcError as error:
                    # The client library also reports these two when it has no response.
                    local = error.code() in (grpc.StatusCode.UNAVAILABLE, grpc.StatusCode.DEADLINE_EXCEEDED)
                    return NO_RESPONSE if local else str(error.code().name)
                return "OK"

            yield send


def expensive_requests(now: datetime) -> dict[str, HttpRequest | GrpcRequest]:
    """Return the requests of a flood, by name: logins, and the bodies that are most expensive to parse per byte.

    A node must reject the large bodies without parsing them. The small bodies are just below the limits up to which a
    node parses a request that has no token.
    """
    small_json = b'{"a":[1e1' + b",1e1" * 3999 + b'],"b":"' + b"\\ud83d\\ude00" * 20_000 + b'"}'
    small_form = b"a=%" + b"%41" * 4000 + b"\\" * 240_000
    numbers = b'{"a":"\\ud83d\\ude00","b":[1.10' + b",0" * 520_000 + b"]}"
    containers = b'{"b":[[]' + b",{}" * 345_000 + b"]}"
    names = json.dumps({f"{number:x}": 0 for number in range(100_000)}, separators=(",", ":")).encode()
    form = {"Content-Type": "application/x-www-form-urlencoded"}
    aws = {
        "X-Amz-Target": "secretsmanager.PutSecretValue",
        "X-Amz-Date": f"{now:%Y%m%dT%H%M%SZ}",
        "Content-Type": "application/x-amz-json-1.1",
        "Authorization": f"AWS4-HMAC-SHA256 Credential={'A' * 20}/{now:%Y%m%d}/us-east-1/secretsmanager/aws4_request, "
        f"SignedHeaders=host;x-amz-date;x-amz-target, Signature={'0' * 64}",
    }
    tag_keys = b'{"SecretId":"a","TagKeys":[%b]}' % b",".join(b'"%x"' % number for number in range(250_000))
    azure = {"Authorization": "Bearer hfs.invalid", "Content-Type": "application/json"}
    execute = logical_pb2.ExecuteRequest(operation=logical_pb2.OPERATION_WRITE, path="secret/data/x", data=numbers)
    login = f"/v1/auth/{LOGIN_MOUNT}/login/user-{{}}"  # a new name each time, so that no lockout applies
    grpc_login = logical_pb2.ExecuteRequest(
        operation=logical_pb2.OPERATION_WRITE, path=f"auth/{LOGIN_MOUNT}/login/user", data=small_json
    )
    return {
        "vault: small JSON login": HttpRequest("POST", login, small_json),
        "azure: small login form": HttpRequest("POST", "/adfs/oauth2/token", small_form, form),
        "grpc: small JSON login": GrpcRequest("LogicalService/Execute", grpc_login.SerializeToString()),
        "vault: JSON numbers": HttpRequest("POST", "/v1/secret/data/x", numbers),
        "vault: JSON containers, invalid token": HttpRequest(
            "POST", "/v1/secret/data/x", containers, {"X-Vault-Token": "hfs.invalid"}
        ),
        "vault: login with many parameters": HttpRequest("POST", login, names),
        "vault: password login": HttpRequest("POST", login, b'{"password":"wrong"}'),
        "vault: form": HttpRequest("POST", "/v1/secret/data/x", b"a=" + b"%41" * 345_000, form),
        "aws: invalid signature": HttpRequest("POST", "/", numbers, aws),
        "aws: tag keys, invented session token": HttpRequest(
            "POST", "/", tag_keys, sign_with_token("UntagResource", tag_keys, "invented", now)
        ),
        "azure: login form": HttpRequest("POST", "/adfs/oauth2/token", b"a=" + b"%" * 2_000_000, form),
        "azure: JSON numbers, invalid token": HttpRequest("PUT", "/secrets/x?api-version=7.4", numbers, azure),
        "grpc: JSON numbers": GrpcRequest("LogicalService/Execute", execute.SerializeToString()),
        "grpc: empty batch entries": GrpcRequest("KvService/BatchGet", b"\x0a\x00" * 520_000),
    }


def enable_logins(world: World) -> None:
    """A step before `flood`: enable the auth method whose password hashing the flood loads."""
    with world.cluster.client() as client:
        client.logical.write(f"sys/auth/{LOGIN_MOUNT}", {"type": "userpass"})


@fault("flood {target} with unauthenticated requests")
def flood(world: World, target: Target, *, verify: bool = True) -> Injection:
    """For each target and each of `expensive_requests`, one client sends that request repeatedly. Healing records the
    responses in the history and, with `verify`, raises FaultError if a kind of request never reached its handler."""
    targets, start, stop = resolve(world, target), threading.Event(), threading.Event()
    requests = expensive_requests(datetime.fromtimestamp(world.clock.wall_s(), UTC))
    outcomes: dict[str, list[str]] = {name: [] for name in requests}

    def repeat(client: AbstractContextManager[Send], statuses: list[str]) -> None:
        start.wait()  # so that the load begins when the history says so
        with client as send:
            for number in range(REQUESTS_MAX):
                statuses.append(send(number))
                if stop.wait(PAUSE_S):
                    return

    threads = [
        threading.Thread(
            target=repeat,
            args=(request.client(world.cluster.nodes[node_id].api_address, world.cluster.ca_file), outcomes[name]),
            name=f"flood-{node_id}",
            daemon=True,
        )
        for node_id in targets
        for name, request in requests.items()
    ]
    for thread in threads:
        thread.start()
    start.set()

    def heal() -> None:
        stop.set()
        for thread in threads:
            thread.join()
        counts = {name: dict(Counter(statuses)) for name, statuses in outcomes.items()}
        world.history.note(NEMESIS, "responses", details=counts)
        missed = {name: statuses for name, statuses in counts.items() if statuses.keys() <= _MISSED}
        if verify and missed:
            raise FaultError(f"these requests of the flood never reached their handlers: {missed}")

    return Injection(targets, heal, {"clients": len(threads)})
