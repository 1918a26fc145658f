"""The token lifecycle: creation limits, renewal, use counts and immediate tree revocation."""

import asyncio
import contextlib
from collections.abc import Callable, Coroutine
from typing import Any

import pytest
from support.node.core_node import CoreNode, request_id
from support.node.leases import lease_node
from support.node.local_consensus import LocalConsensus
from support.node.stored_state import count_tokens

from holdfast.core.mounts.scope import ROOT
from holdfast.core.pipeline.call import Limits
from holdfast.core.plugin.helpers.times import LONGEST_TTL_S
from holdfast.core.tokens.store import DEPTH_MAX, tokens_prefix
from holdfast.proto.errors import (
    FailedPrecondition,
    InvalidArgument,
    NamespaceLocked,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)
from holdfast.storage.transaction import Transaction

ALL = 'path "*" { capabilities = ["create", "read", "update", "delete", "list"] }'


def in_node(test: Callable[[CoreNode], Coroutine[Any, Any, None]]) -> Callable[[], None]:
    def run() -> None:
        async def main() -> None:
            node = await CoreNode().bootstrap()
            await node.ask("update", "sys/policies/acl/all", {"policy": ALL})
            await node.ask("update", "sys/policies/acl/own", {"policy": ALL.replace("*", "secret/*", 1)})
            await test(node)

        asyncio.run(main())

    run.__name__ = test.__name__
    return run


async def auth(node: CoreNode, path: str = "create", token: str = "", **data: Any) -> dict[str, Any]:
    return await node.auth(f"auth/token/{path}", data, **({"token": token} if token else {}))


async def make(node: CoreNode, path: str = "create", token: str = "", **data: Any) -> str:
    return str((await auth(node, path, token, **data))["client_token"])


async def valid(node: CoreNode, token: str) -> bool:
    try:
        await node.ask("read", "auth/token/lookup-self", token=token)
    except Unauthenticated:
        return False
    return True


@in_node
async def test_child_policies_are_subset_of_parent(node: CoreNode) -> None:
    made = await auth(node, policies=["all"], ttl="1h", meta={"team": "web"}, display_name="ci job")
    assert made["policies"] == ["all", "default"]
    assert made["lease_duration"] == 3600
    token = made["client_token"]
    shown = await node.ask("read", "auth/token/lookup-self", token=token)
    assert (shown["display_name"], shown["meta"], shown["orphan"]) == ("token-ci-job", {"team": "web"}, False)
    assert token not in str(shown)

    assert (await auth(node, token=token))["policies"] == ["all", "default"]
    assert (await auth(node, token=token, policies="default", no_default_policy=True))["policies"] == ["default"]
    for data in (
        {"policies": ["own"]},
        {"policies": ["root"]},
        {"no_parent": True},
        {"period": "1h"},
    ):
        with pytest.raises(PermissionDenied):
            await auth(node, token=token, **data)
    with pytest.raises(PermissionDenied):
        await auth(node, "create-orphan", token=token)


@in_node
async def test_token_expires_with_ttl_or_any_ancestor(node: CoreNode) -> None:
    parent = await make(node, policies=["all"], ttl="2h")
    child = await make(node, token=parent, ttl="10h")
    grandchild = await make(node, token=child, ttl="10h")
    assert [await valid(node, token) for token in (parent, child, grandchild)] == [True] * 3
    node.time += 2 * 3600
    assert [await valid(node, token) for token in (parent, child, grandchild)] == [False] * 3


@in_node
async def test_cached_token_is_rejected_after_expiry(node: CoreNode) -> None:
    parent = await make(node, policies=["all"], ttl="2h")
    child = await make(node, token=parent, ttl="10h")
    await node.ask("update", "secret/data/x", {"data": {}}, token=child)
    node.time += 2 * 3600
    for operation, data in (("read", None), ("update", {"data": {}})):
        with pytest.raises(Unauthenticated):
            await node.ask(operation, "secret/data/x", data, token=child)


@in_node
async def test_revocation_covers_exactly_the_token_tree(node: CoreNode) -> None:
    top = await make(node, policies=["all"])
    middle = await auth(node, token=top)
    leaf = await make(node, token=middle["client_token"])
    beside = await make(node, token=top)
    orphan = await make(node, "create-orphan", policies=["all"])
    await node.ask("update", "auth/token/revoke-accessor", {"accessor": middle["accessor"]})
    assert [await valid(node, token) for token in (top, beside, orphan)] == [True] * 3
    assert [await valid(node, token) for token in (middle["client_token"], leaf)] == [False] * 2
    with pytest.raises(NotFound):
        await node.ask("update", "auth/token/lookup", {"token": leaf})
    await node.ask("update", "auth/token/revoke", {"token": top})
    assert not await valid(node, beside)
    await node.ask("update", "auth/token/revoke-self", token=orphan)
    assert not await valid(node, orphan)


