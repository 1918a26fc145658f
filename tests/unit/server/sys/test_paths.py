"""The operator paths in sys/ on an in-memory node: declarations and Vault-compatible responses."""

import itertools
import json
import logging
from typing import Any

import msgspec
import pytest
from openapi_spec_validator import OpenAPIV31SpecValidator
from support.node.front_end import FrontEndNode, serving_node, two_nodes

from holdfast.cluster.seal.key_policy import KeyPolicy
from holdfast.common import insecure
from holdfast.core.request import Operation, RawBody, Request
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated
from holdfast.storage.decoding import encode_after_format

PATHS = {
    "sys/config/state": ["sanitized"],
    "sys/generate-root": ["attempt", "update"],
    "sys/generate-root-token": ["attempt", "update"],
    "sys/ha-status": [""],
    "sys/health": [""],
    "sys/host-info": [""],
    "sys/in-flight-req": [""],
    "sys/init": ["", "keys"],
    "sys/key-status": [""],
    "sys/leader": [""],
    "sys/loggers": ["", "{name}"],
    "sys/metrics": [""],
    "sys/monitor": [""],
    "sys/rekey": ["init", "update", "verify", "recover", "backup", "recovery-key-backup", "stored-keys"],
    "sys/seal-backend-status": [""],
    "sys/rotate": [
        "", "config", "keyring", "keyring/config", "root/init", "root/update", "root/verify",
    ],
    "sys/seal": [""],
    "sys/seal-provider": ["", "{name}", "{name}/test", "{name}/apply", "{name}/finish"],
    "sys/seal-status": [""],
    "sys/step-down": [""],
    "sys/storage/raft": [
        "configuration", "join", "remove-peer", "promote", "demote", "autopilot/state", "autopilot/configuration",
    ],
    "sys/storage/raft/snapshot": [""],
    "sys/storage/raft/snapshot-auto": ["config", "config/{name}", "status/{name}"],
    "sys/storage/raft/snapshot-force": [""],
    "sys/storage/raft/snapshot-load": [""],
    "sys/storage/raft/snapshot-preview": [""],
    "sys/kv": ["copy", "move", "restore"],
    "sys/unseal": [""],
}  # fmt: skip


async def ask(node: FrontEndNode, operation: str, path: str, data: Any = None, *, token: str | None = None) -> Any:
    request = Request(
        operation=Operation(operation),
        path=f"sys/{path}",
        data=data or {},
        token=node.token if token is None else token,
        remote_address="10.0.0.1:5",
    )
    return (await node.core.handle(request)).data


async def test_sys_paths_operations_and_parameters_have_help() -> None:
    async with serving_node() as node:
        found = {mount.path.rstrip("/"): mount.engine.paths() for mount in node.operator_mounts()}
        assert {mount: [spec.pattern for spec in specs] for mount, specs in found.items()} == PATHS
        for spec in itertools.chain.from_iterable(found.values()):
            assert spec.help
            for operation in spec.operations.values():
                assert operation.help
                assert all(member.help for member in operation.fields.values())
        document = await ask(node, "read", "internal/specs/openapi")
        operators = {
            path: one for path, one in document["paths"].items() if path.startswith(tuple(f"/{at}" for at in PATHS))
        }
        assert len(operators) >= sum(map(len, PATHS.values()))
        OpenAPIV31SpecValidator(document | {"paths": operators}).validate()
        assert document["paths"]["/sys/unseal"]["post"]["security"] == []
        assert document["paths"]["/sys/rotate"]["post"]["x-holdfast-capabilities"] == ["sudo", "update"]


async def test_rekey_without_verification_applies_immediately() -> None:
    async with serving_node() as node:
        began = await ask(node, "update", "rekey/init", {"secret_shares": 3, "secret_threshold": 2})
        assert (began["started"], began["n"], began["t"], began["required"]) == (True, 3, 2, 1)
        assert (await ask(node, "read", "rekey/init", token=""))["nonce"] == began["nonce"]
        given = {"nonce": began["nonce"], "key": node.shares[0]}
        done = await ask(node, "update", "rekey/update", given, token="")
        assert (done["complete"], done["verification_required"], len(done["keys"])) == (True, False, 3)
        await ask(node, "update", "seal")
        for share in done["keys"][:2]:
            status = await ask(node, "update", "unseal", {"key": share}, token="")
        assert (status["sealed"], status["t"], status["n"]) == (False, 2, 3)


