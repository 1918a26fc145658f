"""A destination that hangs affects only the requests that need it."""

import asyncio
import json
import threading
from typing import Any

from support.core_node import CoreNode
from support.stub_http_server import ReceivedRequest, stub_http_server

from holdfast.auth.kubernetes import KubernetesMethod


def review(_: ReceivedRequest) -> tuple[int, bytes]:
    user = {"username": "system:serviceaccount:shop:web", "uid": "1"}
    return 201, json.dumps({"status": {"authenticated": True, "user": user}}).encode()


async def mount(node: CoreNode, path: str, url: str) -> None:
    role = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"}
    await node.ask("update", f"sys/auth/{path}", {"type": "kubernetes"})
    await node.ask("update", f"auth/{path}/config", {"kubernetes_host": url, "disable_local_ca_jwt": True})
    await node.ask("update", f"auth/{path}/role/web", role)


async def log_in(node: CoreNode, path: str, **more: Any) -> dict[str, Any]:
    return await node.auth(f"auth/{path}/login", {"role": "web", "jwt": "pod"}, token="", **more)


async def test_a_hung_kubernetes_api_does_not_fail_logins_at_another_mount() -> None:
    reached, released = threading.Event(), threading.Event()

    def hang(request: ReceivedRequest) -> tuple[int, bytes]:
        reached.set()
        released.wait(60)
        return review(request)

    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()
    with stub_http_server(hang) as hung, stub_http_server(review) as healthy:
        await mount(node, "east", hung)
        await mount(node, "west", healthy)
        waiting = asyncio.gather(*(log_in(node, "east") for _ in range(100)), return_exceptions=True)
        try:
            await asyncio.to_thread(reached.wait, 60)
            assert await log_in(node, "west")
        finally:
            released.set()
            await waiting
