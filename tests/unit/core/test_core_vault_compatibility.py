"""Behaviour that Vault's users rely on and that the differential tests cannot compare."""

import asyncio

import pytest
from support.node.core_node import CoreNode

from holdfast.proto.errors import (
    AlreadyExists,
    InvalidArgument,
    NotFound,
    Unimplemented,
)
from holdfast.storage.transaction import Transaction

UNVERSIONED = {"type": "kv", "options": {"version": "1"}}
POLICY = {"policy": 'path "secret/*" { capabilities = ["read"] }'}


async def new_cluster() -> CoreNode:
    node = CoreNode()
    txn = Transaction(node.consensus, node.barrier)
    node.token = await node.core.bootstrap(txn)
    await node.consensus.propose(txn.batch(), timeout_s=1)
    return node


async def test_enabling_an_engine_replaces_the_unused_default_mount_once() -> None:
    node = await new_cluster()
    with pytest.raises(NotFound):
        await node.ask("read", "secret/data/a")
    with pytest.raises(InvalidArgument):
        await node.ask("update", "sys/mounts/secret", {"type": "absent"})
    assert (await node.ask("read", "sys/mounts/secret"))["options"] == {"version": "2"}
    await node.ask("update", "sys/mounts/secret", UNVERSIONED)
    assert (await node.ask("read", "sys/mounts/secret"))["options"] == {"version": "1"}
    with pytest.raises(AlreadyExists):
        await node.ask("update", "sys/mounts/secret", UNVERSIONED)


@pytest.mark.parametrize(
    "requests",
    [
        [("update", "secret/data/a", {"data": {"b": "c"}})],
        [("update", "secret/data/a", {"data": {"b": "c"}}), ("delete", "secret/metadata/a", {})],
        [("update", "secret/config", {"max_versions": 3})],
        [("update", "sys/mounts/secret/tune", {"description": "ours"})],
    ],
)
async def test_a_default_mount_that_was_used_is_not_replaced(
    requests: list[tuple[str, str, dict[str, object]]],
) -> None:
    node = await new_cluster()
    for request in requests:
        await node.ask(*request)
    with pytest.raises(AlreadyExists):
        await node.ask("update", "sys/mounts/secret", UNVERSIONED)


async def test_a_write_that_commits_while_the_mount_is_being_replaced_is_not_lost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = await new_cluster()
    propose, evaluated, written = node.consensus.propose, asyncio.Event(), asyncio.Event()

    async def delay_first(*args: object, **options: object) -> object:
        if not evaluated.is_set():
            evaluated.set()
            await written.wait()
        return await propose(*args, **options)

    monkeypatch.setattr(node.consensus, "propose", delay_first)
    replacement = asyncio.ensure_future(node.ask("update", "sys/mounts/secret", UNVERSIONED))
    await evaluated.wait()
    await node.ask("update", "secret/data/a", {"data": {"b": "c"}})
    written.set()
    with pytest.raises(AlreadyExists):
        await replacement
    assert (await node.ask("read", "secret/data/a"))["data"] == {"b": "c"}


@pytest.mark.parametrize(
    ("operation", "action"),
    [("update", "seal"), ("update", "unseal"), ("read", "seal-status"), ("delete", "delete-sealed")],
)
async def test_sealing_a_namespace_is_rejected(operation: str, action: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    with pytest.raises(Unimplemented):
        await node.ask(operation, f"sys/namespaces/team/{action}", vault_api=True)
    with pytest.raises(InvalidArgument):
        await node.ask("update", "sys/namespaces/other", {"seal": 'seal "shamir" {}'}, vault_api=True)
    assert (await node.ask("list", "sys/namespaces", {"recursive": True}))["keys"] == ["team/"]


async def test_a_token_is_shown_only_the_namespaces_that_its_policies_reach() -> None:
    node = await CoreNode().bootstrap()
    for name in ("red", "blue"):
        await node.ask("update", f"sys/namespaces/{name}")
    await node.ask("update", "sys/policies/acl/red", {"policy": 'path "red/kv/*" { capabilities = ["read"] }'})
    created = await node.core.handle(node.request("update", "auth/token/create", {"policies": ["red"]}))
    visible = await node.ask("read", "sys/internal/ui/namespaces", token=created.auth["client_token"])
    assert visible["keys"] == ["", "red/"]


async def test_the_token_method_rejects_settings_that_would_have_no_effect() -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(InvalidArgument, match="does not apply"):
        await node.ask("update", "sys/auth/token/tune", {"token_type": "batch"})


async def test_the_openapi_document_has_the_tuning_paths_and_the_roots_of_lists() -> None:
    node = await CoreNode().bootstrap()
    paths = (await node.ask("read", "sys/internal/specs/openapi"))["paths"]
    assert {"get", "post"} <= paths["/sys/mounts/{path}/tune"].keys() & paths["/sys/auth/{path}/tune"].keys()
    assert "get" in paths["/secret/metadata"]
