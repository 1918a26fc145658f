"""A watch reports exactly the changes that the caller may read, for as long as it is authorized."""

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from typing import Any
from unittest.mock import Mock

import pytest
from support.node.core_node import CoreNode, RecordingAuditDevice
from support.node.watches import new_watches

from holdfast.cluster.raft.consensus import Role
from holdfast.cluster.runtime import Runtime
from holdfast.core.audit import AuditBroker
from holdfast.core.pipeline.role import ClusterRole
from holdfast.core.request import Operation, Request
from holdfast.core.watch import Access, Changed, Established, Heartbeat, Message, Resynchronize, Watch
from holdfast.core.watch.watch import WAITING_MAX
from holdfast.engines.kv.engine import VERSIONED_SECRETS
from holdfast.gateways.common.accounts import CallAccount, new_budget
from holdfast.gateways.common.usage import Usage
from holdfast.proto.errors import (
    FailedPrecondition,
    HoldfastError,
    NotFound,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unauthenticated,
    Unavailable,
)

WAIT_S = 30.0


class Rig:
    """A node whose secrets can be watched."""

    def __init__(self, watches_max: int = 10, **node: Any) -> None:
        self.node = CoreNode(**node)
        self.clock_s = 0.0
        self.watches = new_watches(
            self.node.consensus,
            self.node.core,
            barrier=self.node.open_barrier,
            runtime=Runtime(wall_clock=lambda: self.node.time, on_fatal=lambda error: pytest.fail(f"fatal: {error}")),
            watches_max=watches_max,
        )

    def requests(self, *paths: str, token: str = "", mount: str = "secret", namespace: str = "") -> list[Request]:
        """Return the requests for a watch. A path that ends in "/" is a folder."""
        return [
            Request(
                operation=Operation.LIST if path.endswith("/") else Operation.READ,
                path=f"{mount}/metadata/{path}".rstrip("/") if path.endswith("/") else f"{mount}/data/{path}",
                token=token or self.node.token,
                namespace=namespace,
                needs=VERSIONED_SECRETS,
            )
            for path in paths
        ]

    @asynccontextmanager
    async def watch(self, *paths: str, since: int = 0, heartbeat_s: float = 1e9, **who: str) -> AsyncIterator[Watch]:
        async with self.watches.open(self.requests(*paths, **who), since=since, heartbeat_s=heartbeat_s) as watch:
            yield watch

    async def put(self, path: str, value: Any = 1) -> None:
        await self.node.ask("update", f"secret/data/{path}", {"data": {"v": value}})

    async def token(self, rules: str, **more: Any) -> str:
        await self.node.ask("update", "sys/policies/acl/p", {"policy": rules})
        return await self.node.token_by("auth/token/create", {"policies": ["p"], "no_default_policy": True, **more})


@asynccontextmanager
async def running(**settings: Any) -> AsyncIterator[Rig]:
    rig = Rig(**settings)
    await rig.node.bootstrap()
    rig.watches.start()
    try:
        yield rig
    finally:
        await rig.watches.stop()


async def told(watch: Watch) -> Message:
    async with asyncio.timeout(WAIT_S):
        return await anext(watch)


async def stands(watch: Watch) -> int:
    """Consume a watch's initial messages, and return its starting revision."""
    first = await told(watch)
    assert isinstance(first, Established)
    assert isinstance(await told(watch), Heartbeat)
    return first.revision


async def change(watch: Watch) -> tuple[str, str, int]:
    message = await told(watch)
    assert isinstance(message, Changed), message
    return message.what.path, message.what.kind.value, message.what.version


async def ends(watch: Watch) -> HoldfastError:
    try:
        while True:
            await told(watch)
    except HoldfastError as error:
        return error


async def test_watch_reports_secret_changes() -> None:
    async with running() as rig, rig.watch("db") as watch:
        ask = rig.node.ask
        await stands(watch)
        await rig.put("db")
        assert await change(watch) == ("db", "written", 1)
        await rig.put("db")
        assert await change(watch) == ("db", "written", 2)
        await ask("delete", "secret/data/db")
        assert await change(watch) == ("db", "deleted", 2)
        await ask("update", "secret/undelete/db", {"versions": [2]})
        assert await change(watch) == ("db", "metadata", 2)
        await ask("update", "secret/metadata/db", {"max_versions": 3})
        assert await change(watch) == ("db", "metadata", 2)
        await ask("update", "secret/destroy/db", {"versions": [1]})
        assert await change(watch) == ("db", "destroyed", 1)
        await ask("delete", "secret/metadata/db")
        assert await change(watch) == ("db", "destroyed", 0)