@in_node
async def test_revoke_orphan_preserves_children(node: CoreNode) -> None:
    top = await make(node, policies=["all"])
    child = await make(node, token=top)
    grandchild = await make(node, token=child)
    await node.ask("update", "auth/token/revoke-orphan", {"token": top})
    assert not await valid(node, top)
    assert await valid(node, child)
    assert await valid(node, grandchild)
    assert (await node.ask("read", "auth/token/lookup-self", token=child))["orphan"]


async def test_cleanup_deletes_the_marker_of_a_parent_from_below_feature_level_3() -> None:
    node = await lease_node()
    tokens = tokens_prefix(ROOT)
    before = await Transaction(node.consensus, node.barrier).list(f"{tokens}/id")
    parent = await make(node)
    txn = Transaction(node.consensus, node.barrier)
    (parent_hash,) = set(await txn.list(f"{tokens}/id")).difference(before)
    marker = f"{tokens}/child-created/{parent_hash}"
    txn.put(marker, b"")
    await node.consensus.propose(txn.batch(), timeout_s=1)
    await node.ask("update", "auth/token/revoke", {"token": parent})
    await node.jobs.expire_leases()
    assert await Transaction(node.consensus, node.barrier).get(marker) is None


@pytest.mark.parametrize("head_start", range(12))
async def test_every_child_that_is_acknowledged_during_revoke_orphan_becomes_an_orphan(head_start: int) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/policies/acl/all", {"policy": ALL})
    top = await make(node, policies=["all"])
    children = [await make(node, token=top)]

    async def create_until_revoked() -> None:
        with contextlib.suppress(Unauthenticated):
            while len(children) < 200:
                children.append(await make(node, token=top))

    async def revoke() -> None:
        for _ in range(head_start):
            await asyncio.sleep(0)
        await node.ask("update", "auth/token/revoke-orphan", {"token": top})

    await asyncio.gather(create_until_revoked(), create_until_revoked(), revoke())
    assert len(children) < 200, "the revocation waited until no more children were created"
    for child in children:
        assert (await node.ask("read", "auth/token/lookup-self", token=child))["orphan"]


@in_node
async def test_siblings_are_created_without_conflicts(node: CoreNode) -> None:
    top = await make(node, policies=["all"])
    before = len(node.consensus.proposed)
    await asyncio.gather(*(make(node, token=top) for _ in range(20)))
    assert len(node.consensus.proposed) - before == 20


@in_node
async def test_renewal_is_capped_by_max_ttl(node: CoreNode) -> None:
    token = await make(node, policies=["all"], ttl="1h", explicit_max_ttl="3h")
    node.time += 1800
    assert (await auth(node, "renew-self", token))["lease_duration"] == 3600
    response = await node.core.handle(
        node.request("update", "auth/token/renew-self", {"increment": "10h"}, token=token)
    )
    assert response.auth is not None
    assert response.auth["lease_duration"] == 3 * 3600 - 1800
    assert response.auth["client_token"] == ""
    assert response.warnings
    node.time += 3 * 3600 - 1800
    assert not await valid(node, token)
    fixed = await make(node, policies=["all"], renewable=False)
    with pytest.raises(FailedPrecondition):
        await node.ask("update", "auth/token/renew", {"token": fixed})


@in_node
async def test_periodic_token_renews_indefinitely(node: CoreNode) -> None:
    token = await make(node, policies=["all"], period="1h")
    for _ in range(1000):
        node.time += 3500
        assert (await auth(node, "renew-self", token))["lease_duration"] == 3600
    node.time += 3600
    assert not await valid(node, token)


@in_node
async def test_system_max_ttl_caps_tokens(node: CoreNode) -> None:
    response = await node.core.handle(
        node.request("update", "auth/token/create", {"policies": ["all"], "ttl": "10000h"})
    )
    assert response.auth is not None
    assert response.auth["lease_duration"] == LONGEST_TTL_S
    assert response.warnings
    assert (await auth(node, policies=["root"]))["lease_duration"] == 0


