"""Approvals and MFA codes have the same limits on a performance secondary as on its primary."""

import asyncio
from typing import Any

import pytest
from support.node.approvers import SECRET, People, control_group, rule
from support.node.core_node import request_id
from support.virtual.clusters import primary_and_secondary
from support.virtual.clusters.served import ServedCluster
from support.virtual.virtual_time import virtual

from holdfast.cluster.replication import wire
from holdfast.engines.pki import PkiEngine
from holdfast.proto.errors import (
    FailedPrecondition,
    InvalidArgument,
    NotFound,
    OutcomeUnknown,
    PermissionDenied,
    Unavailable,
)

UNWRAP = "sys/wrapping/unwrap"


async def with_requester(cluster: ServedCluster, policy: str) -> People:
    await cluster.ask("update", "sys/auth/userpass", {"type": "userpass"})
    them = People(cluster)
    await them.join("ada")
    await them.policy("ada", policy)
    return them


async def approve_write(cluster: ServedCluster, path: str, data: dict[str, Any]) -> str:
    """Return the wrapping token of an approved write."""
    them = await with_requester(cluster, rule(control_group(), path))
    await them.join("bob", "ops")
    await them.policy("bob", rule("", "sys/control-group/*"))
    waiting = await them.waiting("ada", "update", path, data)
    assert await them.approve("bob", waiting["accessor"])
    return str(waiting["token"])


@virtual
async def test_concurrent_unwraps_run_an_approved_write_once() -> None:
    async with primary_and_secondary(PkiEngine()) as (primary, secondary):
        await secondary.ask("update", "sys/mounts/pki", {"type": "pki"})
        await secondary.ask("update", "pki/root/generate/internal", {"common_name": "root", "key_type": "ec"})
        await secondary.ask("update", "pki/roles/web", {"allow_any_name": True, "key_type": "ec", "ttl": "1h"})
        before = len((await primary.ask("list", "pki/certs"))["keys"])
        token = await approve_write(secondary, "pki/issue/web", {"common_name": "web"})
        unwraps = (secondary.ask("update", UNWRAP, {"token": token}) for _ in range(4))
        results = await asyncio.gather(*unwraps, return_exceptions=True)
        assert len((await primary.ask("list", "pki/certs"))["keys"]) == before + 1
        assert sum(isinstance(result, dict) for result in results) == 1


@virtual
async def test_only_a_retry_can_use_the_approval_of_an_interrupted_write() -> None:
    async with primary_and_secondary() as (primary, secondary):
        token = await approve_write(secondary, "secret/data/db", {"data": SECRET})
        handlers = primary.cluster.world.ends["A", "a"].handlers
        propose = handlers[wire.PROPOSE]

        async def lose_response(caller: str, payload: bytes) -> bytes:
            handlers[wire.PROPOSE] = propose
            secondary.disconnect(primary)
            return await propose(caller, payload)

        handlers[wire.PROPOSE] = lose_response
        with pytest.raises(OutcomeUnknown):
            await secondary.ask("update", UNWRAP, {"token": token}, request_id=request_id(1))
        with pytest.raises(Unavailable):
            await secondary.ask("update", UNWRAP, {"token": token}, request_id=request_id(1))
        secondary.reconnect(primary)
        await primary.ask("update", "secret/data/db", {"data": {"password": "newer"}})
        await secondary.catch_up(primary)
        with pytest.raises(InvalidArgument, match="already used"):
            await secondary.ask("update", UNWRAP, {"token": token})
        assert (await secondary.ask("update", UNWRAP, {"token": token}, request_id=request_id(1)))["version"] == 1
        assert (await primary.ask("read", "secret/data/db"))["data"] == {"password": "newer"}


@virtual
async def test_undelivered_write_keeps_its_approval() -> None:
    async with primary_and_secondary() as (primary, secondary):
        token = await approve_write(secondary, "secret/data/db", {"data": SECRET})
        secondary.disconnect(primary)
        with pytest.raises(Unavailable):
            await secondary.ask("update", UNWRAP, token=token)
        secondary.reconnect(primary)
        assert (await secondary.ask("update", UNWRAP, token=token))["version"] == 1


@virtual
async def test_approved_write_fails_after_a_change_that_the_secondary_has_not_received() -> None:
    async with primary_and_secondary() as (primary, secondary):
        token = await approve_write(secondary, "secret/data/db", {"data": SECRET})
        secondary.disconnect(primary)
        await primary.ask("update", "secret/data/db", {"data": {"password": "newer"}})
        secondary.reconnect(primary)
        with pytest.raises((FailedPrecondition, InvalidArgument), match="has changed"):
            await secondary.ask("update", UNWRAP, {"token": token})
        assert (await primary.ask("read", "secret/data/db"))["data"] == {"password": "newer"}


@virtual
async def test_correct_code_is_not_revealed_while_wrong_ones_cannot_be_counted() -> None:
    async with primary_and_secondary() as (primary, secondary):
        them = await with_requester(secondary, rule('mfa_methods = ["phone"]'))
        _, key = await them.phone("ada")
        correct = key.code(int(secondary.time) // 30)
        with pytest.raises(NotFound):
            await them.ask("ada", "read", "secret/data/missing", mfa=(f"phone:{correct}",))
        secondary.disconnect(primary)
        for code in ("wrong", correct):
            with pytest.raises(Unavailable, match="without its primary"):
                await them.ask("ada", "read", "secret/data/missing", mfa=(f"phone:{code}",))


@virtual
async def test_missing_second_code_does_not_reveal_whether_the_first_is_correct() -> None:
    async with primary_and_secondary() as (primary, secondary):
        them = await with_requester(secondary, rule(""))
        phone, key = await them.phone("ada")
        tablet = (await secondary.ask("update", "identity/mfa/method/totp", {"issuer": "A"}))["method_id"]
        for name, method in (("first", phone), ("second", tablet)):
            enforcement = {"mfa_method_ids": [method], "auth_method_types": ["userpass"]}
            await secondary.ask("update", f"identity/mfa/login-enforcement/{name}", enforcement)
        secondary.disconnect(primary)
        for code in ("wrong", key.code(int(secondary.time) // 30)):
            with pytest.raises(PermissionDenied, match="second requires an MFA code"):
                await them.ask("ada", "update", "auth/userpass/login/ada", {"password": "ada"}, mfa=(f"phone:{code}",))
