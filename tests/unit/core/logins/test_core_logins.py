"""Auth mounts and logins: token issuance, user lockout, and revocation when a mount is disabled."""

import asyncio
import os
import threading
from typing import Any

import pytest
from support.node.core_node import CoreNode, request_id, run_due_work

from holdfast.auth.common import passwords
from holdfast.core.logins import lockout
from holdfast.core.logins.lockout import LOCKED_S, THRESHOLD, FailedLogins
from holdfast.core.mounts.scope import ROOT
from holdfast.core.request import Response
from holdfast.core.scheduling.worker_pool import WorkerPool
from holdfast.proto.errors import (
    AlreadyExists,
    FailedPrecondition,
    InvalidArgument,
    NoLeader,
    NotFound,
    Overloaded,
    PermissionDenied,
    Unauthenticated,
)
from holdfast.storage.transaction import Transaction

PASSWORD = "correct horse battery"


async def login(node: CoreNode, name: str = "alice", password: str = PASSWORD, **more: Any) -> Response:
    more.setdefault("token", "")
    path = f"auth/{more.pop('mount', 'userpass')}/login/{name}"
    return await node.core.handle(node.request("update", path, {"password": password}, **more))


async def with_users(**params: Any) -> CoreNode:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    await node.ask("update", "auth/userpass/users/alice", {"password": PASSWORD, "token_policies": "web", **params})
    return node


async def as_self(node: CoreNode, response: Response) -> Any:
    assert response.auth is not None
    return await node.ask("read", "auth/token/lookup-self", token=response.auth["client_token"])


async def test_auth_methods_are_enabled_listed_moved_and_disabled() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/team/web", {"type": "userpass", "description": "web"})
    listed = await node.ask("read", "sys/auth")
    assert list(listed) == ["team/web/", "token/"]
    accessor = listed["team/web/"]["accessor"]
    assert accessor == f"auth_userpass_{listed['team/web/']['uuid'][:8]}"
    assert list(await node.ask("read", "sys/mounts")) == ["secret/", "sys/"]
    assert (await node.ask("read", "sys/mounts"))["secret/"]["accessor"].startswith("kv_")
    await node.ask("update", "sys/mounts/auth/team/web/tune", {"description": "the web team"})
    assert (await node.ask("read", "sys/auth/team/web/tune"))["description"] == "the web team"
    await node.ask("update", "sys/remount", {"from": "auth/team/web", "to": "auth/shop"})
    assert (await node.ask("read", "sys/auth/shop"))["accessor"] == accessor
    await node.ask("delete", "sys/auth/shop")
    assert list(await node.ask("read", "sys/auth")) == ["token/"]


@pytest.mark.parametrize(
    ("operation", "path", "data", "error"),
    [
        ("update", "sys/auth/x", {"type": "kv"}, InvalidArgument),
        ("update", "sys/auth/token", {"type": "userpass"}, InvalidArgument),
        ("update", "sys/auth/token/x", {"type": "userpass"}, AlreadyExists),
        ("update", "sys/auth/tune", {"type": "userpass"}, InvalidArgument),
        ("update", "sys/auth/userpass", {"type": "userpass"}, AlreadyExists),
        ("update", "sys/auth/userpass/below", {"type": "userpass"}, AlreadyExists),
        ("update", "sys/mounts/auth/x", {"type": "userpass"}, InvalidArgument),
        ("update", "sys/mounts/x", {"type": "userpass"}, InvalidArgument),
        ("delete", "sys/mounts/auth/userpass", {}, InvalidArgument),
        ("delete", "sys/auth/token", {}, InvalidArgument),
        ("update", "sys/remount", {"from": "auth/userpass", "to": "userpass"}, InvalidArgument),
        ("update", "sys/remount", {"from": "secret", "to": "auth/secret"}, InvalidArgument),
        ("update", "sys/remount", {"from": "auth/userpass", "to": "auth"}, InvalidArgument),
    ],
)
async def test_invalid_auth_mount_change_is_rejected(
    operation: str, path: str, data: Any, error: type[Exception]
) -> None:
    node = await with_users()
    before = await node.ask("read", "sys/auth"), await node.ask("read", "sys/mounts")
    with pytest.raises(error):
        await node.ask(operation, path, data)
    assert (await node.ask("read", "sys/auth"), await node.ask("read", "sys/mounts")) == before


