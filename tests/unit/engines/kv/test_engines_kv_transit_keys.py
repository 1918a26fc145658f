"""Secrets with a transit key: key changes, and rotation with the requester's rights."""

import json
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.declared import Recorder
from support.node.engines import ROTATOR_URL, read_app_secret
from support.node.jobs import LeaderJobs

from holdfast.core.audit import AuditBroker
from holdfast.engines.kv.engine import KvEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import FailedPrecondition, NotFound, PermissionDenied

DAY_S = 86_400
ADDRESS = "10.1.0.1:1000"


async def new_node(**options: Any) -> CoreNode:
    """Return a node with the keys `old` and `new`, and `secret/app` under the first."""
    node = await CoreNode(engines=[TransitEngine()], **options).bootstrap()
    node.jobs = LeaderJobs(node, [KvEngine()])
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    for name in ("old", "new"):
        await node.ask("update", f"transit/keys/{name}")
    await node.ask("update", "secret/rotators/default", {"type": "password"})
    await node.ask("update", "secret/data/app", {"text": "one", "settings": {"key": "transit/old"}})
    return node


async def grant(node: CoreNode, *transit_paths: str) -> str:
    """Rewrite the policy `user`, and return a short-lived token that has it and belongs to an entity."""
    paths = ("secret/*", *(f"transit/{path}" for path in transit_paths))
    rules = {path: {"capabilities": ["create", "read", "update"]} for path in paths}
    await node.ask("update", "sys/policies/acl/user", {"policy": json.dumps({"path": rules})})
    await node.ask("update", "auth/token/roles/user", {"allowed_entity_aliases": ["amy"]})
    return await node.token_by("auth/token/create/user", {"policies": ["user"], "ttl": "1h", "entity_alias": "amy"})


async def version_keys(node: CoreNode) -> list[str]:
    versions = (await node.ask("read", "secret/metadata/app", {"details": True}))["versions"]
    return [version.get("key", "").removeprefix("transit/") for version in versions]


async def schedule(node: CoreNode, token: str) -> None:
    data = {"after_days": 1, "immediately": False}
    await node.ask("update", "secret/rotation/app", data, token=token, remote_address=ADDRESS)


async def run_rotation(node: CoreNode) -> str:
    """Let a day pass, and return the rotation's problem."""
    await node.jobs.run_periodic(after_s=DAY_S + 20)
    return (await node.ask("read", "secret/rotation/app"))["problem"]


@pytest.mark.parametrize(
    ("operation", "path", "data", "keys"),
    [
        ("update", "metadata", {"key": "transit/new"}, ["old", "new", "new", "new"]),
        ("patch", "metadata", {"key": "transit/new"}, ["old", "new", "new", "new"]),
        ("update", "metadata", {"key": ""}, ["old", "", "", ""]),
        ("update", "data", {"text": "five", "settings": {"key": "transit/new"}}, ["old", "old", "new", "new", "new"]),
    ],
)
async def test_key_change_reencrypts_staged_versions(operation: str, path: str, data: Any, keys: list[str]) -> None:
    node = await new_node()
    for version in ({"text": "two"}, {"text": "three"}, {"text": "four", "stages": ["AWSPENDING"]}):
        await node.ask("update", "secret/data/app", version)
    await node.ask(operation, f"secret/{path}/app", data)
    await node.ask("update", "transit/keys/old/config", {"deletion_allowed": True})
    await node.ask("delete", "transit/keys/old")
    assert await version_keys(node) == keys
    assert await read_app_secret(node, version=3) == {"value": "three"}


async def test_added_key_protects_a_value_that_was_cached() -> None:
    node = await new_node()
    token = await grant(node)
    await node.ask("update", "secret/data/open", {"data": {"a": "b"}})
    for _ in range(3):
        await node.ask("read", "secret/data/open", token=token, as_stored=True)
    await node.ask("update", "secret/metadata/open", {"key": "transit/new"})
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/open", token=token, as_stored=True)


@pytest.mark.parametrize("paths", [["+/old"], ["+/new"], ["+/old", "encrypt/new"]])
async def test_key_change_without_both_keys_warns_and_can_be_repeated(paths: list[str]) -> None:
    node = await new_node()
    change = ("update", "secret/metadata/app", {"key": "transit/new"})
    response = await node.respond(*change, token=await grant(node, *paths))
    assert "version 1 was not re-encrypted" in response.warnings[0]
    assert await version_keys(node) == ["old"]
    await node.ask(*change)
    assert await version_keys(node) == ["new"]


