"""One secret through three protocols: JSON and text values, staging labels, IDs, attributes and recovery windows."""

import base64
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.core.background.periodic import PeriodicWork
from holdfast.engines.kv import KvEngine
from holdfast.engines.kv.secret import Secret
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import AlreadyExists, FailedPrecondition, InvalidArgument, NotFound, PermissionDenied

DAY_S = 86_400
ID = "11111111-2222-3333-4444-555555555555"


RELEASED = (
    "i6JpZNkgMDEyMzQ1Njc4OWFiY2RlZjAxMjM0NTY3ODlhYmNkZWanY3JlYXRlZNb/aw4OAKd1cGRhdGVk1v9rDg4Cp2N1cnJlbnQDpm9sZGVzdACsbWF4"
    "X3ZlcnNpb25zAKxjYXNfcmVxdWlyZWTCtmRlbGV0ZV92ZXJzaW9uX2FmdGVyX3MAr2N1c3RvbV9tZXRhZGF0YYGhYaFiqHZlcnNpb25zgwGT1v9rDg4A"
    "wMMCk9b/aw4OAcDCA5PW/2sODgLAwqZmb3JtYXQB"
)
"""Metadata written by commit 4d218e3: three versions, the first destroyed."""


async def write(node: CoreNode, **members: Any) -> Any:
    return await node.ask("update", "secret/data/app", members)


async def read(node: CoreNode, **members: Any) -> Any:
    return await node.ask("read", "secret/data/app", {"details": True, **members})


async def purge(node: CoreNode) -> None:
    engine = KvEngine()
    work = PeriodicWork(
        node.consensus, engines={"kv": engine}, methods={}, barrier=node.open_barrier, runtime=node.runtime
    )
    while await work.step():
        pass


async def vault(node: CoreNode) -> Any:
    return (await node.ask("read", "secret/data/app"))["data"]


@pytest.mark.parametrize(
    ("written", "as_object", "as_text"),
    [
        ({"text": '{"user": "a",\n"n": 1.50}'}, {"user": "a", "n": 1.5}, {"text": '{"user": "a",\n"n": 1.50}'}),
        ({"text": "Server=db;"}, {"value": "Server=db;"}, {"text": "Server=db;"}),
        ({"text": '{"a":1,"a":2}'}, {"value": '{"a":1,"a":2}'}, {"text": '{"a":1,"a":2}'}),
        ({"text": "{ä"}, {"value": "{ä"}, {"text": "{ä"}),
        ({"text": ""}, {"value": ""}, {"text": ""}),
        ({"binary": "AAH/"}, {"value_base64": "AAH/"}, {"binary": "AAH/"}),
        ({"data": {"user": "a"}}, {"user": "a"}, {"text": '{"user":"a"}'}),
        ({"data": {"value": "a"}}, {"value": "a"}, {"text": "a"}),
        ({"data": {"value": "a", "b": 1}}, {"value": "a", "b": 1}, {"text": '{"value":"a","b":1}'}),
        ({"data": {"value_base64": "AAH/"}}, {"value_base64": "AAH/"}, {"binary": "AAH/"}),
        ({"data": {"value_base64": "?"}}, {"value_base64": "?"}, {"text": "?"}),
    ],
)
async def test_writes_are_consistent_across_protocols(written: dict[str, Any], as_object: Any, as_text: Any) -> None:
    node = await CoreNode().bootstrap()
    await write(node, **written)
    assert await vault(node) == as_object
    answer = await read(node)
    assert {name: answer[name] for name in ("text", "binary") if name in answer} == as_text


async def test_pending_version_is_read_only_on_request() -> None:
    node = await CoreNode().bootstrap()
    await write(node, text="old")
    await write(node, text="next", version_id=ID, stages=["AWSPENDING"])
    assert await vault(node) == {"value": "old"}
    assert (await read(node, stage="AWSPENDING"))["text"] == "next"
    metadata = await node.ask("read", "secret/metadata/app")
    assert (metadata["current_version"], list(metadata["versions"])) == (1, ["1", "2"])

    now = (await read(node))["metadata"]["version_id"]
    with pytest.raises(InvalidArgument):  # it is attached to another version, which must be named
        await node.ask("update", "secret/stages/app", {"stage": "AWSCURRENT", "move_to": ID})
    await node.ask("update", "secret/stages/app", {"stage": "AWSCURRENT", "move_to": ID, "remove_from": now})
    assert await vault(node) == {"value": "next"}
    assert (await read(node, stage="AWSPREVIOUS"))["text"] == "old"