@in_node
async def test_reads_and_rejections_consume_token_uses(node: CoreNode) -> None:
    await node.ask("update", "secret/data/x", {"data": {"a": 1}})
    token = await make(node, policies=["own"], num_uses=4)
    assert (await node.ask("read", "secret/data/x", token=token))["data"] == {"a": 1}
    with pytest.raises(PermissionDenied):
        await node.ask("read", "sys/mounts", token=token)
    await node.ask("update", "secret/data/x", {"data": {"a": 2}}, token=token)
    with pytest.raises(NotFound):
        await node.ask("read", "secret/data/none", token=token)
    with pytest.raises(Unauthenticated):
        await node.ask("read", "secret/data/x", token=token)
    single = await make(node, policies=["all"], num_uses=5)
    with pytest.raises(FailedPrecondition):
        await auth(node, token=single)
    limited = await make(node, policies=["root"], num_uses=9)
    with pytest.raises(PermissionDenied):
        await node.core.allowed(node.request("update", "sys/seal", token=limited)).__aenter__()


@in_node
async def test_every_kind_of_rejection_consumes_a_use(node: CoreNode) -> None:
    """Rejections other than policy denials also consume a use, such as a request in another namespace."""
    for name in ("a", "b"):
        await node.ask("update", f"sys/namespaces/{name}")
    for operation, refusal in (("read", PermissionDenied), ("update", PermissionDenied), ("read", NamespaceLocked)):
        found = await node.auth("auth/token/create", {"policies": ["default"], "num_uses": 1}, namespace="a")
        space = "b"
        if refusal is NamespaceLocked:
            space = "a"
            await node.ask("update", "sys/namespaces/api-lock/lock/a")
        for expected in (refusal, Unauthenticated):
            with pytest.raises(expected):
                await node.ask(operation, "sys/mounts/x", namespace=space, token=found["client_token"])


@in_node
async def test_concurrent_requests_respect_num_uses(node: CoreNode) -> None:
    await node.ask("update", "secret/data/x", {"data": {"a": 1}})
    token = await make(node, policies=["own"], num_uses=5)
    results = await asyncio.gather(
        *(node.ask("read", "secret/data/x", token=token) for _ in range(20)), return_exceptions=True
    )
    assert sum(isinstance(result, dict) for result in results) == 5
    assert all(isinstance(result, dict | Unauthenticated) for result in results), results


async def test_a_use_is_counted_on_the_leader_when_a_follower_reads() -> None:
    leader = await CoreNode(LocalConsensus()).bootstrap()
    token = await make(leader, policies=["root"], num_uses=1)

    follower = CoreNode(leader.consensus)
    follower.barrier = leader.barrier
    await follower.ask("read", "sys/mounts", token=token)
    assert not await valid(leader, token)


@in_node
async def test_bound_cidrs_are_enforced(node: CoreNode) -> None:
    await node.ask("update", "auth/token/roles/near", {"allowed_policies": "own", "token_bound_cidrs": "10.0.0.0/8"})
    token = await make(node, "create/near")
    await node.ask("update", "secret/data/x", {"data": {}}, token=token, remote_address="10.1.2.3:4567")
    await node.ask("update", "secret/data/x", {"data": {}}, token=token, remote_address="[::ffff:10.1.2.3]:4567")
    for address in ("11.0.0.1:1", "", "unix:", "[::1]:1"):
        with pytest.raises(Unauthenticated):
            await node.ask("update", "secret/data/x", {"data": {}}, token=token, remote_address=address)


@in_node
async def test_token_role_limits_its_tokens(node: CoreNode) -> None:
    await node.ask(
        "update",
        "auth/token/roles/ci",
        {
            "allowed_policies": ["own", "extra"],
            "disallowed_policies": "default",
            "orphan": True,
            "renewable": False,
            "token_period": "2h",
            "token_num_uses": 7,
            "token_explicit_max_ttl": "30h",
        },
    )
    made = await auth(node, "create/ci", num_uses=100)
    assert made["policies"] == ["extra", "own"]
    assert (made["orphan"], made["renewable"], made["num_uses"], made["lease_duration"]) == (True, False, 7, 7200)
    with pytest.raises(PermissionDenied):
        await auth(node, "create/ci", policies=["all"])
    with pytest.raises(PermissionDenied):
        await auth(node, "create/ci", policies=["root"])
    with pytest.raises(NotFound):
        await auth(node, "create/nobody")
    shown = await node.ask("read", "auth/token/roles/ci")
    assert (shown["token_period"], shown["allowed_policies"]) == (7200, ["extra", "own"])
    assert await node.ask("list", "auth/token/roles") == {"keys": ["ci"]}
    await node.ask("delete", "auth/token/roles/ci")
    with pytest.raises(NotFound):
        await node.ask("read", "auth/token/roles/ci")


