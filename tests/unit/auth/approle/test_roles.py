"""AppRole: roles, secret IDs, bindings and use counts."""

import asyncio
from contextlib import nullcontext
from typing import Any

import pytest
from support.node.core_node import CoreNode, request_id

from holdfast.auth.approle import ApproleMethod, roles, tidy
from holdfast.core.mounts.scope import ROOT
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    NamespaceLocked,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)
from holdfast.storage.transaction import Transaction

HERE, ELSEWHERE = {"remote_address": "10.1.2.3:9"}, {"remote_address": "192.168.0.1:9"}


async def started(**role: Any) -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/approle", {"type": "approle"})
    await node.ask("update", "auth/approle/role/web", {"token_policies": "web", **role})
    return node


async def role_id(node: CoreNode, role: str = "web") -> str:
    return str((await node.ask("read", f"auth/approle/role/{role}/role-id"))["role_id"])


async def secret_id(node: CoreNode, data: dict[str, Any] | None = None, role: str = "web") -> Any:
    return await node.ask("update", f"auth/approle/role/{role}/secret-id", data)


async def login(node: CoreNode, secret: str = "", *, role: str | None = None, **more: Any) -> dict[str, Any]:
    data = {"role_id": role or await role_id(node)} | ({"secret_id": secret} if secret else {})
    auth = (await node.core.handle(node.request("update", "auth/approle/login", data, token="", **more))).auth
    assert auth is not None
    return auth


async def test_a_machine_logs_in_with_role_id_and_secret_id() -> None:
    node = await started(token_ttl="20m", token_max_ttl="30m")
    made = await secret_id(node, {"metadata": '{"host": "web-1"}'})
    auth = await login(node, made["secret_id"])
    assert auth["policies"] == ["default", "web"]
    assert auth["metadata"] == {"role_name": "web", "host": "web-1"}
    assert (auth["lease_duration"], auth["renewable"], auth["orphan"]) == (1200, True, True)
    shown = await node.ask("read", "auth/token/lookup-self", token=auth["client_token"])
    assert (shown["display_name"], shown["path"]) == ("approle", "auth/approle/login")


async def test_login_failures_are_indistinguishable() -> None:
    node = await started(secret_id_bound_cidrs="10.0.0.0/8")
    good = (await secret_id(node))["secret_id"]
    ended = (await secret_id(node, {"ttl": "1h"}))["secret_id"]
    narrow = (await secret_id(node, {"cidr_list": "10.2.0.0/16"}))["secret_id"]
    messages = set()
    node.time += 3600
    for secret, role, where in (
        (good, "nobody", HERE),
        ("wrong", None, HERE),
        ("", None, HERE),
        (ended, None, HERE),
        (good, None, ELSEWHERE),
        (narrow, None, HERE),
        (good, None, {}),
    ):
        with pytest.raises(Unauthenticated) as refusal:
            await login(node, secret, role=role, **where)
        messages.add(str(refusal.value))
    assert len(messages) == 1
    assert await login(node, good, **HERE)
    with pytest.raises(InvalidArgument) as missing:
        await node.ask("update", "auth/approle/login", {"secret_id": good}, token="")
    assert missing.value.field == "role_id"


@pytest.mark.parametrize(("uses", "at_once"), [(0, 20), (30, 1)])
async def test_logins_are_serialized_only_with_use_limits(uses: int, at_once: int) -> None:
    node = await started(secret_id_num_uses=uses)
    made = await secret_id(node)
    await login(node, made["secret_id"])  # creates the shared entity
    node.consensus.commit_turns = 5
    await asyncio.gather(*(login(node, made["secret_id"]) for _ in range(20)))
    assert node.consensus.most_at_once == at_once


async def test_concurrent_logins_of_a_deployment_succeed() -> None:
    node = await started()
    made = await secret_id(node)
    assert len(await asyncio.gather(*(login(node, made["secret_id"]) for _ in range(300)))) == 300