async def test_version_selectors_must_identify_same_version() -> None:
    node = await CoreNode().bootstrap()
    await write(node, text="a", version_id=ID)
    await write(node, text="b")
    assert (await read(node, version_id=ID, stage="AWSPREVIOUS", version=1))["text"] == "a"
    with pytest.raises(FailedPrecondition):
        await read(node, version_id=ID, stage="AWSCURRENT")
    with pytest.raises(NotFound):
        await read(node, version_id=ID, stage="NONE")


async def test_staging_labels_follow_kv_writes() -> None:
    node = await CoreNode().bootstrap()
    for number in range(3):
        await write(node, data={"n": number})
    assert (await read(node, stage="AWSPREVIOUS"))["metadata"]["version"] == 2
    versions = (await node.ask("read", "secret/metadata/app", {"details": True}))["versions"]
    assert [one["stages"] for one in versions] == [[], ["AWSPREVIOUS"], ["AWSCURRENT"]]


async def test_labeled_version_is_not_pruned() -> None:
    node = await CoreNode().bootstrap()
    await write(node, text="kept", stages=["AWSCURRENT", "RELEASE-1"])
    for number in range(12):
        await write(node, text=str(number))
    assert (await read(node, stage="RELEASE-1"))["text"] == "kept"
    metadata = await node.ask("read", "secret/metadata/app")
    assert list(map(int, metadata["versions"])) == [1, *range(4, 14)]


async def test_write_with_same_version_id_is_idempotent() -> None:
    node = await CoreNode().bootstrap()
    first = await write(node, text="a", version_id=ID)
    assert await write(node, text="a", version_id=ID, options={"exists": False}) == first
    with pytest.raises(AlreadyExists):
        await write(node, text="b", version_id=ID)
    with pytest.raises(AlreadyExists):
        await write(node, text="a", options={"exists": False})
    assert (await read(node, version_id=ID.replace("-", "")))["metadata"]["version"] == 1


async def test_disabled_version_is_unreadable_until_enabled() -> None:
    node = await CoreNode().bootstrap()
    await write(node, text="a", content_type="text/plain", expires="2030-01-01T00:00:00Z")
    await node.ask("update", "secret/attributes/app", {"enabled": False})
    for details in (False, True):
        with pytest.raises(FailedPrecondition):
            await node.ask("read", "secret/data/app", {"details": details})
    await node.ask("update", "secret/attributes/app", {"enabled": True})
    metadata = (await read(node))["metadata"]
    assert (metadata["content_type"], metadata["expires"][:10]) == ("text/plain", "2030-01-01")


async def test_secret_has_current_version_tags_and_older_versions_keep_theirs() -> None:
    node = await CoreNode().bootstrap()
    await write(node, text="a", tags={"env": "test", "empty": ""})
    await write(node, text="b", tags={"env": "prod"})
    assert (await node.ask("read", "secret/metadata/app"))["custom_metadata"] == {"env": "prod"}
    assert (await read(node, version=1))["metadata"]["tags"] == {"env": "test", "empty": ""}
    await node.ask("patch", "secret/metadata/app", {"tags": {"team": "web", "env": None}})
    assert (await read(node))["metadata"]["tags"] == {"team": "web"}


async def test_deleted_secret_is_recoverable_within_recovery_window() -> None:
    node = await CoreNode().bootstrap()
    await write(node, text="a")
    await node.ask("delete", "secret/metadata/app", {"recovery_window": 7 * DAY_S})
    answer = await node.ask("read", "secret/data/app")
    assert answer["data"] is None
    assert answer["metadata"]["deletion_time"]
    for operation, path, data in (
        ("read", "data", {"details": True}),
        ("update", "data", {"text": "b"}),
        ("update", "undelete", {"versions": 1}),
    ):
        with pytest.raises(FailedPrecondition):
            await node.ask(operation, f"secret/{path}/app", data)
    listed = await node.ask("list", "secret/metadata", {"details": True, "deleted": True})
    assert [one["purge_time"][:10] for one in listed["secrets"]] == ["2027-01-22"]

    await node.ask("update", "secret/recover/app")
    assert await vault(node) == {"value": "a"}

    await node.ask("delete", "secret/metadata/app", {"recovery_window": 7 * DAY_S})
    node.time += 7 * DAY_S
    with pytest.raises(NotFound):
        await vault(node)
    await write(node, text="another")
    assert (await read(node))["metadata"]["version"] == 1