async def test_rekey_verification_can_be_restarted() -> None:
    async with serving_node() as node:
        asked = {"secret_shares": 2, "secret_threshold": 2, "require_verification": True}
        began = await ask(node, "update", "rekey/init", asked)
        made = await ask(node, "update", "rekey/update", {"nonce": began["nonce"], "key": node.shares[0]})
        assert made["verification_required"] is True
        given = {"nonce": made["verification_nonce"], "key": made["keys"][0]}
        assert (await ask(node, "update", "rekey/verify", given))["progress"] == 1
        again = await ask(node, "delete", "rekey/verify")
        assert (again["progress"], again["started"], again["nonce"] != given["nonce"]) == (0, True, True)
        for share in made["keys"]:
            done = await ask(node, "update", "rekey/verify", {"nonce": again["nonce"], "key": share})
        assert done["complete"] is True


async def test_rekey_and_rotate_denials_cover_route_aliases() -> None:
    async with serving_node() as node:
        for name, denied in (
            ("all", ""),
            ("fewer", 'path "sys/rekey/*" { policy = "deny" } path "sys/rotate" { policy = "deny" }'),
        ):
            policy = f'path "sys/*" {{ capabilities = ["create", "update", "sudo"] }} {denied}'
            await ask(node, "update", f"policies/acl/{name}", {"policy": policy})
            asked = {"operation": Operation.UPDATE, "path": "auth/token/create", "token": node.token}
            auth = (await node.core.handle(Request(**asked, data={"policies": name}))).auth
            assert auth is not None
            for path, data in (("rotate/root/init", {"secret_shares": 1}), ("rotate/keyring", {})):
                if denied:
                    with pytest.raises(PermissionDenied):
                        await ask(node, "update", path, data, token=auth["client_token"])
                else:
                    assert await ask(node, "update", path, data, token=auth["client_token"])


async def test_rekey_grant_allows_cancel_and_snapshot_grant_allows_list() -> None:
    async with serving_node() as node:
        policy = """
            path "sys/rekey/init" { capabilities = ["update", "sudo"] }
            path "sys/storage/raft/snapshot" { capabilities = ["read", "sudo"] }
        """
        await ask(node, "update", "policies/acl/mine", {"policy": policy})
        request = Request(
            operation=Operation.UPDATE, path="auth/token/create", data={"policies": "mine"}, token=node.token
        )
        token = ((await node.core.handle(request)).auth or {})["client_token"]
        await ask(node, "update", "rekey/init", {"secret_shares": 1}, token=token)
        assert (await ask(node, "delete", "rekey/init", token=token))["started"] is False
        with pytest.raises(FailedPrecondition, match="has no snapshot schedule"):
            await ask(node, "read", "storage/raft/snapshot-auto/status/default", token=token)
        for operation, path in (("read", "storage/raft/snapshot-auto/config/default"), ("update", "rotate")):
            with pytest.raises(PermissionDenied):
                await ask(node, operation, path, token=token)


@pytest.mark.parametrize(
    ("path", "data", "field"),
    [
        ("rekey/update", {"nonce": "00"}, "key"),
        ("rekey/update", {"nonce": "a b", "key": "hfs1.x"}, "nonce"),
        ("unseal", {}, "key"),
        ("init", {"secret_shares": 3, "secret_threshold": 9}, "secret_threshold"),
        ("rotate/config", {"max_operations": 5}, "max_operations"),
        (
            "storage/raft/join",
            {"node_id": "n", "cluster_address": "0.0.0.0:1", "api_address": "b:2"},
            "cluster_address",
        ),
        ("storage/raft/remove-peer", {"server_id": "B_"}, "server_id"),
        ("seal-provider/a", {"type": "age", "parameters": [1]}, "parameters"),
    ],
)
async def test_invalid_parameter_is_named(path: str, data: dict[str, Any], field: str) -> None:
    async with serving_node() as node:
        with pytest.raises(InvalidArgument) as refused:
            await ask(node, "update", path, data)
        assert refused.value.field == field


async def test_node_without_quorum_can_be_sealed_with_known_token() -> None:
    leader, follower = await two_nodes()
    follower.consensus._leader_id = ""
    with pytest.raises(Unauthenticated):
        await ask(follower, "update", "seal", token="hvs.unknown")
    await ask(follower, "update", "seal")
    assert follower.seal.sealed
    assert (await ask(follower, "read", "seal-status", token=""))["sealed"] is True
    assert (await ask(leader, "read", "ha-status"))["nodes"][0]["active_node"] is True
    with pytest.raises(NotFound):
        await ask(leader, "update", "storage/raft/remove-peer", {"server_id": "node-9"})
    await leader.seal.close()
    await follower.seal.close()


