"""Namespaces: isolation, access from ancestors, locking and deletion."""

import json
import secrets
from typing import Any

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice, request_id, run_due_work
from support.node.leases import count_lease_records, lease_node

from holdfast.core.audit import AuditBroker
from holdfast.core.background import garbage_collection
from holdfast.core.background.housekeeping import SWEEP_S
from holdfast.core.namespaces.table import DEPTH_MAX, Namespaces, stored_namespaces
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.conformance.leasing import LeaseEngine
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NamespaceLocked,
    NotFound,
    PermissionDenied,
    Unauthenticated,
    Unimplemented,
)
from holdfast.storage.transaction import Transaction

KV2 = {"type": "kv", "options": {"version": "2"}}
EVERYTHING = 'path "*" { capabilities = ["create", "read", "update", "patch", "delete", "list", "sudo"] }'


async def made(*paths: str) -> CoreNode:
    """A node with namespaces, each with a mount `kv/`."""
    node = await CoreNode().bootstrap()
    for path in paths:
        await node.ask("update", f"sys/namespaces/{path}")
        await node.ask("update", "sys/mounts/kv", KV2, namespace=path)
    return node


async def token_in(node: CoreNode, namespace: str, policy: str = EVERYTHING, **data: Any) -> Any:
    """Return the `auth` object of a token in a namespace, with a policy of that namespace."""
    name = "p" + secrets.token_hex(4)
    await node.ask("update", f"sys/policies/acl/{name}", {"policy": policy}, namespace=namespace)
    return await node.auth("auth/token/create", {"policies": [name], **data}, namespace=namespace)


async def table_of(node: CoreNode) -> Namespaces:
    return await stored_namespaces(Transaction(node.consensus, node.barrier))


@pytest.mark.parametrize(("alias", "version"), [("kv-v2", "2"), ("kv-v1", "1"), ("kv", "1")])
async def test_vault_names_of_the_kv_engine_work_with_the_namespace_in_the_path(alias: str, version: str) -> None:
    node = await made("a")
    await node.ask("update", "a/sys/mounts/new", {"type": alias}, vault_api=True)
    mount = await node.ask("read", "a/sys/mounts/new")
    assert (mount["type"], mount["options"]["version"]) == ("kv", version)


async def test_secrets_are_isolated_by_namespace_given_as_name_or_path_prefix() -> None:
    node = await made("a", "a/b")
    await node.ask("update", "kv/data/x", {"data": {"in": "a"}}, namespace="a")
    await node.ask("update", "kv/data/x", {"data": {"in": "b"}}, namespace="a/b/")
    for namespace, path, found in (
        ("a", "kv/data/x", "a"),
        ("", "a/kv/data/x", "a"),
        ("/a", "b/kv/data/x", "b"),
        ("root", "a/b/kv/data/x", "b"),
    ):
        assert (await node.ask("read", path, namespace=namespace))["data"] == {"in": found}
    assert await node.ask("list", "a/b/kv/metadata/") == {"keys": ["x"]}
    with pytest.raises(NotFound):
        await node.ask("read", "kv/data/x")
    assert list(await node.ask("read", "sys/mounts", namespace="a")) == ["kv/", "sys/"]
    assert list(await node.ask("read", "sys/mounts")) == ["secret/", "sys/"]


async def test_token_works_only_in_its_namespace_and_descendants() -> None:
    node = await made("a", "a/b", "c")
    for namespace in ("a", "a/b", "c"):
        await node.ask("update", "kv/data/x", {"data": {"in": namespace}}, namespace=namespace)
    token = (await token_in(node, "a", 'path "b/kv/data/x" { capabilities = ["read"] }'))["client_token"]
    assert (await node.ask("read", "kv/data/x", namespace="a/b", token=token))["data"] == {"in": "a/b"}
    assert (await node.ask("read", "b/kv/data/x", namespace="a", token=token))["data"] == {"in": "a/b"}
    everything = (await token_in(node, "a"))["client_token"]
    for namespace, used in (("a", token), ("c", token), ("", token), ("c", everything), ("", everything)):
        with pytest.raises(PermissionDenied):
            await node.ask("read", "kv/data/x", namespace=namespace, token=used)
    below = (await token_in(node, "a/b"))["client_token"]
    with pytest.raises(PermissionDenied, match="outside the token's namespace"):
        await node.ask("read", "kv/data/x", namespace="a", token=below)


