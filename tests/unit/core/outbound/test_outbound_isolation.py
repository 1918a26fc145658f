"""A destination that hangs affects only the requests that need it."""

import asyncio
import json
import threading
from typing import Any

import pytest
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.network.faulty_peers import faulty_peer
from support.node.core_node import CoreNode

from holdfast.auth.common.http_client import fetch
from holdfast.auth.kubernetes import KubernetesMethod
from holdfast.core.fairness.queue import Tenant
from holdfast.core.outbound import threads
from holdfast.core.outbound.attempts import CircuitOpen
from holdfast.core.outbound.caller import calling_for
from holdfast.core.outbound.destinations import Outcome
from holdfast.core.outbound.resources import resources
from holdfast.core.outbound.threads import RequestThreads, run_in_thread
from holdfast.proto.errors import PermissionDenied, Unavailable


def review(_: ReceivedRequest) -> tuple[int, bytes]:
    user = {"username": "system:serviceaccount:shop:web", "uid": "1"}
    return 201, json.dumps({"status": {"authenticated": True, "user": user}}).encode()


async def mount(node: CoreNode, path: str, url: str, **more: Any) -> None:
    role = {"bound_service_account_names": "web", "bound_service_account_namespaces": "shop"}
    await node.ask("update", f"sys/auth/{path}", {"type": "kubernetes"}, **more)
    await node.ask("update", f"auth/{path}/config", {"kubernetes_host": url, "disable_local_ca_jwt": True}, **more)
    await node.ask("update", f"auth/{path}/role/web", role, **more)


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


async def read_destinations(node: CoreNode, **more: Any) -> list[dict[str, Any]]:
    return (await node.ask("read", "sys/destinations", **more))["destinations"]


async def test_twenty_hung_mounts_leave_threads_for_another_mount_and_for_their_own_revocations() -> None:
    released = threading.Event()

    async def call(name: str, function: Any, **more: Any) -> None:
        with calling_for(name, Tenant("", name), 60, **more):
            await run_in_thread(function, 60)

    hung = asyncio.gather(*(call(str(number % 20), released.wait) for number in range(600)))
    try:
        together = threading.Barrier(11)
        healthy = [call("healthy", together.wait) for _ in range(10)]
        await asyncio.gather(*healthy, call("0", together.wait, is_revocation=True))
        assert resources().lanes.waiting()
    finally:
        released.set()
        await hung


async def test_a_short_deadline_ends_the_call_but_opens_no_breaker() -> None:
    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()
    with faulty_peer("silent") as port:
        await mount(node, "east", f"http://127.0.0.1:{port}")
        while resources().destinations.totals[Outcome.ABANDONED] < 4:
            with pytest.raises(Unavailable):
                await log_in(node, "east", timeout_s=0.2)
            assert not any(row["failures"] for row in await read_destinations(node))


async def test_a_short_deadline_does_not_look_like_an_outage_to_a_handler_that_fails_open() -> None:
    with faulty_peer("silent") as port, pytest.raises(TimeoutError):
        await RequestThreads("uuid").run(
            fetch, "the responder", f"http://127.0.0.1:{port}", until=asyncio.get_running_loop().time() + 0.1
        )


async def test_a_login_that_a_breaker_rejects_is_delayed_without_a_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    def call() -> None:
        try:
            raise CircuitOpen("open")
        except CircuitOpen:
            raise Unavailable("the server cannot be reached") from None

    monkeypatch.setattr(threads, "REJECTED_LOGIN_DELAY_S", 3600)
    login = asyncio.create_task(RequestThreads("uuid").run(call))
    with pytest.raises(Unavailable):
        await RequestThreads("uuid").run(call, tenant=Tenant(client="entity:1"))
    while resources().threads.in_use():
        await asyncio.wait([login], timeout=0.01)
    await asyncio.wait([login], timeout=0.01)
    assert login.cancel()


async def test_a_namespace_sees_only_its_own_enabled_mounts() -> None:
    node = await CoreNode(methods=[KubernetesMethod()]).bootstrap()

    async def list_mounts(namespace: str) -> list[str]:
        return [row["namespace"] + row["mount"] for row in await read_destinations(node, namespace=namespace)]

    with stub_http_server(review) as url:
        for namespace in ("", "a", "ab"):
            if namespace:
                await node.ask("update", f"sys/namespaces/{namespace}")
            await mount(node, "east", url, namespace=namespace)
            token = (await log_in(node, "east", namespace=namespace))["client_token"]
    assert await list_mounts("") == ["auth/east/", "a/auth/east/", "ab/auth/east/"]
    assert await list_mounts("a") == ["auth/east/"]
    await node.ask("delete", "sys/auth/east", namespace="a")
    assert await list_mounts("a") == []
    with pytest.raises(PermissionDenied):
        await read_destinations(node, namespace="ab", token=token)
