"""A watch ends exactly when a fresh read is denied, and is authorized again only when one of its inputs changes."""

import asyncio
import json
import random
from collections.abc import AsyncIterator, Iterable
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.watches import new_watches

from holdfast.core.request import Request
from holdfast.core.watch import Access, Heartbeat, Watch
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.engines.kv.transit_encryption import transit_decrypt
from holdfast.engines.transit.engine import TransitEngine
from holdfast.proto.errors import HoldfastError, PermissionDenied
from holdfast.storage.transaction import Transaction

HOUR_S = 3600
DENY_READ = json.dumps({"Statement": {"Effect": "Deny", "Principal": "*", "Action": "secretsmanager:Get*"}})
ONLY_OPERATORS = {"cidrs": "192.0.2.0/24", "mode": "enforced"}


def policy(condition: str = "", more: str = "") -> dict[str, str]:
    create = 'path "auth/token/create" { capabilities = ["update"] }'
    return {"policy": f'path "kv/*" {{\ncapabilities = ["read", "list"]\n{condition}\n}}\n{create}\n{more}'}


def key_policy(condition: str = "") -> dict[str, str]:
    return {"policy": f'path "transit/decrypt/k" {{\ncapabilities = ["update"]\n{condition}\n}}'}


# A step is a write, or a number of seconds. `{name}` stands for a value of `Rig.names`.
UNRELATED: dict[str, Any] = {
    "mount": ("update", "org/team/sys/mounts/new", {"type": "kv"}),
    "root mount": ("update", "sys/mounts/new", {"type": "kv"}),
    "auth method": ("update", "org/team/sys/auth/new", {"type": "userpass"}),
    "disable other auth method": ("delete", "org/team/sys/auth/other", {}),
    "namespace": ("update", "org/team/sys/namespaces/child", {}),
    "lock other namespace": ("update", "sys/namespaces/api-lock/lock/other", {}),
    "other policy": ("update", "org/team/sys/policies/acl/other", policy()),
    "other token": ("update", "org/team/auth/token/create", {"policies": ["app"]}),
    "other entity": ("update", "org/team/identity/entity/name/other", {}),
    "quota": ("update", "sys/quotas/rate-limit/q", {"rate": 1e6}),
    "write": ("update", "org/team/kv/data/a", {"data": {}}),
    "other resource policy": ("update", "org/team/kv/resource-policy/c", {"policy": DENY_READ}),
    "an hour": HOUR_S,
}
HARMLESS: dict[str, Any] = {
    "allow": ("update", "org/team/sys/policies/acl/app", policy()),
    "open window": ("update", "org/team/sys/policies/acl/app", policy('allowed_times = ["00:00-00:30"]')),
    "tune": ("update", "org/team/sys/mounts/kv/tune", {"description": "new"}),
    "renew": ("update", "org/team/auth/token/renew", {"token": "{login}"}),
    "staged rule": ("update", "sys/network-rules/rule/s", {**ONLY_OPERATORS, "path": "org", "mode": "staged"}),
    "break glass": ("update", "sys/network-rules/break-glass", {"duration": "10m", "reason": "test"}),
    "unlock": ("update", "sys/namespaces/api-lock/unlock/org", {}),
    "mount inside": ("update", "org/team/sys/mounts/kv/data", {"type": "kv"}),
    "namespace over mount": ("update", "org/team/sys/namespaces/kv", {}),
}
RESTRICTING: dict[str, Any] = {
    "deny one": ("update", "org/team/sys/policies/acl/app", policy(more='path "kv/data/b" {capabilities = ["deny"]}')),
    "bind": ("update", "org/team/sys/policies/acl/app", policy('bound_cidrs = ["10.0.0.1/32"]')),
    "closed window": ("update", "org/team/sys/policies/acl/app", policy('allowed_times = ["12:00-13:00"]')),
    "require MFA": ("update", "org/team/sys/policies/acl/app", policy('mfa_methods = ["phone"]')),
    "delete policy": ("delete", "org/team/sys/policies/acl/app", {}),
    "revoke": ("update", "org/team/auth/token/revoke", {"token": "{login}"}),
    "revoke alone": ("update", "org/team/auth/token/revoke-orphan", {"token": "{login}"}),
    "revoke prefix": ("update", "org/team/sys/leases/revoke-prefix/auth/approle", {}),
    "disable entity": ("update", "org/team/identity/entity/id/{entity}", {"disabled": True}),
    "leave group": ("update", "org/team/identity/group/name/g", {"member_entity_ids": []}),
    "disable auth method": ("delete", "org/team/sys/auth/approle", {}),
    "disable mount": ("delete", "org/team/sys/mounts/kv", {}),
    "move mount": ("update", "org/team/sys/remount", {"from": "kv", "to": "moved"}),
    "lock": ("update", "sys/namespaces/api-lock/lock/org", {}),
    "delete namespace": ("delete", "org/sys/namespaces/team", {}),
    "network rule": ("update", "org/team/sys/network-rules/rule/r", {"path": "kv/b", **ONLY_OPERATORS}),
    "root network rule": ("update", "sys/network-rules/rule/r", {"path": "org/team/kv", **ONLY_OPERATORS}),
    "resource policy": ("update", "org/team/kv/resource-policy/b", {"policy": DENY_READ}),
    "a day": 24 * HOUR_S,
}
ENCRYPTING: dict[str, Any] = {
    "set key": ("update", "org/team/kv/metadata/b", {"key": "transit/k"}),
    "write with key": ("update", "org/team/kv/data/b", {"data": {}}),
    "rotate key": ("update", "org/team/transit/keys/k/rotate", {}),
    "key window": ("update", "org/team/sys/policies/acl/key", key_policy('allowed_times = ["00:00-00:30"]')),
}
RESTRICTING_KEY: dict[str, Any] = {
    "deny key": ("delete", "org/team/sys/policies/acl/key", {}),
    "disable key": ("update", "org/team/transit/versions/k/1", {"enabled": False}),
    "retire key": ("update", "org/team/transit/keys/k/config", {"min_decryption_version": 2}),
    "disable key mount": ("delete", "org/team/sys/mounts/transit", {}),
    "move key mount": ("update", "org/team/sys/remount", {"from": "transit", "to": "keys"}),
    "key network rule": ("update", "org/team/sys/network-rules/rule/k", {"path": "transit", **ONLY_OPERATORS}),
}
STEPS = UNRELATED | HARMLESS | RESTRICTING | ENCRYPTING | RESTRICTING_KEY
WATCHED = [("read", "data/a")], [("read", "data/a"), ("read", "data/b")], [("list", "metadata")]