async def test_key_change_does_not_create_a_missing_key() -> None:
    node = await new_node()
    assert (await node.respond("update", "secret/metadata/app", {"key": "transit/typo"})).warnings
    assert await read_app_secret(node) == {"value": "one"}
    with pytest.raises(NotFound):
        await node.ask("read", "transit/keys/typo")


async def test_large_versions_are_reencrypted_in_several_requests() -> None:
    node = await new_node()
    for stage in ("A", "B", "C", "D"):
        await node.ask("update", "secret/data/app", {"text": "x" * 450_000, "stages": [stage]})
    change = ("update", "secret/metadata/app", {"key": "transit/new"})
    assert "too large" in (await node.respond(*change)).warnings[0]
    assert not (await node.respond(*change)).warnings
    assert set(await version_keys(node)) == {"new"}


async def test_rotation_uses_the_key_after_the_token_expired_and_is_audited() -> None:
    recorder = Recorder()
    node = await new_node(audit=AuditBroker([recorder]))
    await schedule(node, await grant(node, "+/old"))
    recorder.lines.clear()
    assert not await run_rotation(node)
    entries = map(json.loads, recorder.lines)
    uses = [entry for entry in entries if entry["request"]["path"].startswith("transit/")]
    assert [entry["type"] for entry in uses] == ["request", "response"] * 2
    assert all("user" in entry["auth"]["policies"] for entry in uses)
    assert uses[2]["request"]["data"]["plaintext"].startswith("hmac-")
    assert await version_keys(node) == ["old", "old"]
    assert len((await read_app_secret(node))["value"]) == 32


@pytest.mark.parametrize("path", ["encrypt/old", "decrypt/old"])
async def test_rotation_is_rejected_without_access_to_the_key(path: str) -> None:
    node = await new_node()
    with pytest.raises(PermissionDenied, match="on your behalf"):
        await schedule(node, await grant(node, path))


async def test_rotation_is_rejected_without_access_to_the_administrators_key() -> None:
    node = await new_node()
    await node.ask("update", "secret/data/admin", {"text": "x", "settings": {"key": "transit/new"}})
    await node.ask(
        "update",
        "secret/rotators/default",
        {"type": "postgresql", "connection_url": ROTATOR_URL, "hosts": ["db"], "admin": "admin"},
    )
    with pytest.raises(PermissionDenied, match="on your behalf"):
        await schedule(node, await grant(node, "+/old"))
    await schedule(node, await grant(node, "+/old", "decrypt/new"))


@pytest.mark.parametrize("denial", ["policy", "entity", "other key"])
async def test_later_denial_stops_rotation_until_it_is_configured_again(denial: str) -> None:
    node = await new_node()
    token = await grant(node, "+/old")
    await schedule(node, token)
    if denial == "policy":
        await grant(node, "decrypt/old")
    elif denial == "entity":
        entity_id = (await node.ask("read", "auth/token/lookup-self", token=token))["entity_id"]
        await node.ask("update", f"identity/entity/id/{entity_id}", {"disabled": True})
    else:
        await node.ask("update", "secret/metadata/app", {"key": "transit/new"})
    assert "may not use the transit key" in await run_rotation(node)
    assert await read_app_secret(node) == {"value": "one"}
    await schedule(node, node.token)
    assert not await run_rotation(node)
    assert await read_app_secret(node) != {"value": "one"}


async def test_rotation_does_not_decrypt_for_whoever_removed_the_key() -> None:
    node = await new_node()
    await schedule(node, node.token)
    await node.ask("update", "secret/metadata/app", {"key": ""}, token=await grant(node))
    assert "previous transit key" in await run_rotation(node)
    assert await version_keys(node) == ["old"]
    with pytest.raises(FailedPrecondition, match="previous transit key"):
        await schedule(node, node.token)


@pytest.mark.parametrize(
    "change", [{"exclude_characters": "abc"}, {"type": "postgresql", "connection_url": "postgresql://127.0.0.1:1/a"}]
)
async def test_edited_rotator_does_not_inherit_the_requesters_key(change: dict[str, str]) -> None:
    node = await new_node()
    await node.ask("update", "secret/data/app", {"data": {"username": "app", "password": "first"}})
    await schedule(node, node.token)
    await node.ask("update", "secret/rotators/default", {"type": "password", **change}, token=await grant(node))
    assert "rotator has changed" in await run_rotation(node)
    assert len(await version_keys(node)) == 2
    await schedule(node, node.token)
    await run_rotation(node)
    assert len(await version_keys(node)) == 3


@pytest.mark.parametrize(
    ("operation", "path", "data"),
    [("patch", "metadata", {}), ("update", "import", {"versions": [{"version": 2, "text": "two"}]})],
)
async def test_route_that_sets_the_key_without_reencrypting_warns(operation: str, path: str, data: Any) -> None:
    node = await new_node()
    await node.ask("update", "secret/metadata/app", {"key": "transit/new"}, token=await grant(node))
    (warning,) = (await node.respond(operation, f"secret/{path}/app", {"key": "transit/new", **data})).warnings
    assert "version 1 was not re-encrypted" in warning


