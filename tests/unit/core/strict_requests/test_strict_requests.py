"""The setting `strict_requests`, and where a doubtful request is rejected, logged and counted."""

import re
from typing import Any

import pytest
from msgspec.structs import replace
from structlog.testing import capture_logs
from support.checkout import ROOT
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.leader_and_follower import Pair
from support.node.workers import node_with_workers

from holdfast.core import response_codec
from holdfast.core.audit import AuditBroker
from holdfast.core.measurements import Measurements
from holdfast.core.request import Request, Response
from holdfast.core.strict_requests.spellings import Spelling
from holdfast.proto.errors import InvalidArgument, PermissionDenied, Unimplemented
from holdfast.server.members.forwarding import decode_request, encode_request

PATH = "sys/config/strict-requests"
CREATE = "auth/token/create"
ACCESS_KEY = "auth/token/access-key"


async def strict_node(**settings: Any) -> CoreNode:
    node = await CoreNode(**settings).bootstrap()
    await node.ask("update", PATH, {"enabled": True})
    return node


class WiredPair(Pair):
    """Encodes what its members send each other, as nodes do."""

    async def forward(self, leader_id: str, request: Request) -> Response:
        response = await super().forward(leader_id, decode_request(encode_request(request), forwarded_by="node-2"))
        return response_codec.decode(response_codec.encode(response))


async def test_setting_is_off_until_a_root_token_turns_it_on() -> None:
    node = await CoreNode().bootstrap()
    policy = 'path "*" { capabilities = ["create", "read", "update", "sudo"] }'
    await node.ask("update", "sys/policies/acl/admin", {"policy": policy})
    admin = await node.token_by(CREATE, {"policies": ["admin"]})
    with pytest.raises(PermissionDenied, match="root token"):
        await node.ask("update", PATH, {"enabled": True}, token=admin)
    assert await node.ask("read", PATH, token=admin) == {"enabled": False}
    await node.ask("update", PATH, {"enabled": True})
    assert await node.ask("read", PATH, token=admin) == {"enabled": True}


async def test_setting_applies_in_namespaces_which_cannot_change_it() -> None:
    node = await strict_node()
    await node.ask("update", "sys/namespaces/team")
    with pytest.raises(Unimplemented):
        await node.ask("update", PATH, {"enabled": False}, namespace="team")
    for path, namespace in ((ACCESS_KEY, "team"), (f"team/{ACCESS_KEY}", "")):
        with pytest.raises(InvalidArgument, match="strict_requests"):
            await node.ask("update", path, namespace=namespace)


@pytest.mark.parametrize("source", [{}, {"strict_rules": True}], ids=["Vault", "OpenBao"])
async def test_import_keeps_the_setting_and_takes_the_policy_rules_of_its_source(source: dict[str, bool]) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("delete", "sys/mounts/secret")
    await node.ask("update", PATH, {"enabled": True})
    await node.ask("update", "sys/config/vault-mode", {"enabled": True, "strict_rules": not source})
    await node.ask("update", "sys/import/begin", {"digest": "a" * 64, **source})
    await node.ask("update", "sys/import/finish", {"digest": "a" * 64})
    assert await node.ask("read", PATH) == {"enabled": True}
    assert await node.ask("read", "sys/config/vault-mode") == {"enabled": True, **source}


async def test_cached_decision_does_not_let_a_doubtful_request_pass() -> None:
    node = await strict_node()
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
    node = await strict_node(audit=AuditBroker((device,)))
    unauthorized = await node.token_by(CREATE, {"policies": ["default"]})
    with pytest.raises(PermissionDenied):
        await node.ask("update", ACCESS_KEY, token=unauthorized)
    device.entries.clear()
    with pytest.raises(InvalidArgument):
        await node.ask("update", ACCESS_KEY)
    assert device.entries[-1].error


async def test_only_a_doubtful_request_that_succeeds_is_logged_and_counted() -> None:
    measurements = Measurements()
    node = await CoreNode(measurements=measurements).bootstrap()
    unauthorized = await node.token_by(CREATE, {"policies": ["default"]})
    with capture_logs() as log:
        with pytest.raises(PermissionDenied):
            await node.ask("update", CREATE, token=unauthorized, has_final_slash=True)
        await node.ask("update", "sys/mounts/secret/tune", {"description": "a"}, has_final_slash=True)
        await node.ask("update", CREATE, has_final_slash=True, id="7")
    assert measurements.doubtful_requests == {"final_slash": 1}
    assert [(line["event"], line["spelling"], line["id"]) for line in log] == [("doubtful_request", "final_slash", "7")]


async def test_worker_reports_once_and_rejects() -> None:
    async with node_with_workers() as node:
        worker = node.workers[0].core
        requests = (node.request("update", CREATE, has_final_slash=True), node.request("update", ACCESS_KEY))
        for request in requests:
            with capture_logs() as log:
                assert (await worker.handle(request)).doubt
            assert [line["event"] for line in log] == ["doubtful_request"]
        await node.ask("update", PATH, {"enabled": True})
        for request in requests:
            with pytest.raises(InvalidArgument, match="strict_requests"):
                await worker.handle(request)


async def test_follower_reports_and_the_leader_rejects() -> None:
    measurements = Measurements()
    pair = await WiredPair(measurements=measurements).start()
    request = pair.follower.request("update", "sys/leases/revoke-prefix/auth/userpass", has_final_slash=True)
    request = replace(request, vault_api=True)
    assert "whole folder" in (await pair.follower.core.handle(request)).doubt
    assert not measurements.doubtful_requests
    await pair.leader.ask("update", PATH, {"enabled": True})
    with pytest.raises(InvalidArgument, match="strict_requests"):
        await pair.follower.core.handle(request)


def test_manual_has_a_row_for_each_spelling() -> None:
    page = (ROOT / "docs/reference/strict-requests.md").read_text()
    assert set(re.findall(r"(?m)^\|.*\| `(\w+)` \|$", page)) == set(Spelling)


async def test_final_slash_deletes_no_parent_namespace() -> None:
    node = await strict_node()
    await node.ask("update", "sys/namespaces/team", has_final_slash=True)
    with pytest.raises(InvalidArgument, match="add the child's name"):
        await node.ask("delete", "sys/namespaces/team", has_final_slash=True)
    assert (await node.ask("list", "sys/namespaces"))["keys"] == ["team/"]
    await node.ask("delete", "sys/namespaces/team")


async def test_empty_value_does_not_turn_strict_rules_off() -> None:
    node = await CoreNode().bootstrap()
    for value in (True, ""):
        await node.ask("update", "sys/config/vault-mode", {"enabled": True, "strict_rules": value})
    assert (await node.ask("read", "sys/config/vault-mode"))["strict_rules"]


@pytest.mark.parametrize("route", ["create", "create-orphan", "create/ci", "access-key/ci"])
async def test_empty_string_inherits_no_policies(route: str) -> None:
    node = await strict_node()
    await node.ask("update", "auth/token/roles/ci", {"allowed_policies": ["admin", "reader"]})
    with pytest.raises(InvalidArgument, match="omit the parameter"):
        await node.ask("update", f"auth/token/{route}", {"policies": ""})
    await node.ask("update", f"auth/token/{route}", {"policies": []})