async def test_periodic_task_purges_secrets_after_recovery_window() -> None:
    node = await CoreNode().bootstrap()
    records = len(node.consensus.records)
    await write(node, text="a")
    await node.ask("delete", "secret/metadata/app", {"recovery_window": DAY_S})
    await purge(node)
    assert len(node.consensus.records) == records + 3
    node.time += DAY_S
    await purge(node)
    assert len(node.consensus.records) == records + 1, "only the log of erasures remains"


async def test_purge_protection_blocks_early_purge_and_is_permanent() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/config", {"recovery_window": "7d", "purge_protection": True})
    await write(node, text="a")
    for path, data in (("purge/app", {}), ("destroy/app", {"versions": 1}), ("config", {"purge_protection": False})):
        with pytest.raises(FailedPrecondition):
            await node.ask("update", f"secret/{path}", data)
    await node.ask("delete", "secret/metadata/app", {"recovery_window": 0})
    await node.ask("update", "secret/recover/app")
    assert await vault(node) == {"value": "a"}


async def test_transit_encrypted_data_requires_key_permission() -> None:
    node = await CoreNode(engines=[TransitEngine()]).bootstrap()
    await node.ask("update", "sys/mounts/transit", {"type": "transit"})
    with pytest.raises(FailedPrecondition):
        await write(node, text="a", settings={"key": "transit/shop"})
    await node.ask("update", "transit/keys/shop")
    records = len(node.consensus.records)
    written = {"text": "a", "version_id": ID, "settings": {"key": "transit/shop"}}
    await write(node, **written)
    await write(node, **written)
    assert len(node.consensus.records) == records + 2
    assert await vault(node) == {"value": "a"}
    assert (await read(node))["text"] == "a"
    await node.ask("update", "sys/policies/acl/reader", {"policy": 'path "secret/*" { capabilities = ["read"] }'})
    made = await node.core.handle(node.request("update", "auth/token/create", {"policies": ["reader"]}))
    assert made.auth is not None
    with pytest.raises(PermissionDenied):
        await node.ask("read", "secret/data/app", token=made.auth["client_token"])
    await node.ask("update", "secret/metadata/app", {"key": ""})
    await write(node, text="b")
    assert (await node.ask("read", "secret/data/app", token=made.auth["client_token"]))["data"] == {"value": "b"}


def test_secret_from_first_release_is_readable_with_labels() -> None:
    record = base64.b64decode(RELEASED)
    secret = Secret.decode(record)
    assert (secret.current, secret.labels()) == (3, {"AWSCURRENT": 3, "AWSPREVIOUS": 2})
    assert secret.versions[1].destroyed


async def test_list_details_require_read_or_describe_permission() -> None:
    node = await CoreNode().bootstrap()
    for name in ("hidden", "read", "described"):
        await node.ask("update", f"secret/data/team/{name}", {"text": "a", "tags": {"owner": name}})
    rules = """
path "secret/metadata/team/" { capabilities = ["list"] }
path "secret/data/team/read" { capabilities = ["read"] }
path "secret/metadata/team/described" { capabilities = ["read"] }
"""
    await node.ask("update", "sys/policies/acl/reader", {"policy": rules})
    made = await node.core.handle(node.request("update", "auth/token/create", {"policies": ["reader"]}))
    assert made.auth is not None
    for filtered, seen in ((False, ["described", "read"]), (True, ["read"])):
        asked = {"details": True, "filtered": filtered}
        found = await node.ask("list", "secret/metadata/team", asked, token=made.auth["client_token"])
        assert sorted(found["keys"]) == seen