@in_node
async def test_invalid_policy_name_is_never_granted(node: CoreNode) -> None:
    for name in ("web/", "a//b", "..", "a\x00b", "x" * 129):
        for path in ("auth/token/create", "auth/token/roles/ci", "identity/entity"):
            member = "allowed_policies" if "roles" in path else "policies"
            with pytest.raises(InvalidArgument) as refusal:
                await node.ask("update", path, {member: [name]})
            assert refusal.value.field == member
    assert await valid(node, await make(node, policies=["no-such-policy"]))


@in_node
async def test_renewal_checks_token_role(node: CoreNode) -> None:
    role = "auth/token/roles/ci"
    await node.ask("update", role, {"allowed_policies": "own", "orphan": True, "token_period": "40d"})
    token = await make(node, "create/ci")

    await node.ask("update", role, {"token_period": "1h"})
    assert (await auth(node, "renew-self", token))["lease_duration"] == 3600
    await node.ask("update", role, {"token_explicit_max_ttl": "20m"})
    assert (await auth(node, "renew-self", token))["lease_duration"] == 1200
    await node.ask("delete", role)
    for path, data in (("renew-self", {}), ("renew", {"token": token})):
        with pytest.raises(FailedPrecondition, match="role"):
            await node.ask("update", f"auth/token/{path}", data, token=token if path == "renew-self" else node.token)
    assert await valid(node, token)
    node.time += 1200
    assert not await valid(node, token)


@in_node
async def test_role_can_grant_policies_that_caller_lacks(node: CoreNode) -> None:
    await node.ask("update", "auth/token/roles/app", {"allowed_policies_glob": "app-*,web?,db[12]"})
    operator = await make(node, policies=["all"])
    assert (await auth(node, "create/app", operator, policies="app-1"))["policies"] == ["app-1", "default"]
    with pytest.raises(PermissionDenied):
        await auth(node, "create/app", operator, policies="other")
    for near in ("webs", "db1"):
        with pytest.raises(PermissionDenied):
            await auth(node, "create/app", operator, policies=near)


@in_node
async def test_role_without_policy_lists_grants_only_caller_policies(node: CoreNode) -> None:
    await node.ask("update", "auth/token/roles/plain", {"orphan": True})
    await node.ask("update", "auth/token/roles/most", {"disallowed_policies_glob": "own*,def*"})
    operator = await make(node, policies=["all"])
    made = await auth(node, "create/plain", operator, policies="all")
    assert (made["policies"], made["orphan"]) == (["all", "default"], True)
    assert (await auth(node, "create/plain", operator))["policies"] == ["all", "default"]
    with pytest.raises(PermissionDenied):
        await auth(node, "create/plain", operator, policies="own")
    assert (await auth(node, "create/plain", policies="own"))["policies"] == ["default", "own"]  # root has sudo
    assert (await auth(node, "create/most", operator, policies="other"))["policies"] == ["other"]
    with pytest.raises(PermissionDenied):
        await auth(node, "create/most", operator, policies="own")


@in_node
async def test_default_policy_is_granted_only_by_its_holders(node: CoreNode) -> None:
    bare = await auth(node, policies=["all"], no_default_policy=True)
    assert bare["policies"] == ["all"]
    assert (await auth(node, token=bare["client_token"]))["policies"] == ["all"]
    assert (await auth(node, token=bare["client_token"], policies=["all"]))["policies"] == ["all"]
    with pytest.raises(PermissionDenied):
        await auth(node, token=bare["client_token"], policies=["default"])
    both = await make(node, policies=["all"])
    assert (await auth(node, token=both, no_default_policy=True))["policies"] == ["all"]


@in_node
async def test_use_count_does_not_overwrite_changes_to_own_token(node: CoreNode) -> None:
    for path, data in (("revoke-self", {}), ("revoke", {"token": ""}), ("revoke-accessor", {"accessor": ""})):
        made = await auth(node, policies=["all"], num_uses=5)
        token = made["client_token"]
        own = {name: {"token": token, "accessor": made["accessor"]}[name] for name in data}
        await node.ask("update", f"auth/token/{path}", own, token=token)
        assert not await valid(node, token)
    made = await auth(node, policies=["all"], num_uses=5, ttl="10m")
    await node.core.handle(
        node.request("update", "auth/token/renew-self", {"increment": "5h"}, token=made["client_token"])
    )
    shown = await node.ask("update", "auth/token/lookup-accessor", {"accessor": made["accessor"]})
    assert (shown["ttl"], shown["num_uses"]) == (5 * 3600, 4)