@pytest.mark.parametrize("uses", [1, 3, 7])
async def test_concurrent_logins_respect_secret_id_num_uses(uses: int) -> None:
    node = await started(secret_id_num_uses=uses)
    made = await secret_id(node)
    outcomes = await asyncio.gather(*(login(node, made["secret_id"]) for _ in range(20)), return_exceptions=True)
    assert sum(isinstance(outcome, dict) for outcome in outcomes) == uses
    assert all(isinstance(outcome, dict | Unauthenticated) for outcome in outcomes)
    with pytest.raises(NotFound):
        await node.ask("list", "auth/approle/role/web/secret-id")


async def test_use_count_is_exact_without_serialization(monkeypatch: pytest.MonkeyPatch) -> None:
    async def nobody(*_: object) -> str:
        return ""

    monkeypatch.setattr("holdfast.auth.approle.engine._meets", nobody)
    node = await started(secret_id_num_uses=3)
    made = await secret_id(node)
    outcomes = await asyncio.gather(*(login(node, made["secret_id"]) for _ in range(20)), return_exceptions=True)
    assert sum(isinstance(outcome, dict) for outcome in outcomes) == 3
    assert node.consensus.applied_index > len(outcomes), "none has met another"


@pytest.mark.parametrize(
    ("operation", "path", "data", "error"),
    [
        ("delete", "sys/auth/approle", {}, Unauthenticated),
        (
            "update",
            "sys/network-rules/rule/x",
            {"cidrs": "10.0.0.0/8", "path": "auth/approle", "mode": "enforced"},
            PermissionDenied,
        ),
        ("update", "sys/namespaces/api-lock/lock", {}, NamespaceLocked),
        ("delete", "auth/approle/role/web", {}, Unauthenticated),
    ],
)
async def test_repeated_login_is_rejected_after_its_grant_is_removed(
    operation: str, path: str, data: dict[str, Any], error: type[HoldfastError]
) -> None:
    team = {"namespace": "team"}
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/namespaces/team")
    await node.ask("update", "sys/auth/approle", {"type": "approle"}, **team)
    await node.ask("update", "auth/approle/role/web", {"token_policies": "web"}, **team)
    shown = {
        "role_id": (await node.ask("read", "auth/approle/role/web/role-id", **team))["role_id"],
        "secret_id": (await node.ask("update", "auth/approle/role/web/secret-id", **team))["secret_id"],
    }
    for _ in range(2):
        assert await node.auth("auth/approle/login", shown, token="", **team, **ELSEWHERE)
    await node.ask(operation, path, data, **team, **HERE)
    with pytest.raises(error):
        await node.auth("auth/approle/login", shown, token="", **team, **ELSEWHERE)


async def test_network_rules_apply_to_each_login() -> None:
    node = await started()
    made = await secret_id(node)
    rule = {"cidrs": "10.0.0.0/8", "path": "auth/approle", "mode": "enforced"}
    await node.ask("update", "sys/network-rules/rule/x", rule, **HERE)
    role = str((await node.ask("read", "auth/approle/role/web/role-id", **HERE))["role_id"])
    for _ in range(2):
        await login(node, made["secret_id"], role=role, **HERE)
    with pytest.raises(PermissionDenied):
        await login(node, made["secret_id"], role=role, **ELSEWHERE)


async def test_invalid_and_single_use_secret_ids_are_not_cached() -> None:
    node = await started()
    made = await secret_id(node)
    for _ in range(2):
        await login(node, made["secret_id"])
    with pytest.raises(Unauthenticated):
        await login(node, "guess")
    kept = len(node.core._cache)
    for number in range(20):
        with pytest.raises(Unauthenticated):
            await login(node, f"guess {number}")
        with pytest.raises(Unauthenticated):
            await login(node, made["secret_id"], role=f"guess {number}")
    assert len(node.core._cache) == kept
    for _ in range(3):
        once = await secret_id(node, {"num_uses": 1})
        kept = len(node.core._cache)
        await login(node, once["secret_id"])
        assert len(node.core._cache) == kept