class Rig:
    """A node at midnight, with a watch for each kind of token and each of WATCHED."""

    def __init__(self, stack: AsyncExitStack) -> None:
        self.stack = stack
        self.node = node = CoreNode(engines=[TransitEngine()])
        node.time += -node.time % (24 * HOUR_S)
        self.watches = new_watches(
            node.consensus,
            node.core,
            access=self.access,
            barrier=node.open_barrier,
            runtime=node.runtime,
            watches_max=1000,
        )
        self.authorized: list[str] = []
        self.steps_during_authorization: list[str] = []
        self.names: dict[str, str] = {}
        self.wanted: list[list[Request]] = []
        self.open: dict[int, Watch] = {}

    async def access(self, request: Request, **options: Any) -> Access:
        self.authorized.append(request.path)
        access = await self.node.core.access(request, **options)
        if request.path.endswith("/b") and self.steps_during_authorization:
            await self.take(self.steps_during_authorization.pop())
        return access

    async def populate(self) -> None:
        node = await self.node.bootstrap()
        for path in ("sys/namespaces/other", "sys/namespaces/org", "org/sys/namespaces/team"):
            await node.ask("update", path)
        role = {"role_id": "r", "bind_secret_id": False, "token_bound_cidrs": "10.0.0.0/8", "token_ttl": "20h"}
        for path, data in (
            ("sys/mounts/kv", {"type": "kv", "options": {"version": "2"}}),
            *((f"sys/auth/{name}", {"type": "approle"}) for name in ("approle", "other")),
            *((f"kv/data/{name}", {"data": {}}) for name in "abc"),
            ("sys/policies/acl/app", policy()),
            ("sys/mounts/transit", {"type": "transit"}),
            ("transit/keys/k", {}),
            ("sys/policies/acl/key", key_policy()),
            ("identity/mfa/method/totp", {"method_name": "phone", "issuer": "test"}),
            ("auth/approle/role/r", role),
        ):
            await node.ask("update", f"org/team/{path}", data)
        client = {"namespace": "org/team", "remote_address": "10.0.0.1:1"}
        login = await node.auth("auth/approle/login", {"role_id": "r"}, token="", **client)
        self.names = {"login": login["client_token"], "entity": login["entity_id"]}
        group = {"policies": ["app", "key"], "member_entity_ids": [login["entity_id"]]}
        await node.ask("update", "org/team/identity/group/name/g", group)
        tokens = [login["client_token"], node.token]
        for kind in ("service", "batch"):
            tokens.append(await node.token_by("auth/token/create", {"type": kind}, token=tokens[0], **client))
        for number, token in enumerate(tokens, 1):
            caller = {**client, "token": token, "remote_address": f"10.0.0.{number}:1", "needs": VERSIONED_SECRETS}
            self.wanted += [[node.request(verb, f"kv/{path}", **caller) for verb, path in paths] for paths in WATCHED]

    async def take(self, name: str) -> None:
        node = self.node
        if isinstance(STEPS[name], int):
            node.time += STEPS[name]
            return
        operation, path, data = STEPS[name]
        token = node.token
        if name == "break glass":
            txn = Transaction(node.consensus, node.barrier)
            token = await node.core.create_root_token(txn)
            await node.consensus.propose(txn.batch(), timeout_s=10)
        if "token" in data:
            data = {"token": data["token"].format(**self.names)}
        await node.ask(operation, path.format(**self.names), data, token=token, remote_address="192.0.2.1:1")

    async def find_watch_error(self, number: int) -> str:
        """Open a watch if necessary. Return the reason why it does not deliver another message, if any."""
        try:
            if number not in self.open:
                opening = self.watches.open(self.wanted[number], heartbeat_s=1e9)
                self.open[number] = await self.stack.enter_async_context(opening)
            marker = Heartbeat(0, 0)
            self.open[number].put(marker)
            while await anext(self.open[number]) is not marker:
                pass
        except HoldfastError as error:
            self.open.pop(number, None)
            return error.reason
        return ""

    async def find_read_error(self, number: int) -> str:
        try:
            for request in self.wanted[number]:
                await self.node.core.handle(request)
        except HoldfastError as error:
            return error.reason
        return ""

    async def compare(self) -> int:
        """Check each watch against a read that uses no earlier decision. Return how many are denied."""
        async with self.watches.open([self.node.request("read", "secret/data/last")], heartbeat_s=1e9) as last:
            await self.node.ask("update", "secret/data/last", {"data": {}})
            for _ in range(3):  # the third message is the change, and all earlier changes are reported before it
                await anext(last)
        numbers = range(len(self.wanted))
        of_watches = [await self.find_watch_error(number) for number in numbers]
        self.node.core.clear_caches()
        assert of_watches == [await self.find_read_error(number) for number in numbers]
        return sum(map(bool, of_watches))

    def count_authorizations(self) -> int:
        return sum(path.startswith("kv/") for path in self.authorized)