async def test_warning_names_the_cause_if_a_version_is_too_large_for_a_key() -> None:
    node = await new_node()
    await node.ask("update", "secret/data/large", {"text": "x" * 800_000})
    (warning,) = (await node.respond("update", "secret/metadata/large", {"key": "transit/new"})).warnings
    assert "bytes" in warning


async def move_transit_twice(node: CoreNode) -> None:
    await node.ask("update", "sys/remount", {"from": "transit", "to": "interim"})
    await node.ask("update", "sys/remount", {"from": "interim", "to": "team/keys"})


async def test_key_follows_its_mount() -> None:
    node = await new_node()
    await schedule(node, node.token)
    await move_transit_twice(node)
    assert await read_app_secret(node) == {"value": "one"}
    assert await run_rotation(node) == ""
    await node.ask("update", "secret/metadata/app", {"key": "team/keys/old"})
    assert await version_keys(node) == ["team/keys/old"] * 2
    with pytest.raises(NotFound):
        await node.ask("update", "transit/encrypt/old", {"plaintext": "YQ=="})


async def test_version_stays_readable_when_another_mount_takes_the_keys_path() -> None:
    node = await new_node()
    await move_transit_twice(node)
    for path, data in {"sys/mounts/transit": {"type": "transit"}, "transit/keys/old": {}}.items():
        await node.ask("update", path, data)
        assert await read_app_secret(node) == {"value": "one"}


@pytest.mark.parametrize(
    ("mount", "capability"),
    [("transit", "deny"), ("interim", "deny"), ("team/keys", "deny"), ("transit", "read"), ("team/keys", "read")],
)
async def test_following_a_key_bypasses_no_policy(mount: str, capability: str) -> None:
    node = await new_node()
    token = await grant(node)
    await move_transit_twice(node)
    rules = {f"{path}/*": {"capabilities": ["read", "update"]} for path in ("secret", "transit", "team/keys")}
    await node.ask("update", "sys/policies/acl/user", {"policy": json.dumps({"path": rules})})
    await node.ask("read", "secret/data/app", token=token)
    rules[f"{mount}/decrypt/old"] = {"capabilities": [capability]}
    await node.ask("update", "sys/policies/acl/user", {"policy": json.dumps({"path": rules})})
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/app", token=token)


@pytest.mark.parametrize("path", ["transit/", "transit/old", "interim/", "team/keys/"])
async def test_following_a_key_bypasses_no_network_rule(path: str) -> None:
    node = await new_node()
    await move_transit_twice(node)
    rule = {"path": path, "cidrs": ["10.1.0.0/16"], "mode": "enforced"}
    await node.ask("update", "sys/network-rules/rule/keys", rule, remote_address=ADDRESS)
    await node.ask("read", "secret/data/app", remote_address=ADDRESS)
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/app", remote_address="192.0.2.1:1000")


async def test_setting_the_key_again_reencrypts_with_its_latest_version() -> None:
    node = await new_node()
    await node.ask("update", "transit/keys/old/rotate")
    await node.ask("update", "secret/metadata/app", {"key": "transit/old"})
    await node.ask("update", "transit/keys/old/config", {"min_decryption_version": 2})
    assert await read_app_secret(node) == {"value": "one"}


@pytest.mark.parametrize("is_moved", [False, True])
async def test_setting_the_key_again_without_access_warns_only_after_a_rotation(is_moved: bool) -> None:
    node = await new_node()
    if is_moved:
        await move_transit_twice(node)
    token = await grant(node)
    repeat = ("update", "secret/metadata/app", {"key": "transit/old"})
    assert not (await node.respond(*repeat, token=token)).warnings
    await node.ask("update", f"{'team/keys' if is_moved else 'transit'}/keys/old/rotate")
    assert "version 1 was not re-encrypted" in (await node.respond(*repeat, token=token)).warnings[0]
    await node.ask(*repeat)
    assert not (await node.respond(*repeat, token=token)).warnings


async def test_setting_a_recreated_key_again_warns_that_it_cannot_decrypt() -> None:
    node = await new_node()
    await node.ask("update", "transit/keys/old/config", {"deletion_allowed": True})
    await node.ask("delete", "transit/keys/old")
    await node.ask("update", "transit/keys/old")
    response = await node.respond("update", "secret/metadata/app", {"key": "transit/old"})
    assert "version 1 was not re-encrypted" in response.warnings[0]