async def test_login_issues_token_with_user_settings() -> None:
    node = await with_users(token_ttl="1h", token_max_ttl="4h", token_num_uses=7)
    response = await login(node)
    assert response.login is None
    auth = response.auth
    assert auth is not None
    assert auth["policies"] == ["default", "web"]
    assert (auth["lease_duration"], auth["renewable"], auth["orphan"]) == (3600, True, True)
    assert (auth["num_uses"], auth["metadata"], auth["token_type"]) == (7, {"username": "alice"}, "service")
    known = await as_self(node, response)
    assert (known["display_name"], known["path"]) == ("userpass-alice", "auth/userpass/login/alice")
    node.time += 3 * 3600 - 10
    with pytest.raises(Unauthenticated):
        await as_self(node, response)


async def test_renewal_is_checked_by_auth_method() -> None:
    node = await with_users(token_ttl="1h", token_max_ttl="4h")

    async def renew(token: str) -> Any:
        return (await node.core.handle(node.request("update", "auth/token/renew-self", {}, token=token))).auth

    token = (await login(node)).auth["client_token"]  # type: ignore[index]
    await node.ask("update", "auth/userpass/users/alice", {"token_max_ttl": "90m"})
    node.time += 2400
    assert (await renew(token))["lease_duration"] == 90 * 60 - 2400
    await node.ask("update", "auth/userpass/users/alice/policies", {"policies": "other"})
    with pytest.raises(FailedPrecondition, match="policies"):
        await renew(token)
    accessor = (await node.ask("read", "auth/token/lookup-self", token=token))["accessor"]
    await node.ask("delete", "auth/userpass/users/alice")
    for path, data in (("renew", {"token": token}), ("renew-accessor", {"accessor": accessor})):
        with pytest.raises(NotFound):
            await node.ask("update", f"auth/token/{path}", data)


async def test_login_gets_entity_policies_and_disabled_entity_is_denied() -> None:
    node = await with_users()
    entity = (await login(node)).auth["entity_id"]  # type: ignore[index]
    assert entity
    assert (await login(node)).auth["entity_id"] == entity  # type: ignore[index]
    await node.ask("update", f"identity/entity/id/{entity}", {"policies": ["staff"]})
    auth = (await login(node)).auth
    assert auth is not None
    assert (auth["policies"], auth["token_policies"]) == (["default", "staff", "web"], ["default", "web"])
    await node.ask("update", f"identity/entity/id/{entity}", {"disabled": True})
    with pytest.raises(PermissionDenied, match="disabled"):
        await login(node)


async def test_auth_methods_users_and_lockouts_are_isolated_by_namespace() -> None:
    node = await with_users()
    await node.ask("update", "sys/namespaces/team")
    team = {"namespace": "team"}
    with pytest.raises(Unauthenticated):
        await login(node, **team)
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"}, **team)
    for kind in ("service", "batch"):
        user = {"password": "another password", "token_type": kind}
        await node.ask("update", "auth/userpass/users/alice", user, **team)
        with pytest.raises(Unauthenticated):
            await login(node, **team)
        token = (await login(node, password="another password", **team)).auth["client_token"]  # type: ignore[index]
        assert (await node.ask("read", "auth/token/lookup-self", token=token, **team))["type"] == kind
        with pytest.raises(PermissionDenied):
            await node.ask("read", "cubbyhole/a", token=token)
        with pytest.raises(Unauthenticated):
            await node.ask("read", "auth/token/lookup-self", token=token.rpartition(".")[0])
    for _ in range(THRESHOLD):
        with pytest.raises(Unauthenticated):
            await login(node, "bob", "wrong", **team)
    assert (await node.ask("read", "sys/locked-users", **team))["by_namespace"][0]["namespace_path"] == "team/"
    assert (await node.ask("read", "sys/locked-users"))["total"] == 0


