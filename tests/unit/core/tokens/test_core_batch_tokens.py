"""Batch tokens are not stored, but still expire and are revoked with their parent."""

import secrets
from typing import Any

import pytest
from support.node.core_node import CoreNode

from holdfast.core.mounts.scope import ROOT
from holdfast.core.tokens.batch import BATCH_CHARS_MAX, BATCH_PREFIX, BatchTokens
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound, PermissionDenied, Unauthenticated
from holdfast.storage.batch import Precondition

SELF = 'path "auth/token/*" { capabilities = ["read", "update", "sudo"] }'


async def started() -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/self", {"policy": SELF})
    return node


async def made(node: CoreNode, data: dict[str, Any] | None = None, path: str = "auth/token/create", **more: Any) -> str:
    given = {"type": "batch", "policies": "self", **(data or {})}
    auth = (await node.core.handle(node.request("update", path, given, **more))).auth
    assert auth is not None
    assert (auth["token_type"], auth["accessor"], auth["renewable"]) == ("batch", "", False)
    return str(auth["client_token"])


async def known(node: CoreNode, token: str, **more: Any) -> Any:
    return await node.ask("read", "auth/token/lookup-self", token=token, **more)


async def test_batch_token_works_without_storage_write() -> None:
    node = await started()
    node.consensus.proposed.clear()
    token = await made(node, {"ttl": "1h", "meta": {"team": "web"}, "display_name": "job"})
    assert token.startswith(BATCH_PREFIX)
    assert all(not batch.puts for batch in node.consensus.proposed)
    shown = await known(node, token)
    assert (shown["type"], shown["ttl"], shown["meta"], shown["display_name"]) == (
        "batch",
        3600,
        {"team": "web"},
        "token-job",
    )
    assert (await node.ask("update", "auth/token/lookup", {"token": token}))["policies"] == ["default", "self"]
    node.time += 3600
    with pytest.raises(Unauthenticated):
        await known(node, token)
    with pytest.raises(NotFound):
        await node.ask("update", "auth/token/lookup", {"token": token})


async def test_batch_token_is_revoked_with_parent_unless_orphan() -> None:
    node = await started()
    parent = await made_service(node)
    child, orphan = await made(node, token=parent), await made(node, path="auth/token/create-orphan", token=parent)
    await known(node, child)
    await node.ask("update", "auth/token/revoke", {"token": parent})
    with pytest.raises(Unauthenticated):
        await known(node, child)
    assert (await known(node, orphan))["orphan"] is True


async def made_service(node: CoreNode) -> str:
    auth = (await node.core.handle(node.request("update", "auth/token/create", {"policies": "self"}))).auth
    assert auth is not None
    return str(auth["client_token"])


async def test_batch_token_cannot_be_renewed_revoked_or_create_tokens() -> None:
    node = await started()
    token = await made(node)
    for path in ("renew-self", "revoke-self", "create"):
        with pytest.raises(FailedPrecondition, match="batch"):
            await node.ask("update", f"auth/token/{path}", token=token)
    for path in ("renew", "revoke", "revoke-orphan"):
        with pytest.raises(FailedPrecondition, match="batch"):
            await node.ask("update", f"auth/token/{path}", {"token": token})


@pytest.mark.parametrize(
    ("data", "field"),
    [
        ({"num_uses": 3}, "num_uses"),
        ({"period": "1h"}, "period"),
        ({"explicit_max_ttl": "1h"}, "explicit_max_ttl"),
        ({"policies": "root"}, "policies"),
    ],
)
async def test_options_that_need_storage_are_rejected_by_name(data: Any, field: str) -> None:
    node = await started()
    with pytest.raises(InvalidArgument) as refusal:
        await made(node, data)
    assert refusal.value.field == field


async def test_batch_token_too_large_for_header_is_rejected() -> None:
    node = await started()
    with pytest.raises(FailedPrecondition, match="service token"):
        await made(node, {"meta": {str(n): "x" * 100 for n in range(40)}})
    assert len(await made(node, {"meta": {str(n): "x" * 40 for n in range(40)}})) <= BATCH_CHARS_MAX


