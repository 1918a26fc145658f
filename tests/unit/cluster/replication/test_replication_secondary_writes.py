"""A write through a performance secondary means the same as at the primary."""

import asyncio
from typing import Any

import pytest
from support.node.core_node import request_id
from support.virtual.clusters import primary_and_secondary
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication import wire
from holdfast.engines.transform import TransformEngine
from holdfast.engines.transit import TransitEngine
from holdfast.proto.errors import NotFound, NotLeader, OutcomeUnknown, Unauthenticated, Unavailable

SECRET = {"data": {"a": "1"}}


def lose_next_response(primary: ServedCluster) -> None:
    """Have the primary commit the next write of the secondary, and cut the link before it responds."""
    handlers = primary.cluster.world.ends["A", "a"].handlers
    propose = handlers[wire.PROPOSE]

    async def cutting(caller: str, payload: bytes) -> bytes:
        handlers[wire.PROPOSE] = propose
        primary.cluster.world.cut.add(frozenset("AB"))
        return await propose(caller, payload)

    handlers[wire.PROPOSE] = cutting


async def limited_token(secondary: ServedCluster, uses: int) -> str:
    policy = 'path "secret/*" { capabilities = ["create", "read", "update", "delete"] }'
    await secondary.ask("update", "sys/policies/acl/writer", {"policy": policy})
    return await secondary.token_by("auth/token/create", {"policies": ["writer"], "num_uses": uses})


async def single_use_login(primary: ServedCluster, secondary: ServedCluster) -> dict[str, Any]:
    await primary.ask("update", "sys/auth/approle", {"type": "approle"})
    await primary.ask("update", "auth/approle/role/app", {"secret_id_num_uses": 1})
    role_id = (await primary.ask("read", "auth/approle/role/app/role-id"))["role_id"]
    secret_id = (await primary.ask("update", "auth/approle/role/app/secret-id"))["secret_id"]
    await secondary.catch_up(primary)
    return {"role_id": role_id, "secret_id": secret_id}


@virtual
async def test_delete_of_unreplicated_record_is_rejected_or_applied() -> None:
    async with primary_and_secondary() as (primary, secondary):
        token = await limited_token(secondary, 5)
        secondary.disconnect(primary)
        await asyncio.sleep(2)
        await primary.ask("update", "secret/data/new", SECRET)
        for who in (secondary.token, token):
            with pytest.raises(Unavailable, match="without its primary"):
                await secondary.ask("delete", "secret/metadata/new", token=who)
        with pytest.raises(Unavailable, match="without its primary"):
            await secondary.ask("update", "secret/destroy/new", {"versions": [1]})
        secondary.reconnect(primary)
        await secondary.ask("delete", "secret/metadata/new")
        with pytest.raises(NotFound):
            await primary.ask("read", "secret/data/new")


@virtual
async def test_deletion_by_listing_includes_unreplicated_records() -> None:
    async with primary_and_secondary(TransformEngine()) as (primary, secondary):
        await primary.ask("update", "sys/mounts/transform", {"type": "transform"})
        await primary.ask("update", "transform/role/shop", {"transformations": ["cards"]})
        transformation = {"convergent": True, "allowed_roles": ["shop"]}
        await primary.ask("update", "transform/transformations/tokenization/cards", transformation)
        await primary.ask("update", "transform/encode/shop", {"value": "1234"})
        await secondary.catch_up(primary)
        await primary.ask("update", "transform/encode/shop", {"value": "1234", "ttl": "1h"})
        every_token = {"value": "1234", "expiration": "any"}
        await secondary.ask("delete", "transform/tokenized/shop", every_token)
        assert await primary.ask("update", "transform/tokens/shop", every_token) == {"tokens": []}


@virtual
async def test_folder_move_includes_unreplicated_secrets() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await primary.ask("update", "secret/data/old/a", SECRET)
        await secondary.catch_up(primary)
        await primary.ask("update", "secret/data/old/b", SECRET)
        await secondary.ask("update", "sys/kv/move", {"source": "secret/old/", "destination": "secret/new/"})
        assert sorted((await primary.ask("list", "secret/metadata/new/"))["keys"]) == ["a", "b"]


@virtual
async def test_restore_undoes_unreplicated_write() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await primary.ask("update", "secret/data/db", SECRET)
        await secondary.catch_up(primary)
        at, secondary.time = primary.snapshot(), primary.time
        await primary.ask("update", "secret/data/db", {"data": {"a": "mistake"}})
        await secondary.ask("update", "sys/kv/restore", {"path": "secret/db", "at": at})
        assert (await primary.ask("read", "secret/data/db"))["data"] == SECRET["data"]


@virtual
async def test_a_move_within_a_local_mount_does_not_need_the_primary() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await primary.ask("update", "sys/mounts/here", {"type": "kv", "options": {"version": "2"}, "local": True})
        await secondary.catch_up(primary)
        await secondary.ask("update", "here/data/old/a", SECRET)
        secondary.disconnect(primary)
        await asyncio.sleep(10)
        await secondary.ask("update", "sys/kv/move", {"source": "here/old/", "destination": "here/new/"})
        assert (await secondary.ask("read", "here/data/new/a"))["data"] == SECRET["data"]


