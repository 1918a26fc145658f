"""Vault Proxy's check changes nothing, fails closed, and leaves the responses to other callers as they are."""

import asyncio
import json
from typing import Any
from unittest import mock

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.gateway import vault_raw_response

from holdfast.core.audit import AuditBroker
from holdfast.proto.errors import Cancelled, NoLeader

pytestmark = [pytest.mark.both_modes, pytest.mark.usefixtures("vault_mode")]

GO_CLIENT = ((b"user-agent", b"Go-http-client/2.0"), (b"x-vault-request", b"true"))
RESTRICTED = "secret/data/restricted"
PLAIN = "secret/data/plain"
POLICY = f"""
path "*" {{ capabilities = ["read", "update"] }}
path "{RESTRICTED}" {{
  capabilities = ["read", "update"]
  control_group = {{ factor "ops" {{ identity {{ group_names = ["ops"] approvals = 1 }} }} }}
}}
"""


async def start(device: RecordingAuditDevice | None = None, **token: Any) -> tuple[CoreNode, str]:
    node = await CoreNode(audit=AuditBroker([device] if device else [])).bootstrap()
    await node.ask("update", "sys/policies/acl/app", {"policy": POLICY})
    for path in (PLAIN, RESTRICTED):
        await node.ask("update", path, {"data": {"a": "b"}})
    return node, await node.token_by("auth/token/create", {"policies": ["app"], **token})


async def check(node: CoreNode, token: str, data: Any, method: str = "PUT", **options: Any) -> Any:
    options = {"token": token, "extra_headers": GO_CLIENT, **options}
    _, body = await vault_raw_response(
        node.core.handle, method, "sys/capabilities-self", json.dumps(data).encode(), **options
    )
    return json.loads(body) | {"request_id": ""}


@pytest.mark.parametrize(
    "paths",
    [[PLAIN], ["secret/data/missing", "secret/data/*", "unmounted/a", "secret/*", "secret/delete/plain", "secret/"]],
)
async def test_response_without_a_restriction_is_that_of_other_callers(paths: list[str]) -> None:
    node, token = await start()
    for caller in (token, node.token):
        assert await check(node, caller, {"paths": paths}) == await check(node, caller, {"paths": paths}, "POST")


async def test_other_callers_get_what_the_policies_grant() -> None:
    node, token = await start()
    for response in (
        await check(node, token, {"paths": [RESTRICTED]}, "POST"),
        await check(node, token, {"paths": [RESTRICTED]}, extra_headers=GO_CLIENT[1:]),
        await check(node, token, {"paths": [RESTRICTED], "sources": True}),
        await check(node, token, {"paths": RESTRICTED}),
    ):
        assert response["capabilities"] == ["read", "update"]
    for other in (RESTRICTED, "sys/mounts", "auth/token/create"):
        assert "read" in (await check(node, token, {"paths": [RESTRICTED, other]}))[RESTRICTED]
    assert await check(node, token, {}) == await check(node, token, {}, "POST")


@pytest.mark.parametrize("path", [RESTRICTED, f"{RESTRICTED}/", f"root/{RESTRICTED}"])
async def test_each_spelling_of_a_restricted_path_loses_read(path: str) -> None:
    node, token = await start()
    assert (await check(node, token, {"paths": [path]}))[path] == ["update"]


async def test_omitted_read_is_explained_once() -> None:
    node, token = await start()
    await node.ask("delete", PLAIN)
    (warning,) = (await check(node, token, {"paths": [PLAIN, RESTRICTED]}))["warnings"]
    assert '"read" is omitted' in warning
    assert "POST" in warning


async def test_token_that_may_not_read_earlier_versions_loses_read() -> None:
    node, token = await start()
    rule = f'path "{PLAIN}" {{\ncapabilities = ["read"]\ndenied_parameters = {{ "version" = [] }}\n}}'
    await node.ask("update", PLAIN, {"data": {"a": "c"}})
    assert "read" in (await check(node, token, {"paths": [PLAIN]}))[PLAIN]
    await node.ask("update", "sys/policies/acl/app", {"policy": rule})
    assert (await check(node, token, {"paths": [PLAIN]}))[PLAIN] == ["deny"]


async def test_use_limited_token_is_another_caller() -> None:
    node, token = await start(num_uses=1)
    assert "read" in (await check(node, token, {"paths": [PLAIN]}))[PLAIN]
    assert "errors" in await check(node, token, {"paths": [PLAIN]})


async def test_other_go_callers_keep_their_errors() -> None:
    node, token = await start()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "sys/namespaces/api-lock/lock/team")
    put, post = [await check(node, token, {"path": PLAIN}, method, namespace="team") for method in ("PUT", "POST")]
    assert put == post


async def test_check_writes_nothing_and_is_audited_once() -> None:
    device = RecordingAuditDevice()
    node, token = await start(device)
    device.entries.clear()
    node.before_write(lambda: pytest.fail("the check wrote"))
    response = await check(node, token, {"paths": [PLAIN, RESTRICTED, "secret/backup/plain"]})
    assert "read" in response[PLAIN]
    assert len(device.entries) == 2


async def test_other_requests_are_served_during_a_long_check() -> None:
    node, token = await start()
    paths = [f"secret/data/{number}" for number in range(1000)]
    checking = asyncio.create_task(check(node, token, {"paths": paths}))
    turns = 0
    while not checking.done():
        turns += 1
        await asyncio.sleep(0)
    assert checking.result()["data"] == {path: ["read", "update"] for path in paths}
    assert turns > 100


@pytest.mark.parametrize("count", [1100, 2200])
async def test_oversized_check_is_a_denial(count: int) -> None:
    node, token = await start()
    assert "permission denied" in (await check(node, token, {"paths": ["a" * 1000] * count}))["errors"][0]


async def test_locked_namespace_is_a_denial_and_a_sealed_node_is_not() -> None:
    node, token = await start()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "sys/namespaces/api-lock/lock/team")
    assert "permission denied" in (await check(node, token, {"paths": [PLAIN]}, namespace="team"))["errors"][0]
    node.sealed = True
    assert "permission denied" not in (await check(node, token, {"paths": [PLAIN]}))["errors"][0]


async def test_check_without_a_leader_is_not_repeated_until_its_deadline_makes_it_a_denial() -> None:
    handle = mock.AsyncMock(side_effect=[NoLeader("no leader is known"), Cancelled("the deadline passed")])
    body = json.dumps({"paths": [PLAIN]}).encode()
    status, _ = await vault_raw_response(handle, "PUT", "sys/capabilities-self", body, extra_headers=GO_CLIENT)
    assert status == 503
