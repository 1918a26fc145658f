"""A mock of Kubernetes' TokenReview API on loopback, and an auth mount that uses it."""

import asyncio
import contextlib
import functools
import json
import re
import ssl
import time
from collections.abc import AsyncIterator, Iterator
from concurrent.futures import ThreadPoolExecutor

from holdfast.benchmarks.fleet.cluster import HttpCluster, build_request
from holdfast.benchmarks.wire.contract import Call

_ACCOUNT = "system:serviceaccount:apps:web"
_STATUS = {"authenticated": True, "user": {"username": _ACCOUNT, "uid": "1"}}
_REVIEW = json.dumps({"apiVersion": "authentication.k8s.io/v1", "kind": "TokenReview", "status": _STATUS}).encode()
_RESPONSE = b"HTTP/1.1 201 Created\r\nContent-Type: application/json\r\nContent-Length: %d\r\n\r\n" % len(_REVIEW)
_LENGTH = re.compile(rb"content-length: *(\d+)", re.IGNORECASE)


@contextlib.asynccontextmanager
async def kubernetes_mount(cluster: HttpCluster, path: str, *, review_s: float | None) -> AsyncIterator[Call]:
    """Yield a pod's login request. review_s: how long the API takes to accept a token; None if it never responds."""
    writers: set[asyncio.StreamWriter] = set()

    async def serve(reader: asyncio.StreamReader, writer: asyncio.StreamWriter) -> None:
        writers.add(writer)
        with contextlib.suppress(OSError, EOFError, asyncio.CancelledError), contextlib.closing(writer):
            while length := _LENGTH.search(await reader.readuntil(b"\r\n\r\n")):
                await reader.readexactly(int(length[1]))
                if review_s is not None:
                    await asyncio.sleep(review_s)
                    writer.write(_RESPONSE + _REVIEW)
        writers.discard(writer)

    local = cluster.started.cluster
    certificate = local.certs_dir / local.nodes[0].node_id
    tls = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    tls.load_cert_chain(f"{certificate}.crt", f"{certificate}.key")
    server = await asyncio.start_server(serve, "127.0.0.1", 0, ssl=tls, backlog=2048)
    try:
        _configure(cluster, path, server.sockets[0].getsockname()[1])
        yield build_request(f"auth/{path}/login", "", {"role": "web", "jwt": _pod_token()}, "client_token")
    finally:
        server.close()
        for writer in writers:
            writer.transport.abort()


@contextlib.contextmanager
def kubernetes_mount_in_thread(cluster: HttpCluster, path: str) -> Iterator[Call]:
    """Like `kubernetes_mount`, for a caller without an event loop. The API responds at once."""
    stack = contextlib.AsyncExitStack()
    with asyncio.Runner(loop_factory=asyncio.new_event_loop) as runner, ThreadPoolExecutor(1) as thread:
        login = runner.run(stack.enter_async_context(kubernetes_mount(cluster, path, review_s=0)))
        loop = runner.get_loop()
        serving = thread.submit(loop.run_forever)
        try:
            yield login
        finally:
            loop.call_soon_threadsafe(loop.stop)
            serving.result()
            runner.run(stack.aclose())


def _configure(cluster: HttpCluster, path: str, port: int) -> None:
    config = {
        "kubernetes_host": f"https://127.0.0.1:{port}",
        "kubernetes_ca_cert": cluster.started.cluster.ca_file.read_text(),
        "disable_local_ca_jwt": True,
    }
    role = {"bound_service_account_names": ["web"], "bound_service_account_namespaces": ["apps"]}
    cluster.write(f"sys/auth/{path}", {"type": "kubernetes"})
    cluster.write(f"auth/{path}/config", config)
    cluster.write(f"auth/{path}/role/web", role)


@functools.cache
def _pod_token() -> str:
    # Only the server extra installs these, and other benchmarks run without it.
    import jwt
    from cryptography.hazmat.primitives.asymmetric import rsa

    now = int(time.time())
    account = {"namespace": "apps", "serviceaccount": {"name": "web", "uid": "1"}}
    claims = {"sub": _ACCOUNT, "iat": now, "exp": now + 86_400, "kubernetes.io": account}
    return jwt.encode(claims, jwt.Key.load(rsa.generate_private_key(65537, 2048), "RS256"))