@virtual
async def test_stale_secondary_does_not_cause_write_rejection() -> None:
    async with primary_and_secondary() as (primary, secondary):
        await primary.ask("update", "secret/data/new", SECRET)
        written = await secondary.ask("update", "secret/data/new", {**SECRET, "options": {"cas": 1}})
        assert written["version"] == 2


@pytest.mark.parametrize(
    ("mount", "engine", "path", "data"),
    [
        ("sys/mounts/new", "kv", "new/data/x", SECRET),
        ("team/sys/mounts/new", "kv", "team/new/data/x", SECRET),
        ("sys/mounts/new", "transit", "new/encrypt/key", {"plaintext": "YQ=="}),
    ],
)
@virtual
async def test_write_reaches_unreplicated_mount(mount: str, engine: str, path: str, data: dict) -> None:
    async with primary_and_secondary(TransitEngine()) as (primary, secondary):
        secondary.disconnect(primary)
        await asyncio.sleep(2)
        await primary.ask("update", "sys/namespaces/team")
        await primary.ask("update", mount, {"type": engine, "options": {"version": "2"} if engine == "kv" else {}})
        with pytest.raises(Unavailable, match="without its primary"):
            await secondary.ask("update", path, data)
        secondary.reconnect(primary)
        assert await secondary.ask("update", path, data)
        with pytest.raises(NotFound, match="no mount serves"):
            await secondary.ask("update", "nowhere/data/x", SECRET)


@pytest.mark.parametrize("uses", [1, 3])
@virtual
async def test_concurrent_writes_respect_token_num_uses(uses: int) -> None:
    async with primary_and_secondary() as (primary, secondary):
        token = await limited_token(secondary, uses)
        writes = (secondary.ask("update", f"secret/data/{number}", SECRET, token=token) for number in range(10))
        results = await asyncio.gather(*writes, return_exceptions=True)
        assert sum(isinstance(result, Unauthenticated) for result in results) == 10 - uses
        assert sum(isinstance(result, dict) for result in results) == uses
        assert len((await primary.ask("list", "secret/metadata"))["keys"]) == uses


@pytest.mark.parametrize("uses", [1, 2])
@virtual
async def test_write_with_unknown_outcome_consumes_token_use(uses: int) -> None:
    async with primary_and_secondary() as (primary, secondary):
        token = await limited_token(secondary, uses)
        lose_next_response(primary)
        with pytest.raises(OutcomeUnknown):
            await secondary.ask("update", "secret/data/first", SECRET, token=token)
        secondary.reconnect(primary)
        for _ in range(uses - 1):
            await secondary.ask("update", "secret/data/second", SECRET, token=token)
        with pytest.raises(Unauthenticated):
            await secondary.ask("update", "secret/data/third", SECRET, token=token)


@virtual
async def test_undelivered_write_consumes_no_token_use() -> None:
    async with primary_and_secondary() as (primary, secondary):
        token = await limited_token(secondary, 1)
        secondary.disconnect(primary)
        with pytest.raises(Unavailable):
            await secondary.ask("update", "secret/data/x", SECRET, token=token)
        secondary.reconnect(primary)
        assert (await secondary.ask("update", "secret/data/x", SECRET, token=token))["version"] == 1


@pytest.mark.parametrize("caught_up", [False, True])
@virtual
async def test_a_retried_login_returns_a_token_that_works(caught_up: bool) -> None:
    async with primary_and_secondary() as (primary, secondary):
        login = await single_use_login(primary, secondary)
        lose_next_response(primary)
        with pytest.raises(OutcomeUnknown):
            await secondary.auth("auth/approle/login", login, token="", request_id=request_id(1))
        with pytest.raises(OutcomeUnknown, match="not stored in this cluster"):
            await primary.auth("auth/approle/login", login, token="", request_id=request_id(1))
        secondary.reconnect(primary)
        if caught_up:
            await secondary.catch_up(primary)
        token = await secondary.token_by("auth/approle/login", login, token="", request_id=request_id(1))
        assert await secondary.ask("read", "auth/token/lookup-self", token=token)
        assert await secondary.token_by("auth/approle/login", login, token="", request_id=request_id(1)) == token


@virtual
async def test_a_node_completes_a_login_whose_local_part_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    async with primary_and_secondary() as (primary, secondary):
        login = await single_use_login(primary, secondary)
        raft = secondary.cluster.raft
        propose = raft.propose

        async def failing(batch: Any, **more: Any) -> Any:
            if batch.request is None:
                return await propose(batch, **more)
            monkeypatch.undo()
            raise NotLeader("this node does not lead")

        monkeypatch.setattr(raft, "propose", failing)
        token = await secondary.token_by("auth/approle/login", login, token="", node_retries=True)
        assert await secondary.ask("read", "auth/token/lookup-self", token=token)