async def test_renewal_is_capped_by_user_max_ttl() -> None:
    node = await with_users(token_ttl="1h", token_max_ttl="90m")
    token = (await login(node)).auth["client_token"]  # type: ignore[index]
    node.time += 3000
    renewed = await node.auth("auth/token/renew-self", {"increment": "5h"}, token=token)
    assert renewed["lease_duration"] == 90 * 60 - 3000


async def test_lowered_explicit_max_ttl_applies_to_existing_tokens() -> None:
    node = await with_users(token_explicit_max_ttl="24h")
    token = (await login(node)).auth["client_token"]  # type: ignore[index]
    for explicit, left_s in (("48h", 24 * 3600), ("1h", 3600)):
        await node.ask("update", "auth/userpass/users/alice", {"token_explicit_max_ttl": explicit})
        renewed = await node.auth("auth/token/renew-self", {"increment": "72h"}, token=token)
        assert renewed["lease_duration"] == left_s


async def test_unknown_user_and_wrong_password_have_same_error_and_cost(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = await with_users(token_bound_cidrs="10.0.0.0/8")
    worked = []
    real = passwords.matches
    monkeypatch.setattr(passwords, "matches", lambda *args: worked.append(1) or real(*args))
    messages = set()
    elsewhere = {"remote_address": "192.168.0.1:1"}
    for name, password in (("alice", "wrong"), ("nobody", "wrong"), ("alice", PASSWORD)):
        worked.clear()
        with pytest.raises(Unauthenticated) as refusal:
            await login(node, name, password, **elsewhere)
        messages.add(str(refusal.value))
        assert worked == [1], "the password is worked out once, however often the request is evaluated"
    assert len(messages) == 1
    assert (await login(node, remote_address="10.1.2.3:4")).auth


async def test_lockout_after_five_failures_includes_unknown_users() -> None:
    node = await with_users()
    accessor = (await node.ask("read", "sys/auth"))["userpass/"]["accessor"]
    for name in ("alice", "nobody"):
        for _ in range(THRESHOLD):
            with pytest.raises(Unauthenticated):
                await login(node, name, "wrong")
        with pytest.raises(PermissionDenied, match="locked"):
            await login(node, name, PASSWORD)
    listed = await node.ask("read", "sys/locked-users")
    assert listed["total"] == 2
    assert listed["by_namespace"][0]["mount_accessors"] == [
        {"mount_accessor": accessor, "counts": 2, "alias_identifiers": ["alice", "nobody"]}
    ]
    assert (await node.ask("read", "sys/locked-users", {"mount_accessor": "other"}))["total"] == 0
    unlock = node.request("update", f"sys/locked-users/{accessor}/unlock/Alice")
    assert not (await node.core.handle(unlock)).warnings
    assert (await login(node)).auth
    assert (await node.core.handle(unlock)).warnings
    node.time += LOCKED_S
    with pytest.raises(Unauthenticated):
        await login(node, "nobody", "wrong")


async def test_retried_wrong_password_counts_once_and_different_password_counts_again() -> None:
    node = await with_users()
    for _ in range(2 * THRESHOLD):
        with pytest.raises(Unauthenticated):
            await login(node, password="wrong", request_id=request_id(1))
    assert (await login(node)).auth
    for number in range(THRESHOLD):
        with pytest.raises(Unauthenticated):
            await login(node, password=f"wrong {number}", request_id=request_id(2))
    with pytest.raises(PermissionDenied, match="locked"):
        await login(node)


async def test_failures_below_threshold_write_nothing_and_success_resets_count() -> None:
    node = await with_users()
    for _ in range(3):
        node.consensus.proposed.clear()
        for _ in range(THRESHOLD - 1):
            with pytest.raises(Unauthenticated):
                await login(node, password="wrong")
        assert not node.consensus.proposed
        await login(node)


async def test_concurrent_failures_count_like_sequential_ones() -> None:
    node = await with_users()
    guesses = await asyncio.gather(*(login(node, password=f"guess {n}") for n in range(20)), return_exceptions=True)
    wrong = [guess for guess in guesses if isinstance(guess, Unauthenticated)]
    assert len(wrong) == THRESHOLD
    assert all(isinstance(guess, Unauthenticated | PermissionDenied) for guess in guesses)


async def test_lockout_survives_leader_change() -> None:
    node = await with_users()
    for _ in range(THRESHOLD):
        with pytest.raises(Unauthenticated):
            await login(node, password="wrong")
    node.core.clear_caches()
    with pytest.raises(PermissionDenied, match="locked"):
        await login(node)


async def test_wrong_password_counts_toward_lockout_on_any_request_outcome(monkeypatch: pytest.MonkeyPatch) -> None:
    node = await with_users()

    async def cut_off(*, timeout_s: float) -> int:
        raise NoLeader("quorum is lost")

    with monkeypatch.context() as patched:
        patched.setattr(node.consensus, "read_barrier", cut_off)
        for _ in range(THRESHOLD):
            with pytest.raises(NoLeader):
                await login(node, password="wrong")
    with pytest.raises(PermissionDenied, match="locked"):
        await login(node)


async def test_expired_lockouts_are_swept() -> None:
    node = await with_users()
    for _ in range(THRESHOLD):
        with pytest.raises(Unauthenticated):
            await login(node, password="wrong")
    keeper = node.housekeeper()
    node.time += 2 * 3600
    await run_due_work(keeper)
    view = Transaction(node.consensus, node.barrier).view(lockout.lockout_prefix(ROOT))
    assert await view.list("locks") == []


def test_failure_counters_are_bounded_and_expire() -> None:
    counted = FailedLogins(names_max=3)
    for _ in range(THRESHOLD):
        counted.failed("a", "alice", 0.0)
    assert counted.reached("a", "alice", 1.0)
    assert not counted.reached("b", "alice", 1.0)
    assert not counted.reached("a", "alice", float(LOCKED_S))
    for name in ("x", "y", "z"):
        counted.failed("a", name, 2.0)
    assert not counted.reached("a", "alice", 2.0)


async def test_hashing_is_bounded_and_cancelled_caller_frees_slot() -> None:
    import threading

    workers, go = WorkerPool(running_max=1, waiting_max=1), threading.Event()
    first = asyncio.create_task(workers.run(go.wait, 30))
    await asyncio.sleep(0)
    second = asyncio.create_task(workers.run(lambda: 2))
    await asyncio.sleep(0)
    with pytest.raises(Overloaded):
        await workers.run(lambda: 3)
    second.cancel()
    await asyncio.sleep(0)
    third = asyncio.create_task(workers.run(lambda: 3))
    await asyncio.sleep(0)
    go.set()
    assert await third == 3
    assert await first
    assert repr(workers) == "<WorkerPool running=0 waiting=0>"


async def test_a_pool_uses_no_more_threads_than_it_runs_jobs() -> None:
    together = threading.Barrier(4)
    await asyncio.gather(*(asyncio.to_thread(together.wait, 60) for _ in range(4)))  # the default executor grows
    workers = WorkerPool(running_max=2)
    assert len({await workers.run(threading.get_ident) for _ in range(40)}) <= 2


async def test_disabling_auth_mount_revokes_tokens_and_children() -> None:
    node = await with_users(token_policies="maker")
    await node.ask(
        "update", "sys/policies/acl/maker", {"policy": 'path "auth/token/create" { capabilities = ["update"] }'}
    )
    parent = await login(node)
    assert parent.auth is not None
    request = node.request("update", "auth/token/create", {}, token=parent.auth["client_token"])
    child = await node.core.handle(request)
    request = node.request("update", "auth/token/create", {"type": "batch"}, token=parent.auth["client_token"])
    batch = await node.core.handle(request)
    for response in (parent, child, batch):
        await as_self(node, response)
    await node.ask("delete", "sys/auth/userpass")
    await node.ask("update", "sys/auth/userpass", {"type": "userpass"})
    for response in (parent, child, batch):
        with pytest.raises(Unauthenticated):
            await as_self(node, response)
    with pytest.raises(NotFound):
        await node.ask("read", "auth/userpass/users/alice")


async def test_moving_auth_mount_revokes_no_token() -> None:
    node = await with_users()
    response = await login(node)
    await node.ask("update", "sys/remount", {"from": "auth/userpass", "to": "auth/people"})
    await as_self(node, response)
    assert (await login(node, mount="people")).auth


async def test_login_with_request_id_is_idempotent() -> None:
    node = await with_users()
    first = await login(node, request_id=request_id(1))
    again = await login(node, request_id=request_id(1, age_ms=5))
    assert first.auth == again.auth
    with pytest.raises(InvalidArgument):
        await login(node, password="another", request_id=request_id(1, age_ms=5))


async def test_only_login_is_unauthenticated() -> None:
    node = await with_users()
    for operation, path in (
        ("read", "auth/userpass/users/alice"),
        ("list", "auth/userpass/users"),
        ("update", "auth/userpass/users/x"),
        ("update", "auth/userpass/nothing"),
        ("update", "auth/nothing/login/alice"),
        ("read", "sys/auth"),
    ):
        with pytest.raises(Unauthenticated):
            await node.ask(operation, path, token="")
    with pytest.raises(InvalidArgument) as refusal:
        await node.ask("update", "auth/userpass/login/alice", {"user": "bob"}, token="")
    assert refusal.value.field == "data"


@pytest.mark.parametrize(
    ("data", "field"),
    [
        ({"password": "p" * 1025}, "password"),
        ({"password": [PASSWORD]}, "password"),
        ({"password": PASSWORD, "token_ttl": "soon"}, "token_ttl"),
        ({"password": PASSWORD, "token_ttl": "2h", "token_max_ttl": "1h"}, "token_ttl"),
        ({"password": PASSWORD, "token_type": "x"}, "token_type"),
        ({"password": PASSWORD, "token_bound_cidrs": "here"}, "token_bound_cidrs"),
        ({"password": PASSWORD, "token_type": "batch", "token_num_uses": 2}, "token_num_uses"),
        ({"password": PASSWORD, "colour": "red"}, "data"),
    ],
)
async def test_invalid_user_is_rejected_by_field_without_echo(data: Any, field: str) -> None:
    node = await with_users()
    with pytest.raises(InvalidArgument) as refusal:
        await node.ask("update", "auth/userpass/users/bob", data)
    assert refusal.value.field == field
    assert PASSWORD not in repr(refusal.value)
    with pytest.raises(NotFound):
        await node.ask("read", "auth/userpass/users/bob")


@pytest.mark.parametrize(("method", "kind"), [("userpass", "users"), ("approle", "role")])
async def test_username_spelling_cannot_bypass_policy(method: str, kind: str) -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "sys/auth/Staff", {"type": method})
    for name in ("admin", "alice"):
        await node.ask("update", f"auth/Staff/{kind}/{name}", {"token_policies": "web"})
    rules = f"""
            path "auth/Staff/{kind}/*" {{ capabilities = ["create", "read", "update", "delete"] }}
            path "auth/Staff/{kind}/admin" {{ capabilities = ["deny"] }}
            path "auth/Staff/{kind}/admin/*" {{ capabilities = ["deny"] }}
        """
    await node.ask("update", "sys/policies/acl/help-desk", {"policy": rules})
    token = await node.token_by("auth/token/create", {"policies": "help-desk"})
    for name in ("alice", "Alice"):
        await node.ask("update", f"auth/Staff/{kind}/{name}/policies", {"token_policies": "db"}, token=token)
    for name in ("admin", "Admin", "ADMIN"):
        for operation, path in (("update", f"{name}/policies"), ("read", name), ("delete", name)):
            data = {"token_policies": "db"} if operation == "update" else {}
            with pytest.raises(PermissionDenied):
                await node.ask(operation, f"auth/Staff/{kind}/{path}", data, token=token)


