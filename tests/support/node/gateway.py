"""Serves a test's services through the real gateways on loopback. The Vault gateway also works without a socket."""

import contextlib
import json
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from pathlib import Path
from typing import Any

import grpc
import msgspec
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials

from holdfast.cluster.runtime import Runtime
from holdfast.core.request import Request, Response
from holdfast.gateways.asgi import Event
from holdfast.gateways.common.interceptor import Interceptor
from holdfast.gateways.grpc.gateway import GrpcGateway
from holdfast.gateways.grpc.rpc import Rpc
from holdfast.gateways.listener import Listener
from holdfast.gateways.vault.gateway import VaultGateway
from holdfast.proto.errors import Fatal
from holdfast.server.certificates.pki import IssuedFiles, create_ca, issue_node


class Meter:
    """Records the interceptor's metrics."""

    def __init__(self) -> None:
        self.done: list[tuple[str, str]] = []

    def call_done(self, method: str, outcome: str, seconds: float) -> None:
        self.done.append((method, outcome))


class Served(msgspec.Struct, kw_only=True):
    """A handle to a running gateway."""

    listener: Listener
    interceptor: Interceptor
    meter: Meter
    fatal: list[Fatal]
    ca: bytes

    def channel(self, **own: bytes) -> grpc.aio.Channel:
        """Open a grpcio channel. own: the client's private_key and certificate_chain."""
        credentials = grpc.ssl_channel_credentials(self.ca, **own)
        options = [("grpc.use_local_subchannel_pool", 1)]  # do not share connections
        return grpc.aio.secure_channel(f"localhost:{self.listener.port}", credentials, options=options)


@contextlib.asynccontextmanager
async def served(folder: Path, methods: Mapping[str, Rpc], **limits: int) -> AsyncIterator[Served]:
    """Serve methods until the block ends. limits: the interceptor's."""
    ca, files = _certificates(folder)
    meter, fatal = Meter(), list[Fatal]()
    interceptor = Interceptor(meter=meter, runtime=Runtime(on_fatal=fatal.append), **limits)
    listener = Listener(
        GrpcGateway(interceptor, methods),
        address=("127.0.0.1", 0),
        cert_file=files.cert_file,
        key_file=files.key_file,
    )
    await listener.start()
    try:
        yield Served(listener=listener, interceptor=interceptor, meter=meter, fatal=fatal, ca=ca.cert_file.read_bytes())
    finally:
        listener.close()
        await interceptor.drain(5.0)
        await listener.stop()


def _certificates(folder: Path) -> tuple[IssuedFiles, IssuedFiles]:
    folder.chmod(0o700)
    return create_ca(folder, "test"), issue_node(folder, "node-1", ["localhost"], ["127.0.0.1"])


async def vault_json_response(
    handle: Callable[[Request], Awaitable[Response]],
    method: str,
    path: str,
    body: bytes = b"",
    *,
    token: str = "mine",
    namespace: str = "",
) -> tuple[int, Any]:
    """Send a request to the Vault gateway, and return the status and parsed JSON. handle: the core's handler."""
    status, answer = await vault_raw_response(handle, method, path, body, token=token, namespace=namespace)
    return status, json.loads(answer or b"null")


async def vault_raw_response(
    handle: Callable[[Request], Awaitable[Response]],
    method: str,
    path: str,
    body: bytes = b"",
    *,
    token: str = "mine",
    namespace: str = "",
    extra_headers: tuple[tuple[bytes, bytes], ...] = (),
) -> tuple[int, bytes]:
    """Like `vault_json_response`, but return the raw body."""
    sent = list[Event]()

    async def receive() -> Event:
        return {"type": "http.request", "body": body, "more_body": False}

    async def send(event: Event) -> None:
        sent.append(event)

    interceptor = Interceptor(meter=Meter(), runtime=Runtime(on_fatal=pytest.fail))
    unused: Any = None
    path, _, query = path.partition("?")
    headers = [(b"x-vault-token", token.encode()), (b"x-vault-namespace", namespace.encode()), *extra_headers]
    scope = {
        "method": method,
        "raw_path": f"/v1/{path}".encode(),
        "query_string": query.encode(),
        "headers": headers,
        "extensions": {},
    }
    core = getattr(handle, "__self__", None)
    resolver = {"resolve": core.inspector.resolve} if hasattr(core, "inspector") else {}
    gateway = VaultGateway(interceptor, handle, getattr(core, "authenticate", unused), unused, lambda: "", **resolver)
    await gateway(scope, receive, send)
    return sent[0]["status"], sent[1]["body"]


def aws_headers(operation: str, body: bytes, key_id: str, secret: str, token: str | None = None) -> dict[str, str]:
    """Return the headers of a request to AWS's API, as botocore signs it now."""
    headers = {"host": "127.0.0.1:8200", "x-amz-target": f"secretsmanager.{operation}"}
    request = AWSRequest("POST", "https://127.0.0.1:8200/", headers, body)
    SigV4Auth(Credentials(key_id, secret, token), "secretsmanager", "us-west-2").add_auth(request)
    return {name.lower(): value for name, value in request.headers.items()}