async def test_retried_login_consumes_one_use() -> None:
    node = await started(secret_id_num_uses=2)
    made = await secret_id(node)
    first = await login(node, made["secret_id"], request_id=request_id(1))
    assert await login(node, made["secret_id"], request_id=request_id(1, age_ms=9)) == first
    accessor = {"secret_id_accessor": made["secret_id_accessor"]}
    shown = await node.ask("update", "auth/approle/role/web/secret-id-accessor/lookup", accessor)
    assert shown["secret_id_num_uses"] == 1


async def test_narrowed_role_binding_applies_to_existing_secret_ids() -> None:
    node = await started()
    made = await secret_id(node, {"token_bound_cidrs": "10.0.0.0/8,192.168.0.0/24"})
    await node.ask("update", "auth/approle/role/web", {"token_bound_cidrs": "10.1.0.0/16,192.168.0.0/16"})
    with pytest.raises(Unauthenticated):
        await login(node, made["secret_id"], remote_address="10.2.0.1:9")
    token = (await login(node, made["secret_id"], **HERE))["client_token"]
    shown = await node.ask("read", "auth/token/lookup-self", token=token, **HERE)
    assert shown["bound_cidrs"] == ["10.1.0.0/16", "192.168.0.0/24"]
    with pytest.raises(Unauthenticated):
        await node.ask("read", "auth/token/lookup-self", token=token, remote_address="10.2.0.1:9")


async def test_failed_logins_do_not_lock_out_role() -> None:
    node = await started()
    good = (await secret_id(node))["secret_id"]
    for _ in range(10):
        with pytest.raises(Unauthenticated):
            await login(node, "wrong")
    assert await login(node, good)
    assert (await node.ask("read", "sys/locked-users"))["total"] == 0


async def test_secret_id_list_lookup_and_destroy_by_value_and_accessor() -> None:
    node = await started(secret_id_ttl="2h", secret_id_num_uses=5)
    base = "auth/approle/role/web"
    one, two = await secret_id(node), await secret_id(node, {"num_uses": 2, "ttl": "1h"})
    assert (one["secret_id_num_uses"], one["secret_id_ttl"]) == (5, 7200)
    assert (two["secret_id_num_uses"], two["secret_id_ttl"]) == (2, 3600)
    accessors = sorted([one["secret_id_accessor"], two["secret_id_accessor"]])
    assert (await node.ask("list", f"{base}/secret-id"))["keys"] == accessors
    shown = await node.ask("update", f"{base}/secret-id/lookup", {"secret_id": two["secret_id"]})
    assert (shown["secret_id_accessor"], shown["secret_id_ttl"]) == (two["secret_id_accessor"], 3600)
    assert two["secret_id"] not in str(shown)
    await node.ask("update", f"{base}/secret-id/destroy", {"secret_id": one["secret_id"]})
    await node.ask("delete", f"{base}/secret-id-accessor/destroy", {"secret_id_accessor": two["secret_id_accessor"]})
    for made in (one, two):
        with pytest.raises(Unauthenticated):
            await login(node, made["secret_id"])
        with pytest.raises(NotFound):
            await node.ask("update", f"{base}/secret-id/lookup", {"secret_id": made["secret_id"]})