async def test_ha_status_reports_a_sealed_member_and_a_sealed_member_lists_its_peers(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    leader, follower = await two_nodes()
    await ask(follower, "update", "seal")
    leader.consensus.members |= follower.consensus.members
    disconnected = (await ask(leader, "read", "ha-status"))["nodes"]
    assert [node["sealed"] for node in disconnected] == [False, None]
    before = leader.consensus.status()
    peers = tuple(msgspec.structs.replace(peer, connected=True) for peer in before.peers)
    monkeypatch.setattr(leader.consensus, "status", lambda: msgspec.structs.replace(before, peers=peers))
    nodes = (await ask(leader, "read", "ha-status"))["nodes"]
    assert {node["hostname"]: (node["sealed"], node["version"]) for node in nodes} == {
        "node-1": (False, "test"),
        "node-2": (True, "test"),
    }
    status = await ask(follower, "read", "seal-status", token="")
    assert {"node_id": "node-2", "voter": True, "connected": True} in status["peers"]
    assert status["seal_in_ms"] is None
    await leader.seal.close()
    await follower.seal.close()


async def test_metrics_are_served_in_vault_and_prometheus_formats() -> None:
    async with serving_node() as node:

        async def raw(**data: str) -> RawBody:
            asked = Request(operation=Operation.READ, path="sys/metrics", data=data, token=node.token)
            found = (await node.core.handle(asked)).raw
            assert found is not None
            return found

        node.metrics.calls.call_done("Vault/read", "OK", 0.5)
        told = json.loads((await raw()).body)
        mine = {"method": "Vault/read"}
        [sample] = [one for one in told["Samples"] if one["Labels"] == mine]
        assert sample == {"Name": "holdfast_request_seconds", "Count": 1, "Sum": 0.5, "Mean": 0.5, "Labels": mine}
        [calls] = [one for one in told["Counters"] if one["Labels"] == {**mine, "outcome": "OK"}]
        assert (calls["Name"], calls["Count"]) == ("holdfast_requests", 1)
        text = await raw(format="prometheus")
        assert text.content_type.startswith("text/plain")
        assert b'holdfast_requests_total{method="Vault/read",outcome="OK"} 1.0' in text.body
        with pytest.raises(Unauthenticated):
            await ask(node, "read", "metrics", token="")


async def test_disabled_rotation_keeps_only_the_encryption_limit(monkeypatch: pytest.MonkeyPatch) -> None:
    async with serving_node() as node:
        await ask(node, "update", "rotate/config", {"interval": "48h", "max_operations": 10**9})
        for enabled, limits in ((False, (0, 2**31)), (True, (48 * 3600, 10**9))):
            policy = (await ask(node, "update", "rotate/config", {"enabled": enabled}))["policy"]
            assert (policy["interval_seconds"], policy["max_encryptions"]) == limits
            config = await ask(node, "read", "rotate/config")
            assert (config["enabled"], config["interval"], config["max_operations"]) == (enabled, "48h0m0s", 10**9)
            findings = (await ask(node, "read", "diagnostics", {"prefix": "sys/rotate"}))["findings"]
            assert [(one["path"], one["result"]) for one in findings] == [("sys/rotate/config", "warn")] * (not enabled)
        monkeypatch.setattr(insecure, "is_forbidden", lambda: True)
        with pytest.raises(InvalidArgument, match="insecure_settings"):
            await ask(node, "update", "rotate/config", {"enabled": False})


def test_enabled_rotation_policy_has_only_the_fields_of_earlier_releases() -> None:
    assert b"disabled" not in encode_after_format(KeyPolicy())


async def test_log_level_changes_at_runtime() -> None:
    async with serving_node() as node:
        below, above = logging.getLogger("holdfast.server.sys"), logging.getLogger("holdfast")
        try:
            await ask(node, "update", "loggers/holdfast.server.sys", {"level": "debug"})
            assert below.isEnabledFor(logging.DEBUG)
            assert await ask(node, "read", "loggers/holdfast.server.sys") == {"holdfast.server.sys": "debug"}
            await ask(node, "update", "loggers", {"level": "err"})
            assert not below.isEnabledFor(logging.WARNING)
            with pytest.raises(NotFound):
                await ask(node, "update", "loggers/holdfast.nothing", {"level": "debug"})
        finally:
            await ask(node, "delete", "loggers")
        assert above.level == below.level == logging.NOTSET