async def test_policy_names_are_scoped_to_namespace() -> None:
    node = await made("a", "c")
    reading = 'path "kv/data/x" { capabilities = ["read"] }'
    await node.ask("update", "sys/policies/acl/p", {"policy": reading}, namespace="a")
    await node.ask("update", "sys/policies/acl/p", {"policy": EVERYTHING}, namespace="c")
    tokens = {}
    for namespace in ("a", "c"):
        await node.ask("update", "kv/data/x", {"data": {}}, namespace=namespace)
        making = node.request("update", "auth/token/create", {"policies": ["p"]}, namespace=namespace)
        tokens[namespace] = ((await node.core.handle(making)).auth or {})["client_token"]
    for _ in range(2):  # the second is served from the cache
        await node.ask("update", "kv/data/x", {"data": {}}, namespace="c", token=tokens["c"])
        with pytest.raises(PermissionDenied):
            await node.ask("update", "kv/data/x", {"data": {}}, namespace="a", token=tokens["a"])
        assert await node.ask("read", "kv/data/x", namespace="a", token=tokens["a"])


async def test_token_self_operations_default_to_the_tokens_namespace() -> None:
    node = await made("a", "a/b", "c")
    auth = await token_in(node, "a/b", ttl="1h")
    token = auth["client_token"]
    for namespace in ("", "", "a"):
        shown = await node.ask("read", "auth/token/lookup-self", namespace=namespace, token=token)
        assert shown["accessor"] == auth["accessor"]
        await node.ask("update", "auth/token/renew-self", namespace=namespace, token=token)
    for path in ("c/auth/token/lookup-self", "missing/auth/token/lookup-self", "sys/mounts"):
        with pytest.raises(PermissionDenied):
            await node.ask("read", path, token=token)
    await node.ask("update", "auth/token/revoke-self", token=token)
    with pytest.raises(Unauthenticated):
        await node.ask("read", "auth/token/lookup-self", token=token)


async def test_token_self_operations_work_from_descendant_namespaces() -> None:
    node = await made("a", "a/b")
    auth = await token_in(node, "a", ttl="1h")
    token = auth["client_token"]
    assert token.rpartition(".")[2] == (await node.ask("read", "sys/namespaces/a"))["id"]
    shown = await node.ask("read", "auth/token/lookup-self", namespace="a/b", token=token)
    assert shown["accessor"] == auth["accessor"]
    assert await node.ask("update", "auth/token/lookup-accessor", {"accessor": auth["accessor"]}, namespace="a")
    assert await node.ask("update", "auth/token/lookup-accessor", {"accessor": auth["accessor"]})
    await node.ask("update", "auth/token/renew-self", namespace="a/b", token=token)
    capabilities = await node.ask("update", "sys/capabilities-self", {"paths": "kv/x"}, namespace="a/b", token=token)
    assert "sudo" in capabilities["capabilities"]
    await node.ask("update", "auth/token/revoke-self", namespace="a/b", token=token)
    with pytest.raises(Unauthenticated):
        await node.ask("read", "auth/token/lookup-self", namespace="a", token=token)


async def test_capabilities_and_why_denied_use_request_namespace() -> None:
    node = await made("a", "a/b")
    policy = """
        path "b/kv/*" { capabilities = ["read"] }
        path "b/sys/*" { capabilities = ["update"] }
        """
    auth = await token_in(node, "a", policy)
    asked = {"paths": "kv/x", "accessor": auth["accessor"]}
    own = await node.ask(
        "update", "sys/capabilities-self", {"paths": "kv/x"}, namespace="a/b", token=auth["client_token"]
    )
    assert own["capabilities"] == ["read"]
    assert (await node.ask("update", "sys/capabilities-accessor", asked, namespace="a"))["capabilities"] == ["deny"]
    why = {"path": "b/kv/x", "accessor": auth["accessor"]}
    assert (await node.ask("update", "sys/why-denied", why, namespace="a"))["allowed"] is True
    assert (await node.ask("update", "sys/why-denied", why))["reason"] == "namespace"


async def test_child_namespace_token_needs_sudo_and_is_orphan_without_parent_policies() -> None:
    node = await made("a", "a/b")
    creating = 'path "b/auth/token/create" { capabilities = ["update"%s] }'
    without = (await token_in(node, "a", creating % ""))["client_token"]
    with pytest.raises(PermissionDenied, match="sudo"):
        await node.ask("update", "auth/token/create", {"policies": ["x"]}, namespace="a/b", token=without)
    sudo = (await token_in(node, "a", creating % ', "sudo"'))["client_token"]
    auth = await node.auth("auth/token/create", {"policies": ["x"]}, namespace="a/b", token=sudo)
    assert (auth["orphan"], auth["policies"]) == (True, ["default", "x"])
    with pytest.raises(PermissionDenied, match="root"):
        await node.ask("update", "auth/token/create", {"policies": ["root"]}, namespace="a")


