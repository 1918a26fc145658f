"""Requests that an empty variable has widened are rejected in every cluster, wherever they are served."""

import pytest
from msgspec.structs import replace
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.leader_and_follower import Pair
from support.node.workers import node_with_workers

from holdfast.core.audit import AuditBroker
from holdfast.core.request import Request, Response
from holdfast.proto.errors import InvalidArgument, PermissionDenied
from holdfast.server.members.forwarding import decode_request, encode_request

CREATE = "auth/token/create"
ACCESS_KEY = "auth/token/access-key"


class WiredPair(Pair):
    """Encodes the requests that its follower forwards, as nodes do."""

    async def forward(self, leader_id: str, request: Request) -> Response:
        return await super().forward(leader_id, decode_request(encode_request(request), forwarded_by="node-2"))


async def test_final_slash_is_rejected_in_a_namespace() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    for path, namespace in ((CREATE, "team"), (f"team/{CREATE}", "")):
        with pytest.raises(InvalidArgument, match="remove the slash"):
            await node.ask("update", path, namespace=namespace, has_final_slash=True)


async def test_cached_decision_lets_no_widened_request_pass() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/app", {"policy": 'path "auth/token/*" { capabilities = ["update"] }'})
    token = await node.token_by(CREATE, {"policies": ["app"]})
    for _ in range(2):
        await node.ask("update", CREATE, token=token)
        await node.ask("update", ACCESS_KEY, {"policies": ["app"]}, token=token)
    with pytest.raises(InvalidArgument, match="remove the slash"):
        await node.ask("update", CREATE, token=token, has_final_slash=True)
    with pytest.raises(InvalidArgument, match="access-key/ROLE"):
        await node.ask("update", ACCESS_KEY, token=token)


async def test_rejection_is_audited_and_only_an_authorized_caller_learns_of_it() -> None:
    device = RecordingAuditDevice()
    node = await CoreNode(audit=AuditBroker((device,))).bootstrap()
    unauthorized = await node.token_by(CREATE, {"policies": ["default"]})
    with pytest.raises(PermissionDenied):
        await node.ask("update", CREATE, token=unauthorized, has_final_slash=True)
    device.entries.clear()
    with pytest.raises(InvalidArgument):
        await node.ask("update", CREATE, has_final_slash=True)
    assert device.entries[-1].error


async def test_worker_rejects_a_final_slash() -> None:
    async with node_with_workers() as node:
        with pytest.raises(InvalidArgument, match="remove the slash"):
            await node.workers[0].core.handle(node.request("update", CREATE, has_final_slash=True))


async def test_forwarded_request_keeps_its_final_slash() -> None:
    pair = await WiredPair().start()
    request = replace(pair.follower.request("update", CREATE, has_final_slash=True), vault_api=True)
    with pytest.raises(InvalidArgument, match="remove the slash"):
        await pair.follower.core.handle(request)


@pytest.mark.parametrize(
    ("path", "data"),
    [
        ("sys/namespaces/team", {}),
        ("sys/policies/acl/team", {"policy": 'path "a" { capabilities = ["deny"] }'}),
        ("sys/policy/team", {"policy": 'path "a" { capabilities = ["deny"] }'}),
        ("secret/metadata/team", {"max_versions": 3}),
        ("identity/group/name/team", {}),
    ],
)
async def test_final_slash_deletes_no_parent(path: str, data: dict[str, object]) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", path, data)
    with pytest.raises(InvalidArgument, match="add the missing name"):
        await node.ask("delete", path, has_final_slash=True)
    assert await node.ask("read", path)
    await node.ask("delete", path)


async def test_mounts_and_new_namespaces_take_a_final_slash() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team", has_final_slash=True)
    await node.ask("update", "sys/mounts/secret/tune", {"description": "a"}, has_final_slash=True)
    await node.ask("delete", "sys/mounts/secret", has_final_slash=True)
    assert "secret/" not in await node.ask("read", "sys/mounts")


async def test_empty_value_does_not_turn_strict_rules_off() -> None:
    node = await CoreNode().bootstrap()
    for value in (True, ""):
        await node.ask("update", "sys/config/vault-mode", {"enabled": True, "strict_rules": value})
    assert (await node.ask("read", "sys/config/vault-mode"))["strict_rules"]


@pytest.mark.parametrize("route", ["create", "create-orphan", "create/ci", "access-key/ci"])
async def test_empty_string_inherits_no_policies(route: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "auth/token/roles/ci", {"allowed_policies": ["admin", "reader"]})
    with pytest.raises(InvalidArgument, match="omit the parameter"):
        await node.ask("update", f"auth/token/{route}", {"policies": ""})
    await node.ask("update", f"auth/token/{route}", {"policies": []})