async def test_user_updates_never_return_password_hash() -> None:
    node = await with_users(token_ttl="1h")
    shown = await node.ask("read", "auth/userpass/users/Alice")
    assert (shown["token_policies"], shown["token_ttl"], shown["token_type"]) == (["web"], 3600, "default")
    assert not any("password" in name or "hash" in name for name in shown)
    await node.ask("update", "auth/userpass/users/alice/policies", {"policies": "a,b"})
    await node.ask("update", "auth/userpass/users/alice/password", {"password": "another one"})
    with pytest.raises(Unauthenticated):
        await login(node)
    assert (await login(node, password="another one")).auth["token_policies"] == ["a", "b", "default"]  # type: ignore[index]
    await node.ask("update", "auth/userpass/users/alice", {"policies": "c"})
    assert (await login(node, "ALICE", password="another one")).auth["policies"] == ["c", "default"]  # type: ignore[index]
    assert (await node.ask("list", "auth/userpass/users"))["keys"] == ["alice"]
    await node.ask("delete", "auth/userpass/users/alice")
    with pytest.raises(Unauthenticated):
        await login(node, password="another one")


async def test_outdated_password_hash_is_upgraded_at_login(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(passwords, "MEMORY_KIB", 1024)
    node = await with_users()
    monkeypatch.undo()
    node.consensus.proposed.clear()
    await login(node)
    await login(node)
    sizes = [len(batch.puts) if hasattr(batch, "puts") else 0 for batch in node.consensus.proposed]
    stored = await Transaction(node.consensus, node.barrier).get(await user_path(node))
    assert stored is not None
    assert passwords.MEMORY_KIB.to_bytes(2, "big") in stored, sizes


async def user_path(node: CoreNode) -> str:
    uuid = (await node.ask("read", "sys/auth"))["userpass/"]["uuid"]
    return f"shared/mount/{uuid}/users/alice"


async def test_users_change_only_their_own_password() -> None:
    node = await with_users(token_policies="own-password")
    await node.ask("update", "auth/userpass/users/bob", {"password": PASSWORD})
    accessor = (await node.ask("read", "sys/auth"))["userpass/"]["accessor"]
    own = f"auth/userpass/users/{{{{identity.entity.aliases.{accessor}.name}}}}/password"
    await node.ask(
        "update", "sys/policies/acl/own-password", {"policy": f'path "{own}" {{ capabilities = ["update"] }}'}
    )
    response = await login(node, "Alice")
    assert response.auth is not None
    token = response.auth["client_token"]
    await node.ask("update", "auth/userpass/users/alice/password", {"password": "another"}, token=token)
    await login(node, password="another")
    for path in ("bob/password", "alice/policies", "alice"):
        with pytest.raises(PermissionDenied):
            await node.ask("update", f"auth/userpass/users/{path}", {"password": "x"}, token=token)


async def test_unauthenticated_work_yields_to_node_work() -> None:
    def priority() -> int:
        return os.getpriority(os.PRIO_PROCESS, threading.get_native_id())

    node = await CoreNode().bootstrap()
    strangers = await node.core._admission.contexts.public.run(priority)
    assert min(priority() + 10, 19) == strangers