async def test_root_only_paths_are_rejected_in_namespaces_after_authorization() -> None:
    from holdfast.core.mounts.router import SystemMount
    from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response

    async def answer(ctx: HandlerContext, view: StorageView) -> Response:
        return Response(data={})

    class RootPathEngine:
        type = "rooted"

        def paths(self) -> list[PathSpec]:
            return [PathSpec("", {Operation.READ: OperationSpec(answer, "")})]

    node = await CoreNode(system=[SystemMount("sys/rooted/", RootPathEngine(), "local/rooted")]).bootstrap()
    await node.ask("update", "sys/namespaces/a")
    assert await node.ask("read", "sys/rooted") == {}
    with pytest.raises(Unimplemented, match="root namespace only"):
        await node.ask("read", "sys/rooted", namespace="a")
    stranger = (await token_in(node, "a", 'path "kv/x" { capabilities = ["read"] }'))["client_token"]
    with pytest.raises(PermissionDenied):
        await node.ask("read", "sys/rooted", namespace="a", token=stranger)
    with pytest.raises(Unimplemented, match="root namespace"):
        await node.core.allowed(node.request("update", "sys/seal", namespace="a")).__aenter__()


async def test_missing_namespace_is_revealed_only_to_authorized_callers() -> None:
    node = await made("a")
    with pytest.raises(NotFound, match="no such namespace"):
        await node.ask("read", "kv/data/x", namespace="a/nowhere")
    token = (await token_in(node, "a", 'path "kv/*" { capabilities = ["read"] }'))["client_token"]
    errors = []
    for namespace in ("a/nowhere", "nowhere", "c/d"):
        with pytest.raises(PermissionDenied) as refused:
            await node.ask("read", "kv/data/x", namespace=namespace, token=token)
        errors.append(refused.value)
    with pytest.raises(Unauthenticated):
        await node.ask("read", "kv/data/x", namespace="nowhere", token="hfs.unknown")


async def test_namespaces_are_listed_read_and_annotated() -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(NotFound):
        await node.ask("list", "sys/namespaces")
    await node.ask("update", "sys/namespaces/a", {"custom_metadata": {"owner": "web", "cost": "1"}})
    await node.ask("update", "sys/namespaces/a/b")
    await node.ask("update", "sys/namespaces/z")
    assert (await node.ask("list", "sys/namespaces"))["keys"] == ["a/", "z/"]
    found = await node.ask("list", "sys/namespaces", {"recursive": True})
    assert found["keys"] == ["a/", "a/b/", "z/"]
    assert (await node.ask("list", "sys/namespaces", namespace="a"))["keys"] == ["b/"]
    changed = await node.ask("patch", "sys/namespaces/a", {"custom_metadata": {"cost": None, "tier": "2"}})
    assert changed["custom_metadata"] == {"owner": "web", "tier": "2"}
    shown = await node.ask("read", "sys/namespaces/a")
    assert shown == changed
    assert shown["path"] == "a/"
    assert shown["locked"] is False
    assert (await node.ask("read", "sys/namespaces/b", namespace="a"))["path"] == "a/b/"


@pytest.mark.parametrize(
    ("path", "data", "error"),
    [
        ("a", {}, AlreadyExists),
        ("kv", {}, AlreadyExists),
        ("a/kv", {}, AlreadyExists),
        ("x/y", {}, NotFound),
        ("sys", {}, InvalidArgument),
        ("a/root", {}, InvalidArgument),
        ("api-lock", {}, InvalidArgument),
        ("with space", {}, InvalidArgument),
        ("-dash", {}, InvalidArgument),
        (".dot", {}, InvalidArgument),
        ("n" * 65, {}, InvalidArgument),
        ("ü", {}, InvalidArgument),
        ("x", {"custom_metadata": {"a": [1]}}, InvalidArgument),
        ("x", {"custom_metadata": {"a": "b" * 2048}}, InvalidArgument),
        ("x", {"custom_metadata": 7}, InvalidArgument),
        ("x", {"other": 1}, InvalidArgument),
    ],
)
async def test_invalid_namespace_is_rejected_and_changes_nothing(path: str, data: Any, error: Any) -> None:
    node = await made("a")
    await node.ask("update", "sys/mounts/kv/deep", KV2)
    before = dict(node.consensus.records)
    with pytest.raises(error):
        await node.ask("update", f"sys/namespaces/{path}", data)
    assert node.consensus.records == before