@asynccontextmanager
async def running(steps: Iterable[str] = ()) -> AsyncIterator[Rig]:
    async with asyncio.timeout(120), AsyncExitStack() as stack:
        rig = Rig(stack)
        await rig.populate()
        rig.watches.start()
        stack.push_async_callback(rig.watches.stop)
        for step in steps:
            await rig.take(step)
        assert not await rig.compare()
        rig.authorized.clear()
        yield rig


async def test_unrelated_changes_authorize_nothing() -> None:
    async with running() as rig:
        for step in UNRELATED:
            await rig.take(step)
            assert not await rig.compare(), step
            assert not rig.count_authorizations(), step


@pytest.mark.parametrize("step", RESTRICTING)
async def test_a_restriction_ends_the_watches_whose_reads_it_denies(step: str) -> None:
    async with running() as rig:
        await rig.take(step)
        assert await rig.compare()


@pytest.mark.parametrize("step", [*RESTRICTING_KEY, "an hour"])
async def test_a_watch_ends_when_its_secret_cannot_be_decrypted(step: str) -> None:
    async with running(ENCRYPTING) as rig:
        await rig.take(step)
        assert await rig.compare()


@pytest.mark.parametrize("steps", [["deny key", "set key"], ["set key", "disable key"]])
async def test_a_watch_follows_a_key_that_its_secret_gets_later(steps: list[str]) -> None:
    async with running() as rig:
        for step in steps:
            assert not await rig.compare()
            await rig.take(step)
        assert await rig.compare()