async def test_folder_watch_is_recursive_and_excludes_siblings() -> None:
    async with running() as rig, rig.watch("team/") as team, rig.watch("/") as everything:
        await stands(team)
        await stands(everything)
        for path in ("teams", "team", "team/a", "other/team/a", "team/x/y/z"):
            await rig.put(path)
        assert [await change(team) for _ in range(2)] == [("team/a", "written", 1), ("team/x/y/z", "written", 1)]
        assert [(await change(everything))[0] for _ in range(5)] == [
            "teams",
            "team",
            "team/a",
            "other/team/a",
            "team/x/y/z",
        ]


async def test_watch_is_scoped_to_namespace_and_closes_on_its_deletion() -> None:
    async with running() as rig:
        await rig.node.ask("update", "sys/namespaces/team")
        await rig.node.ask("update", "sys/mounts/secret", {"type": "kv"}, namespace="team")
        async with rig.watch("db") as root, rig.watch("db", "/", namespace="team") as team:
            await stands(root)
            await stands(team)
            await rig.node.ask("update", "secret/data/db", {"data": {}}, namespace="team")
            await rig.put("db")
            await rig.put("db")
            assert await change(team) == ("db", "written", 1)
            assert [await change(root), await change(root)] == [("db", "written", 1), ("db", "written", 2)]
            await rig.node.ask("delete", "sys/namespaces/team")
            assert isinstance(await ends(team), NotFound)


async def test_a_secret_that_is_watched_by_its_path_and_by_its_folder_is_reported_once() -> None:
    async with running() as rig, rig.watch("a", "a/", "a/b", "/") as watch:
        await stands(watch)
        await rig.put("a/b")
        await rig.put("a")
        assert [await change(watch), await change(watch)] == [("a/b", "written", 1), ("a", "written", 1)]


async def test_unrelated_change_evaluates_no_watch(monkeypatch: pytest.MonkeyPatch) -> None:
    async with running() as rig, rig.watch("db") as watch:
        await stands(watch)
        monkeypatch.setattr(rig.watches, "_watches", _NonIterableWatches(rig.watches._watches))
        await rig.put("other")
        monkeypatch.undo()
        await rig.put("db")
        assert await change(watch) == ("db", "written", 1)


class _NonIterableWatches(dict[Watch, None]):
    def __iter__(self) -> Any:
        pytest.fail("a change made the node go through its watches")


@pytest.mark.parametrize("folder", [False, True])
async def test_watch_requires_read_permission(folder: bool) -> None:
    async with running() as rig:
        token = await rig.token('path "secret/data/mine" { capabilities = ["read"] }')
        async with rig.watch("mine", token=token):
            pass
        with pytest.raises(PermissionDenied):
            async with rig.watch("mine", "mine/" if folder else "yours", token=token):
                pytest.fail("it stands")
        with pytest.raises(Unauthenticated):
            async with rig.watch("mine", token="hfs.none"):
                pytest.fail("it stands")
        assert not len(rig.watches)