async def test_secret_id_cannot_exceed_role_limits() -> None:
    node = await started(
        secret_id_ttl="1h", secret_id_num_uses=5, secret_id_bound_cidrs="10.0.0.0/8", token_bound_cidrs="10.0.0.0/8"
    )
    for data, field in (
        ({"ttl": "2h"}, "ttl"),
        ({"ttl": 0}, "ttl"),
        ({"num_uses": 6}, "num_uses"),
        ({"num_uses": 0}, "num_uses"),
        ({"cidr_list": "192.168.0.0/16"}, "cidr_list"),
        ({"cidr_list": "::/0"}, "cidr_list"),
        ({"token_bound_cidrs": "0.0.0.0/0"}, "token_bound_cidrs"),
        ({"metadata": "["}, "metadata"),
        ({"metadata": {"a": [1]}}, "metadata"),
    ):
        with pytest.raises(InvalidArgument) as refusal:
            await secret_id(node, data)
        assert refusal.value.field == field
    made = await secret_id(node, {"token_bound_cidrs": "10.1.0.0/16"})
    with pytest.raises(Unauthenticated):
        await login(node, made["secret_id"], remote_address="10.2.0.1:1")
    token = (await login(node, made["secret_id"], **HERE))["client_token"]
    await node.ask("read", "auth/token/lookup-self", token=token, **HERE)
    with pytest.raises(Unauthenticated):
        await node.ask("read", "auth/token/lookup-self", token=token, **ELSEWHERE)


async def test_custom_secret_ids_and_role_ids() -> None:
    node = await started(role_id="web-role")
    path = "auth/approle/role/web/custom-secret-id"
    response = await node.core.handle(node.request("update", path, {"secret_id": "short"}))
    assert response.warnings
    assert (await node.ask("update", path, {"secret_id": "quite a long secret id"}))["secret_id"]
    with pytest.raises(AlreadyExists):
        await node.ask("update", path, {"secret_id": "short"})
    assert await login(node, "short", role="web-role")
    await node.ask("update", "auth/approle/role/web/role-id", {"role_id": "other-role"})
    with pytest.raises(Unauthenticated):
        await login(node, "short", role="web-role")
    assert await login(node, "short", role="other-role")
    with pytest.raises(AlreadyExists):
        await node.ask("update", "auth/approle/role/db", {"role_id": "other-role"})
    await node.ask("update", "auth/approle/role/db", {"role_id": "web-role"})
    with pytest.raises(Unauthenticated):
        await login(node, "short", role="web-role")


async def test_role_without_secret_id_requires_bound_cidrs() -> None:
    node = await started()
    with pytest.raises(InvalidArgument) as refusal:
        await node.ask("update", "auth/approle/role/open", {"bind_secret_id": False})
    assert refusal.value.field == "bind_secret_id"
    await node.ask("update", "auth/approle/role/open", {"bind_secret_id": False, "secret_id_bound_cidrs": "10.0.0.0/8"})
    assert await login(node, role=await role_id(node, "open"), **HERE)
    with pytest.raises(Unauthenticated):
        await login(node, role=await role_id(node, "open"), **ELSEWHERE)
    with pytest.raises(FailedPrecondition):
        await secret_id(node, role="open")
    with pytest.raises(InvalidArgument):
        await node.ask("delete", "auth/approle/role/open/secret-id-bound-cidrs")


async def test_every_role_parameter_has_its_own_endpoint() -> None:
    node = await started()
    base = "auth/approle/role/web"
    for path, data, name, value in (
        ("policies", {"policies": "a,b"}, "token_policies", ["a", "b"]),
        ("token-policies", {"token_policies": ["c"]}, "token_policies", ["c"]),
        ("period", {"period": "1h"}, "token_period", 3600),
        ("token-ttl", {"token_ttl": "5m"}, "token_ttl", 300),
        ("secret-id-num-uses", {"secret_id_num_uses": 4}, "secret_id_num_uses", 4),
        ("secret-id-ttl", {"secret_id_ttl": "5m"}, "secret_id_ttl", 300),
        ("bound-cidr-list", {"bound_cidr_list": "10.0.0.0/8"}, "secret_id_bound_cidrs", ["10.0.0.0/8"]),
        ("token-bound-cidrs", {"token_bound_cidrs": "10.0.0.1"}, "token_bound_cidrs", ["10.0.0.1"]),
    ):
        before = (await node.ask("read", base))[name]
        await node.ask("update", f"{base}/{path}", data)
        assert (await node.ask("read", base))[name] == value
        assert (await node.ask("read", f"{base}/{path}"))[name] == value
        await node.ask("delete", f"{base}/{path}")
        assert (await node.ask("read", base))[name] == (before if name != "token_policies" else [])
        with pytest.raises(InvalidArgument):
            await node.ask("update", f"{base}/{path}", {})