async def test_forged_and_damaged_tokens_are_rejected_like_any_other() -> None:
    node = await started()
    token = await made(node)
    other = await made(await started())
    messages = set()
    for wrong in (
        BATCH_PREFIX,
        token[:-1],
        token + "A",
        token[:20] + "A" + token[21:],
        other,
        BATCH_PREFIX + "é",
        token + "=",
        BATCH_PREFIX + "x" * 5000,
        BATCH_PREFIX + "AQAAAAF" + "A" * 60,
        "hfs.x",
        BATCH_PREFIX + "AQAAAAk" + "A" * 60,
    ):
        if wrong == token:
            continue
        with pytest.raises(Unauthenticated) as refusal:
            await known(node, wrong)
        messages.add(str(refusal.value))
    assert len(messages) == 1


async def test_batch_token_survives_key_rotation_until_its_term_is_dropped() -> None:
    node = await started()
    old = await made(node)
    rotated = node.barrier.keyring.rotated(secrets.token_bytes)
    node.barrier.adopt(rotated, Precondition(key=b"c", revision=0))
    node.barrier._fence = None  # the local consensus of this test keeps no keyring
    new = await made(node)
    await known(node, old)
    await known(node, new)
    await node.ask("update", "secret/data/x", {"data": {}})
    barrier = node.barrier
    token = barrier.keyring.without([1])
    assert token.terms == (2,)
    only_new = CoreNode(node.consensus, keyring=token)
    batch = BatchTokens(only_new.open_barrier)
    assert await batch._decrypt(new, ROOT) is not None
    assert await batch._decrypt(old, ROOT) is None


async def test_token_role_sets_token_type() -> None:
    node = await started()
    for name, type_ in (("b", "batch"), ("db", "default-batch"), ("s", "service")):
        await node.ask("update", f"auth/token/roles/{name}", {"allowed_policies": "self", "token_type": type_})
    kinds = {}
    for name in ("b", "db", "s"):
        auth = (await node.core.handle(node.request("update", f"auth/token/create/{name}", {}))).auth
        assert auth is not None
        kinds[name] = auth["token_type"]
    assert kinds == {"b": "batch", "db": "batch", "s": "service"}
    auth = (await node.core.handle(node.request("update", "auth/token/create/db", {"type": "service"}))).auth
    assert auth is not None
    assert auth["token_type"] == "service"
    with pytest.raises(PermissionDenied):
        await node.ask("update", "auth/token/create/b", {"type": "service"})
    with pytest.raises(InvalidArgument):
        await node.ask("update", "auth/token/roles/x", {"token_type": "batched"})


async def test_login_issues_batch_token_with_bound_cidrs() -> None:
    node = await started()
    await node.ask("update", "sys/auth/userpass")
    user = {"password": "a password", "token_policies": "self", "token_type": "batch"}
    await node.ask("update", "auth/userpass/users/alice", user | {"token_bound_cidrs": "10.0.0.0/8"})
    request = node.request("update", "auth/userpass/login/alice", {"password": "a password"}, token="")
    here = {"remote_address": "10.0.0.1:5"}
    response = await node.core.handle(
        node.request(
            "update",
            "auth/userpass/login/alice",
            {"password": "a password"},
            token="",
            **here,
        )
    )
    assert request.token == ""
    assert response.auth is not None
    token = response.auth["client_token"]
    assert token.startswith(BATCH_PREFIX)
    assert (await known(node, token, **here))["display_name"] == "userpass-alice"
    with pytest.raises(Unauthenticated):
        await known(node, token, remote_address="192.168.0.1:5")


async def test_explicit_max_ttl_limits_login_batch_token() -> None:
    node = await started()
    await node.ask("update", "sys/auth/userpass")
    user = {"password": "a password", "token_type": "batch", "token_ttl": "1h", "token_explicit_max_ttl": "10m"}
    await node.ask("update", "auth/userpass/users/alice", user)
    made = await node.auth("auth/userpass/login/alice", {"password": "a password"}, token="")
    assert (made["token_type"], made["lease_duration"], made["renewable"]) == ("batch", 600, False)