@pytest.mark.parametrize("what", ["policy", "token", "parent", "mount", "expiry", "parent's expiry"])
async def test_watch_closes_when_permission_is_lost(what: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr("holdfast.core.watch.watches.PULSE_S", 0.01)
    async with running() as rig:
        rules = """path "secret/data/db" { capabilities = ["read"] }
                path "auth/token/create" { capabilities = ["update"] }"""
        parent = token = await rig.token(rules, ttl="30s")
        if what.startswith("parent"):
            longer = {"ttl": "10m"}
            made = await rig.node.auth("auth/token/create", longer, token=parent)
            token = made["client_token"]
        async with rig.watch("db", token=token) as watch:
            await stands(watch)
            if what == "policy":
                await rig.node.ask("update", "sys/policies/acl/p", {"policy": 'path "x" { capabilities = ["read"] }'})
            elif what == "mount":
                await rig.node.ask("delete", "sys/mounts/secret")
            elif what.endswith("expiry"):
                rig.node.time += 31
            else:
                await rig.node.ask("update", "auth/token/revoke", {"token": parent})
            if what in ("policy", "token", "parent"):
                await rig.put("db")  # none of this is reported
            error = await ends(watch)
            expected = {"policy": PermissionDenied, "mount": (NotFound, PermissionDenied)}.get(what, Unauthenticated)
            assert isinstance(error, expected)  # type: ignore[arg-type]


async def test_permission_revoked_during_authorization_closes_watch() -> None:
    async with running() as rig:
        one, both = (
            "".join(f'path "secret/data/{name}" {{ capabilities = ["read"] }}\n' for name in names)
            for names in (["b"], ["a", "b"])
        )
        token, access = await rig.token(both), rig.node.core.access

        async def withdrawing(request: Request, **options: Any) -> Access:
            found = await access(request, **options)
            if request.path.endswith("/a"):
                await rig.node.ask("update", "sys/policies/acl/p", {"policy": one})
            return found

        rig.watches._access = withdrawing
        with pytest.raises(PermissionDenied):
            async with rig.watch("a", "b", token=token):
                pytest.fail("it stands")


async def test_watch_survives_policy_change_that_still_allows_it() -> None:
    async with running() as rig:
        rules = 'path "secret/data/db" { capabilities = ["read"] }'
        async with rig.watch("db", token=await rig.token(rules)) as watch:
            await stands(watch)
            await rig.node.ask("update", "sys/policies/acl/p", {"policy": rules + "\n# the same"})
            await rig.put("db")
            assert await change(watch) == ("db", "written", 1)


async def test_a_token_with_a_limited_number_of_uses_cannot_watch() -> None:
    async with running() as rig:
        token = await rig.token('path "secret/data/db" { capabilities = ["read"] }', num_uses=5)
        with pytest.raises(FailedPrecondition, match="use limit"):
            async with rig.watch("db", token=token):
                pytest.fail("it stands")


async def test_watches_close_on_seal_or_shutdown() -> None:
    async with running() as rig, rig.watch("db") as watch, rig.watch("db") as other:
        await stands(watch)
        rig.node.sealed = True
        rig.watches.disturbed()
        assert isinstance(await ends(watch), Sealed)
        assert isinstance(await ends(other), Sealed)
        rig.node.sealed = False
        async with rig.watch("db") as third:
            await rig.watches.stop()
            assert isinstance(await ends(third), Unavailable)


async def test_watch_requires_resync_after_state_replacement() -> None:
    async with running() as rig, rig.watch("db") as watch:
        await stands(watch)
        rig.watches.disturbed()
        assert isinstance(await told(watch), Resynchronize)
        await rig.put("db")
        assert await change(watch) == ("db", "written", 1)


async def test_slow_watcher_is_notified_of_gap_and_continues() -> None:
    async with running() as rig, rig.watch("/") as watch:
        await stands(watch)
        for number in range(WAITING_MAX + 2):
            await rig.put(f"x{number}")
        async with rig.watch("last") as other:  # reported after all earlier changes
            await stands(other)
            await rig.put("last")
            await change(other)
        assert isinstance(await told(watch), Resynchronize)
        assert [(await change(watch))[0] for _ in range(2)] == [f"x{WAITING_MAX + 1}", "last"]


async def test_heartbeats_report_freshness_and_stop_when_it_is_unknown(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr("holdfast.core.watch.watches.PULSE_S", 0.001)
    async with running() as rig, rig.watch("db", heartbeat_s=0.001) as watch:
        await stands(watch)
        before, after = await told(watch), await told(watch)
        assert isinstance(before, Heartbeat)
        assert isinstance(after, Heartbeat)
        assert before.current_ms <= after.current_ms
        rig.node.consensus.set_role(Role.FOLLOWER)  # without a leader
        for _ in range(2):  # the first may have been requested earlier
            while watch._waiting:
                await told(watch)
            await rig.watches._pulse()
        assert not watch._waiting


async def test_resumed_watch_replays_missed_changes() -> None:
    async with running() as rig:
        await rig.put("old")
        await rig.put("gone")
        await rig.put("new")
        async with rig.watch("old") as watch:
            since = await stands(watch)
        await rig.put("new")
        await rig.node.ask("delete", "secret/metadata/gone")
        async with rig.watch("old", "gone", "new", since=since) as watch:
            assert isinstance(await told(watch), Established)
            assert await change(watch) == ("gone", "destroyed", 0)
            assert await change(watch) == ("new", "written", 2)
            assert isinstance(await told(watch), Heartbeat)
        async with rig.watch("old", "/", since=since) as watch:
            assert isinstance(await told(watch), Established)
            assert isinstance(await told(watch), Resynchronize), "what is gone from a folder leaves no trace"
        rig.watches.disturbed()
        async with rig.watch("old", since=since) as watch:
            assert isinstance(await told(watch), Established)
            assert isinstance(await told(watch), Resynchronize), "revisions before a restore mean nothing"


async def test_watch_resumed_within_batch_gets_both_changes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    async with running() as rig:
        batches, listeners = [], list(rig.node.consensus._listeners)
        rig.node.consensus._listeners[:] = [lambda index, keys: batches.append((index, keys))]
        async with rig.watch("a", "b") as watch:
            await stands(watch)
            await rig.put("a")
            await rig.put("b")
            for listener in listeners:
                listener(batches[-1][0], [key for _, keys in batches for key in keys])
            heard = await told(watch)
        rig.node.consensus._listeners[:] = listeners
        async with rig.watch("a", "b", since=heard.revision) as watch:
            await told(watch)
            assert {(await change(watch))[0], (await change(watch))[0]} == {"a", "b"}


async def test_watch_is_audited_as_a_read_when_it_begins_and_when_it_is_rejected() -> None:
    device = RecordingAuditDevice()
    async with running(audit=AuditBroker([device])) as rig:
        token = await rig.token('path "secret/data/db" { capabilities = ["read"] }')
        device.entries.clear()
        async with rig.watch("db", token=token) as watch:
            await stands(watch)
            told = [(entry.type, entry.operation, entry.path, entry.data) for entry in device.entries]
            assert told == [(kind, "read", "secret/data/db", {"watch": True}) for kind in ("request", "response")]
            device.entries.clear()
            await rig.node.ask("update", "auth/token/revoke", {"token": token})
            await ends(watch)
        refused = [entry for entry in device.entries if entry.path == "secret/data/db"]
        assert [(entry.type, entry.error) for entry in refused] == [
            ("request", "UNAUTHENTICATED"),
            ("response", "UNAUTHENTICATED"),
        ]


async def test_watches_are_bounded() -> None:
    async with running(watches_max=1) as rig, rig.watch("a"):
        with pytest.raises(Overloaded):
            async with rig.watch("a"):
                pytest.fail("it stands")


async def test_a_watch_ends_when_a_secondary_stops_serving_without_a_change_of_role() -> None:
    async with running() as rig:
        check_serving = Mock()
        rig.node.set_role(ClusterRole(check_serving=check_serving))
        async with rig.watch("a") as watch:
            await stands(watch)
            check_serving.side_effect = Unavailable("this secondary is receiving a copy")
            watch.put(Heartbeat(0, 0))
            with pytest.raises(Unavailable, match="receiving a copy"):
                await told(watch)


async def test_at_the_limit_an_authorized_watch_displaces_one_of_the_heaviest_client() -> None:
    async with running(watches_max=4) as rig, AsyncExitStack() as stack:
        budget = new_budget(Usage.private())
        budget.find_tenant = rig.node.core.inspector.tenant

        async def start(token: str, path: str = "a") -> Watch:
            stack.enter_context(CallAccount(budget, {}))
            return await stack.enter_async_context(rig.watch(path, token=token))

        quiet = await rig.token('path "secret/data/a" { capabilities = ["read"] }')
        heavy = [await start(rig.node.token) for _ in range(4)]
        with pytest.raises(Unauthenticated):
            await start("invalid")
        with pytest.raises(PermissionDenied):
            await start(quiet, "denied")
        assert not any(watch.ended for watch in heavy)
        for _ in range(2):
            await stands(await start(quiet))
        for token in (quiet, rig.node.token):
            with pytest.raises(Overloaded):
                await start(token)
        assert [watch.ended for watch in heavy] == [False, False, True, True]
        assert isinstance(await ends(heavy[-1]), Overloaded)
        await stack.aclose()
        assert not rig.watches.limit.in_use()