@in_node
async def test_token_tree_depth_is_limited(node: CoreNode) -> None:
    token = await make(node, policies=["all"])
    for _ in range(DEPTH_MAX - 3):
        token = await make(node, token=token)
    last = await make(node, token=token)
    assert await valid(node, last)
    with pytest.raises(FailedPrecondition, match="ancestors"):
        await make(node, token=last)


@in_node
async def test_token_revocation_aborts_write_in_flight(node: CoreNode) -> None:
    parent = await make(node, policies=["all"])
    child = await make(node, token=parent)
    node.before_write(lambda: node.ask("update", "auth/token/revoke", {"token": parent}))
    with pytest.raises(Unauthenticated):
        await node.ask("update", "secret/data/x", {"data": {}}, token=child)
    with pytest.raises(NotFound):
        await node.ask("read", "secret/data/x")


@in_node
async def test_sweep_removes_only_expired_tokens(node: CoreNode) -> None:
    parent = await make(node, policies=["all"])
    below = [await make(node, token=parent) for _ in range(5)]
    short = await make(node, policies=["all"], ttl="1m")
    lasting = await make(node, policies=["all"], ttl="100h")
    await node.ask("update", "auth/token/revoke", {"token": parent})
    node.time += 60
    before = await count_tokens(node)
    assert await node.ask("update", "auth/token/tidy") == {"removed": 6, "after": ""}
    assert await count_tokens(node) == before - 6
    assert await valid(node, lasting)
    assert not any([await valid(node, token) for token in (*below, short)])
    assert await node.ask("update", "auth/token/tidy") == {"removed": 0, "after": ""}


@pytest.mark.parametrize(
    ("data", "field"),
    [
        ({"ttl": "soon"}, "ttl"),
        ({"meta": {"a": [1]}}, "meta"),
        ({"meta": {str(n): "" for n in range(65)}}, "meta"),
        ({"type": "periodic"}, "type"),
        ({"type": "batch"}, "policies"),
        ({"num_uses": -1}, "num_uses"),
        ({"renewable": "perhaps"}, "renewable"),
        ({"policies": [["a"]]}, "policies"),
        ({"unknown": 1}, "data"),
    ],
)
async def test_invalid_token_parameters_are_rejected_by_name(data: dict[str, Any], field: str) -> None:
    node = await CoreNode().bootstrap()
    before = len((await node.ask("list", "auth/token/accessors"))["keys"])
    with pytest.raises(InvalidArgument) as refused:
        await node.ask("update", "auth/token/create", data)
    assert refused.value.field == field
    assert len((await node.ask("list", "auth/token/accessors"))["keys"]) == before


@in_node
async def test_retried_creation_returns_same_token(node: CoreNode) -> None:
    first = await node.core.handle(node.request("update", "auth/token/create", {}, request_id=request_id(1)))
    second = await node.core.handle(node.request("update", "auth/token/create", {}, request_id=request_id(1)))
    assert first.auth == second.auth
    assert first.auth is not None


@pytest.mark.parametrize(
    ("path", "data"),
    [
        ("auth/token/create", {}),
        ("auth/token/create-orphan", {}),
        ("auth/token/renew-self", {}),
        ("auth/token/lookup", {"token": ""}),
        ("auth/token/renew", {"token": ""}),
        ("auth/token/revoke", {"token": ""}),
        ("auth/token/revoke-self", {}),
        ("sys/capabilities-self", {"paths": "secret/data/x"}),
        ("identity/lookup/entity", {"name": "nobody"}),
    ],
)
async def test_requests_on_different_tokens_do_not_block_each_other(path: str, data: dict[str, str]) -> None:
    node = await CoreNode(limits=Limits(waiters_max=0)).bootstrap()
    text = ALL.replace('"list"', '"sudo"')
    await node.ask("update", "sys/policies/acl/all", {"policy": text})
    held = [await make(node, policies=["all"]) for _ in range(5)]
    asked = [{name: value or token for name, value in data.items()} for token in held]
    await asyncio.gather(*(node.ask("update", path, one, token=t) for one, t in zip(asked, held, strict=True)))