async def test_mount_path_cannot_collide_with_namespace() -> None:
    node = await made("a")
    for path in ("a", "a/below"):
        with pytest.raises((AlreadyExists, NotFound)):
            await node.ask("update", f"sys/mounts/{path}", KV2)
        with pytest.raises(AlreadyExists):
            await node.ask("update", "sys/remount", {"from": "secret", "to": path})
    await node.ask("delete", "sys/namespaces/a")
    await node.ask("update", "sys/remount", {"from": "secret", "to": "a"})


async def test_namespace_depth_and_count_are_limited(monkeypatch: pytest.MonkeyPatch) -> None:
    from holdfast.core.namespaces import engine

    node = await CoreNode().bootstrap()
    path = ""
    for _ in range(DEPTH_MAX):
        path = f"{path}/n".removeprefix("/")
        await node.ask("update", f"sys/namespaces/{path}")
    with pytest.raises(InvalidArgument, match="deep"):
        await node.ask("update", f"sys/namespaces/{path}/n")
    monkeypatch.setattr(engine, "NAMESPACES_MAX", DEPTH_MAX)
    with pytest.raises(FailedPrecondition, match="the limit of"):
        await node.ask("update", "sys/namespaces/m")


async def test_namespace_deletion_removes_all_its_data(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(garbage_collection, "PIECE", 3)
    node = await made("keep")
    await node.ask("update", "kv/data/x", {"data": {"a": 1}}, namespace="keep")
    before = set(node.consensus.records)
    await node.ask("update", "sys/namespaces/a")
    await node.ask("update", "sys/namespaces/a/b")
    await node.ask("update", "sys/mounts/kv", KV2, namespace="a")
    for number in range(10):
        await node.ask("update", f"kv/data/{number}", {"data": {"a": number}}, namespace="a")
    token = (await token_in(node, "a"))["client_token"]
    with pytest.raises(FailedPrecondition, match="delete them first"):
        await node.ask("delete", "sys/namespaces/a")
    await node.ask("delete", "sys/namespaces/a/b")
    await node.ask("delete", "sys/namespaces/a")
    await node.ask("delete", "sys/namespaces/a")
    with pytest.raises(Unauthenticated):
        await node.ask("read", "kv/data/1", namespace="a", token=token)
    await node.ask("update", "sys/namespaces/a")
    with pytest.raises(NotFound):
        await node.ask("read", "kv/data/1", namespace="a")
    await node.ask("delete", "sys/namespaces/a")
    await run_due_work(node.housekeeper())
    assert not (await table_of(node)).dropping
    assert set(node.consensus.records) == before
    assert (await node.ask("read", "kv/data/x", namespace="keep"))["data"] == {"a": 1}


async def test_namespace_deletion_revokes_leases_first_including_disabled_mounts() -> None:
    engine = LeaseEngine()
    taken: list[str] = []
    revoke = engine.revoke

    async def noting(context: LeaseContext, view: StorageView) -> None:
        assert await view.get(f"live/{context.private['number']}"), "the mount's records went first"
        taken.append(context.private["number"])
        await revoke(context, view)

    engine.revoke = noting  # type: ignore[method-assign]
    rig = await lease_node(engine)
    await rig.ask("update", "sys/namespaces/a")
    for path in ("kept", "disabled"):
        await rig.ask("update", f"sys/mounts/{path}", {"type": "leasing"}, namespace="a")
        await rig.ask("update", f"{path}/config/r", {"ttl": "60s"}, namespace="a")
        await rig.ask("read", f"{path}/creds/r", namespace="a")
    await rig.ask("delete", "sys/mounts/disabled", namespace="a")
    await rig.ask("delete", "sys/namespaces/a")
    for _ in range(20):
        await rig.jobs.housekeeper.step()
        await rig.jobs.housekeeper.step()
        await rig.jobs.expire_leases()
    assert len(taken) == 2
    assert await count_lease_records(rig) == 0
    assert not (await table_of(rig)).dropping


async def test_namespace_mount_data_and_expired_tokens_are_cleaned_up() -> None:
    node = await made("a", "b")
    before = len(node.consensus.records)
    await token_in(node, "b", ttl="1m")
    policy = (await node.ask("list", "sys/policies/acl", namespace="b"))["keys"][1]
    await node.ask("delete", f"sys/policies/acl/{policy}", namespace="b")
    await node.ask("update", "kv/data/x", {"data": {}}, namespace="a")
    await node.ask("delete", "sys/mounts/kv", namespace="a")
    keeper = node.housekeeper()
    node.time += SWEEP_S * 2
    await run_due_work(keeper)
    assert len(node.consensus.records) == before + 1  # the token's cleanup marker


async def test_locked_namespace_and_descendants_serve_only_unlock() -> None:
    node = await made("a", "a/b", "c")
    token = (await token_in(node, "a"))["client_token"]
    key = (await node.ask("update", "sys/namespaces/api-lock/lock/a"))["unlock_key"]
    for namespace, path, used in (
        ("a", "kv/data/x", node.token),
        ("a/b", "kv/data/x", node.token),
        ("a", "auth/token/lookup-self", token),
        ("", "auth/token/lookup-self", token),
        ("", "a/sys/mounts", node.token),
    ):
        with pytest.raises(NamespaceLocked):
            await node.ask("read", path, namespace=namespace, token=used)
    for operation, path in (("update", "sys/namespaces/a/x"), ("delete", "sys/namespaces/a/b")):
        with pytest.raises(NamespaceLocked):
            await node.ask(operation, path)
    with pytest.raises(Unauthenticated):
        await node.ask("read", "kv/data/x", namespace="a", token="hfs.unknown")
    assert await node.ask("read", "sys/mounts", namespace="c")
    assert (await node.ask("read", "sys/namespaces/a/b"))["locked"] is True
    with pytest.raises(FailedPrecondition):
        await node.ask("update", "sys/namespaces/api-lock/lock/a")
    unlock = "sys/namespaces/api-lock/unlock"
    for data, error in (({}, InvalidArgument), ({"unlock_key": "x"}, PermissionDenied)):
        with pytest.raises(error):
            await node.ask("update", unlock, data, namespace="a", token=token)
    with pytest.raises(PermissionDenied):
        await node.ask("update", f"{unlock}/a", {"unlock_key": "x"})
    await node.ask("update", unlock, {"unlock_key": key}, namespace="a", token=token)
    assert await node.ask("read", "sys/mounts", namespace="a", token=token)
    await node.ask("update", "sys/namespaces/api-lock/lock", namespace="a", token=token)
    await node.ask("update", f"{unlock}/a")
    assert await node.ask("read", "sys/mounts", namespace="a/b")
    with pytest.raises(FailedPrecondition, match="not locked"):
        await node.ask("update", f"{unlock}/a")
    with pytest.raises(InvalidArgument, match="root namespace"):
        await node.ask("update", "sys/namespaces/api-lock/lock")


@pytest.mark.parametrize(
    ("operation", "path", "error"),
    [("update", "sys/namespaces/api-lock/lock/a", NamespaceLocked), ("delete", "sys/namespaces/a", NotFound)],
)
async def test_namespace_lock_or_deletion_aborts_write_in_flight(
    operation: str, path: str, error: type[Exception]
) -> None:
    node = await made("a")
    node.before_write(lambda: node.ask(operation, path))
    with pytest.raises(error):
        await node.ask("update", "kv/data/x", {"data": {}}, namespace="a")


async def test_request_id_is_scoped_to_namespace() -> None:
    node = await made("a", "c")
    writing = {"data": {"a": 1}}
    await node.ask("update", "kv/data/x", writing, namespace="a", request_id=request_id(1))
    assert await node.ask("update", "kv/data/x", writing, namespace="a", request_id=request_id(1))
    with pytest.raises(InvalidArgument, match="a different request"):
        await node.ask("update", "kv/data/x", writing, namespace="c", request_id=request_id(1))


async def test_token_uses_are_counted_in_token_namespace() -> None:
    node = await made("a", "a/b")
    token = (await token_in(node, "a", num_uses=2))["client_token"]
    for _ in range(2):
        await node.ask("read", "sys/mounts", namespace="a/b", token=token)
    with pytest.raises(Unauthenticated):
        await node.ask("read", "sys/mounts", namespace="a/b", token=token)


async def test_an_audit_entry_names_the_namespace_and_the_path_in_it() -> None:
    device = RecordingAuditDevice()
    node = await CoreNode(audit=AuditBroker([device])).bootstrap()
    id_ = (await node.ask("update", "sys/namespaces/a"))["id"]
    await node.ask("update", "sys/mounts/kv", KV2, namespace="a")
    for namespace, path in (("a", "kv/metadata"), ("", "a/kv/metadata")):
        with pytest.raises(NotFound):
            await node.ask("list", path, namespace=namespace)
        for entry in device.entries[-2:]:
            request = json.loads(entry.encode())["request"]
            assert (request["namespace"], request["path"]) == ({"id": id_, "path": "a/"}, "kv/metadata/")
    with pytest.raises(NotFound):
        await node.ask("read", "x/y", namespace="nowhere")
    assert json.loads(device.entries[-1].encode())["request"]["path"] == "nowhere/x/y"