@pytest.mark.parametrize("steps", [["open window"], ["break glass", "network rule"]])
async def test_access_that_ends_without_a_write_ends_the_watch_before_its_next_message(steps: list[str]) -> None:
    async with running(steps) as rig:
        await rig.take("an hour")
        assert await rig.compare()


@pytest.mark.parametrize("step", ["resource policy", "deny one", "disable auth method", "lock"])
async def test_a_restriction_during_the_first_authorization_rejects_the_watch(step: str) -> None:
    async with running() as rig:
        await rig.stack.aclose()
        rig.watches.start()
        rig.stack.push_async_callback(rig.watches.stop)
        rig.open.clear()
        rig.steps_during_authorization.append(step)
        assert await rig.find_watch_error(1) == await rig.find_read_error(1) != ""


async def test_a_replaced_state_ends_the_watches_that_it_denies() -> None:
    async with running() as rig:
        rig.watches._unsubscribe()  # a restore reports no changed keys
        await rig.take("deny one")
        rig.watches._unsubscribe = rig.node.consensus.subscribe(rig.watches._applied)
        rig.watches.disturbed()
        assert await rig.find_watch_error(1) == PermissionDenied.reason
        assert await rig.compare()


async def test_a_hanging_key_delays_only_its_own_watches(monkeypatch: pytest.MonkeyPatch) -> None:
    is_called = asyncio.Event()
    responds = asyncio.Event()

    async def decrypt(subrequest: Any, key: str, record: bytes) -> bytes:
        if key:
            is_called.set()
            await responds.wait()
        return await transit_decrypt(subrequest, key, record)

    async with running(ENCRYPTING) as rig:
        monkeypatch.setattr("holdfast.engines.kv.records.transit_decrypt", decrypt)
        await rig.take("rotate key")
        await is_called.wait()
        await rig.take("allow")
        assert not await rig.find_watch_error(0)
        await rig.take("delete policy")
        assert await rig.find_watch_error(0) == PermissionDenied.reason
        assert not rig.open[1].ended
        responds.set()
        assert await rig.compare()


async def test_a_resource_policy_authorizes_only_its_own_path() -> None:
    async with running() as rig:
        await rig.take("resource policy")
        await rig.compare()
        assert set(rig.authorized) == {"kv/data/b", "secret/data/last"}


async def test_a_watch_uses_the_cached_decisions_of_reads(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running() as rig:
        rig.open.clear()
        monkeypatch.setattr(rig.node.core._admission, "route", None)
        assert not await rig.find_watch_error(1)


@pytest.mark.parametrize("seed", [0, 1, *(pytest.param(n, marks=pytest.mark.exhaustive) for n in range(2, 60))])
async def test_watches_agree_with_reads_in_a_random_history(seed: int) -> None:
    weights = [1 if name in RESTRICTING | RESTRICTING_KEY else 3 for name in STEPS]
    async with running(["set key", "write with key"] if seed % 2 else ()) as rig:
        for step in random.Random(seed).choices(list(STEPS), weights, k=20):
            with suppress(HoldfastError):  # an earlier step may have made it impossible
                await rig.take(step)
            await rig.compare()