async def test_deleted_role_rejects_logins_and_leaves_no_state_under_its_name() -> None:
    node = await started()
    base, old = "auth/approle/role/web", await role_id(node)
    secret = (await secret_id(node))["secret_id"]
    await node.ask("delete", base)
    with pytest.raises(Unauthenticated):
        await login(node, secret, role=old)
    await node.ask("update", base, {"role_id": old})
    with pytest.raises(Unauthenticated):
        await login(node, secret, role=old)
    for operation, path in (("read", "/x"), ("read", "/x/role-id"), ("update", "/x/secret-id")):
        with pytest.raises(NotFound):
            await node.ask(operation, f"auth/approle/role{path}")


async def test_tidy_removes_only_expired_secret_ids() -> None:
    node = await started()
    kept, ended = await secret_id(node), await secret_id(node, {"ttl": 60})
    await node.ask("update", "auth/approle/role/gone")
    await secret_id(node, role="gone")
    node.time += 61
    assert (await node.ask("update", "auth/approle/tidy/secret-id"))["removed"] == 1
    assert (await node.ask("update", "auth/approle/tidy/secret-id"))["removed"] == 0
    assert (await node.ask("list", "auth/approle/role/web/secret-id"))["keys"] == [kept["secret_id_accessor"]]
    assert ended["secret_id_accessor"] != kept["secret_id_accessor"]


async def test_automatic_tidy_continues_past_live_secret_ids(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tidy, "PAGE", 5)
    node = await started()
    await node.ask("update", "auth/approle/role/ci")
    await node.ask("update", "auth/approle/role/gone")
    kept = {(await secret_id(node))["secret_id_accessor"] for _ in range(12)}
    for role in ("web", "ci", "gone"):
        for _ in range(7):
            await secret_id(node, {"ttl": 0 if role == "gone" else 60}, role)
    monkeypatch.setattr(roles, "DELETED_WITH_ROLE_MAX", 2)
    await node.ask("delete", "auth/approle/role/gone")
    node.time += 61

    work = node.periodic_work(ApproleMethod())
    pieces = 0
    while await work.step():
        pieces += 1
    assert 5 <= pieces <= 20
    assert set((await node.ask("list", "auth/approle/role/web/secret-id"))["keys"]) == kept
    uuid = (await node.ask("read", "sys/auth"))["approle/"]["uuid"]
    view = Transaction(node.consensus, node.barrier).view(ROOT.mount(uuid))
    (owner,) = await view.list("secret")
    assert len(await view.list(f"secret/{owner}id")) == len(await view.list(f"secret/{owner}by")) == len(kept)
    assert await view.get("tidied") is None


async def test_secret_id_is_not_stored_in_plaintext() -> None:
    node = await started()
    secret = (await secret_id(node))["secret_id"]
    uuid = (await node.ask("read", "sys/auth"))["approle/"]["uuid"]
    txn = Transaction(node.consensus, node.barrier)

    async def walk(path: str) -> None:
        for name in await txn.list(path):
            assert secret not in name
            if name.endswith("/"):
                await walk(f"{path}/{name.removesuffix('/')}")
            else:
                record = await txn.get(f"{path}/{name}")
                assert record is not None
                assert secret.encode() not in record

    await walk(f"shared/mount/{uuid}")


