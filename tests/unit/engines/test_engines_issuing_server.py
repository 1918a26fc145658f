"""A server that never had a credential cannot confirm its revocation."""

from typing import Any

import pytest
from support.fakes.stub_http_server import ReceivedRequest, stub_http_server
from support.node.engines import mounted_node

from holdfast.engines.kubernetes import KubernetesEngine
from holdfast.engines.rabbitmq import RabbitmqEngine
from holdfast.proto.errors import FailedPrecondition


def answer(request: ReceivedRequest) -> tuple[int, bytes]:
    return (404, b"{}") if request.method == "DELETE" else (200, b'{"status": {"token": "t"}}')


def connect(kind: str, url: str) -> tuple[str, dict[str, Any]]:
    if kind == "kubernetes":
        return "config", {"kubernetes_host": url, "service_account_jwt": "t", "disable_local_ca_jwt": True}
    return "config/connection", {"connection_uri": url, "username": "a", "password": "s", "verify_connection": False}


@pytest.mark.parametrize(
    ("engine", "role"),
    [
        (KubernetesEngine, {"allowed_kubernetes_namespaces": "shop", "kubernetes_role_name": "view"}),
        (RabbitmqEngine, {"tags": "monitoring"}),
    ],
)
async def test_missing_credential_counts_as_revoked_only_at_its_server(engine: Any, role: dict[str, str]) -> None:
    kind = engine.type
    with stub_http_server(answer) as first, stub_http_server(answer) as second:
        path, config = connect(kind, first)
        node = await mounted_node(engine(), {path: config, "roles/r": role})
        issued = await node.respond("update" if kind == "kubernetes" else "read", f"{kind}/creds/r")
        revocation = {"lease_id": issued.lease_id, "sync": True}
        await node.ask("update", f"{kind}/{path}", connect(kind, second)[1])
        with pytest.raises(FailedPrecondition, match="another server"):
            await node.ask("update", "sys/leases/revoke", revocation)
        await node.ask("update", f"{kind}/{path}", config)
        await node.ask("update", "sys/leases/revoke", revocation)


@pytest.mark.parametrize("is_found", [True, False])
async def test_revocation_at_a_renamed_server_needs_force_only_for_a_missing_user(is_found: bool) -> None:
    with stub_http_server(lambda request: (200, b"{}") if is_found else answer(request)) as url:
        path, config = connect("rabbitmq", url)
        node = await mounted_node(RabbitmqEngine(), {path: config, "roles/r": {"tags": "monitoring"}})
        await node.ask("read", "rabbitmq/creds/r")
        await node.ask("update", f"rabbitmq/{path}", connect("rabbitmq", f"{url}/renamed")[1])
        if not is_found:
            with pytest.raises(FailedPrecondition, match="only renamed"):
                await node.ask("delete", "sys/mounts/rabbitmq")
            await node.ask("update", "sys/leases/revoke-force/rabbitmq")
            await node.jobs.expire_leases()
        await node.ask("delete", "sys/mounts/rabbitmq")