@pytest.mark.parametrize(
    ("data", "field"),
    [
        ({"secret_id_ttl": "soon"}, "secret_id_ttl"),
        ({"secret_id_num_uses": -1}, "secret_id_num_uses"),
        ({"secret_id_bound_cidrs": "here"}, "secret_id_bound_cidrs"),
        ({"token_ttl": "2h", "token_max_ttl": "1h"}, "token_ttl"),
        ({"bind_secret_id": "perhaps"}, "bind_secret_id"),
        ({"role_id": "x" * 600}, "role_id"),
        ({"colour": "red"}, "data"),
    ],
)
async def test_invalid_role_is_rejected_by_field_and_changes_nothing(data: Any, field: str) -> None:
    node = await started()
    before = await node.ask("read", "auth/approle/role/web")
    for name in ("web", "new"):
        with pytest.raises(InvalidArgument) as refusal:
            await node.ask("update", f"auth/approle/role/{name}", data, vault_api=False)
        assert refusal.value.field == field
    assert await node.ask("read", "auth/approle/role/web") == before
    assert (await node.ask("list", "auth/approle/role"))["keys"] == ["web"]


async def test_corrupt_record_is_not_a_login_failure() -> None:
    node = await started()
    uuid = (await node.ask("read", "sys/auth"))["approle/"]["uuid"]
    txn = Transaction(node.consensus, node.barrier)
    txn.put(f"shared/mount/{uuid}/role/web", b"\xc1")
    await node.consensus.propose(txn.batch(), timeout_s=1)
    with pytest.raises(HoldfastError, match="does not parse"):
        await node.ask("read", "auth/approle/role/web")


@pytest.mark.each_api
async def test_only_a_new_role_can_set_local_secret_ids(vault_api: bool) -> None:
    node = await started(local_secret_ids=True)
    with pytest.raises(InvalidArgument, match="during role creation") if vault_api else nullcontext():
        await node.ask("update", "auth/approle/role/web", {"local_secret_ids": True, "token_ttl": 60})
    with pytest.raises(InvalidArgument, match="during role creation"):
        await node.ask("update", "auth/approle/role/web", {"local_secret_ids": False})
    assert (await node.ask("read", "auth/approle/role/web"))["local_secret_ids"] is True


async def test_login_uses_effective_policies_and_sets_custom_metadata_once() -> None:
    node = await started(token_policies="Web", alias_metadata={"team": "a"})
    secret = (await secret_id(node))["secret_id"]
    assert (await login(node, secret))["policies"] == ["default", "web"]
    await node.ask("update", "auth/approle/role/web", {"alias_metadata": {"team": "b"}})
    (alias,) = (await node.ask("read", f"identity/entity/id/{(await login(node, secret))['entity_id']}"))["aliases"]
    assert alias["custom_metadata"] == {"team": "a"}


@pytest.mark.mode_difference("Alias metadata")
async def test_secret_id_metadata_reaches_the_alias_only_in_vault_mode(applies: bool) -> None:
    node = await started()
    auth = await login(node, (await secret_id(node, {"metadata": {"host": "a"}}))["secret_id"])
    (alias,) = (await node.ask("read", f"identity/entity/id/{auth['entity_id']}"))["aliases"]
    assert alias["metadata"] == {"role_name": "web"} | ({"host": "a"} if applies else {})


async def test_a_secret_id_with_a_trailing_newline_can_be_destroyed() -> None:
    node = await started()
    from_file = (await secret_id(node))["secret_id"] + "\n"
    await login(node, from_file)
    await node.ask("update", "auth/approle/role/web/secret-id/destroy", {"secret_id": from_file})
    with pytest.raises(Unauthenticated):
        await login(node, from_file)


async def test_an_expired_custom_secret_id_can_be_registered_again() -> None:
    node = await started(secret_id_ttl=60)
    path = "auth/approle/role/web/custom-secret-id"
    accessor = (await node.ask("update", path, {"secret_id": "custom"}))["secret_id_accessor"]
    node.time += 60
    await node.ask("update", path, {"secret_id": "custom"})
    for route, data in (("-accessor", {"secret_id_accessor": accessor}), ("", {"secret_id": "unknown"})):
        response = await node.respond("update", f"auth/approle/role/web/secret-id{route}/destroy", data)
        assert response.warnings[0].startswith("nothing was revoked")
    await login(node, "custom")
