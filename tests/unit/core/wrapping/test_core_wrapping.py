"""Response wrapping is single-use, and a cubbyhole is private to its token."""

import asyncio
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.leases import lease_node, live_credentials
from support.node.local_consensus import LocalConsensus

from holdfast.core.pipeline.call import Limits
from holdfast.core.request import Response
from holdfast.proto.errors import (
    HoldfastError,
    InvalidArgument,
    NotFound,
    PermissionDenied,
    Unauthenticated,
)


async def started() -> CoreNode:
    rig = await lease_node()
    await rig.ask("update", "secret/data/x", {"data": {"a": 1}})
    return rig


async def token_of(rig: CoreNode, **terms: Any) -> str:
    return await rig.token_by("auth/token/create", terms)


async def wrapped(rig: CoreNode, ttl_s: int = 60, path: str = "secret/data/x", **more: Any) -> tuple[str, Response]:
    answer = await rig.respond("read", path, wrap_ttl_s=ttl_s, **more)
    assert answer.data is None
    assert answer.wrap_info is not None
    return str(answer.wrap_info["token"]), answer


async def test_wrapped_response_is_single_use() -> None:
    rig = await started()
    token, answer = await wrapped(rig)
    assert answer.wrap_info is not None
    assert (answer.wrap_info["ttl"], answer.wrap_info["creation_path"]) == (60, "secret/data/x")
    had = await rig.ask("update", "sys/wrapping/unwrap", token=token)
    assert had["data"] == {"a": 1}
    with pytest.raises(Unauthenticated):
        await rig.ask("update", "sys/wrapping/unwrap", token=token)
    with pytest.raises(InvalidArgument, match="not valid"):
        await rig.ask("update", "sys/wrapping/unwrap", {"token": token})


async def test_only_one_concurrent_unwrap_succeeds() -> None:
    rig = await started()
    for own in (True, False):
        token, _ = await wrapped(rig)
        asks = [
            rig.ask(
                "update",
                "sys/wrapping/unwrap",
                *([] if own else [{"token": token}]),
                **({"token": token} if own else {}),
            )
            for _ in range(20)
        ]
        answers = await asyncio.gather(*asks, return_exceptions=True)
        assert sum(isinstance(answer, dict) for answer in answers) == 1
        assert all(isinstance(answer, dict | HoldfastError) for answer in answers)


async def test_wrapping_token_misuse_is_denied_and_consumes_it() -> None:
    rig = await started()
    for operation, path in (("read", "secret/data/x"), ("update", "auth/token/create"), ("read", "cubbyhole/x")):
        token, _ = await wrapped(rig)
        with pytest.raises(PermissionDenied):
            await rig.ask(operation, path, token=token)
        with pytest.raises(Unauthenticated):
            await rig.ask("update", "sys/wrapping/unwrap", token=token)


async def test_expired_wrapped_response_is_deleted() -> None:
    rig = await started()
    before = len(rig.consensus.records)
    token, _ = await wrapped(rig)
    rig.jobs.advance(60)
    with pytest.raises(InvalidArgument):
        await rig.ask("update", "sys/wrapping/unwrap", {"token": token})
    await rig.ask("update", "auth/token/tidy")
    await rig.jobs.expire_leases()
    assert len(rig.consensus.records) == before


class Slow(LocalConsensus):
    """Read barriers wait for `quorum` and are recorded in `waiting`."""

    def __init__(self) -> None:
        super().__init__()
        self.quorum = asyncio.Event()
        self.quorum.set()
        self.waiting: asyncio.Queue[None] = asyncio.Queue()

    async def read_barrier(self, *, timeout_s: float) -> int:
        if not self.quorum.is_set():
            self.waiting.put_nowait(None)
            await self.quorum.wait()
        return await super().read_barrier(timeout_s=timeout_s)


async def test_unauthenticated_lookups_block_no_writes_or_lookups() -> None:
    consensus = Slow()
    node = await CoreNode(consensus, limits=Limits(writes_max=2, waiters_max=1)).bootstrap()
    await node.ask("update", "secret/data/x", {"data": {"a": 1}})
    kept = await node.core.handle(node.request("read", "secret/data/x", wrap_ttl_s=60))
    assert kept.wrap_info is not None
    consensus.quorum.clear()

    async def guess() -> None:
        await node.ask("update", "sys/wrapping/lookup", {"token": "hvs.none"}, token="")

    guesses = [asyncio.create_task(guess()) for _ in range(200)]
    for _ in guesses:
        await consensus.waiting.get()
    known = {"token": kept.wrap_info["token"]}
    assert (await node.ask("update", "sys/wrapping/lookup", known, token=""))["creation_ttl"] == 60
    await node.ask("update", "secret/data/y", {"data": {"a": 1}})
    consensus.quorum.set()
    assert {type(end) for end in await asyncio.gather(*guesses, return_exceptions=True)} == {InvalidArgument}


async def test_lookup_and_rewrap_do_not_reveal_response() -> None:
    rig = await started()
    token, _ = await wrapped(rig)
    shown = await rig.ask("update", "sys/wrapping/lookup", {"token": token})
    assert shown.keys() == {"creation_path", "creation_time", "creation_ttl"}
    again = await rig.respond("update", "sys/wrapping/rewrap", {"token": token})
    assert again.data is None
    assert again.wrap_info is not None
    assert again.wrap_info["creation_path"] == "secret/data/x"
    with pytest.raises(InvalidArgument):
        await rig.ask("update", "sys/wrapping/lookup", {"token": token})
    had = await rig.ask("update", "sys/wrapping/unwrap", token=again.wrap_info["token"])
    assert had["data"] == {"a": 1}


async def test_unauthenticated_lookup_stores_nothing() -> None:
    rig = await started()
    token, _ = await wrapped(rig)
    kept = dict(rig.consensus.records)
    with pytest.raises(InvalidArgument) as refusal:
        await rig.respond("update", "sys/wrapping/lookup", {"token": token}, token="", wrap_ttl_s=60)
    assert refusal.value.field == "wrap_ttl"
    assert rig.consensus.records == kept


async def test_token_and_lease_responses_are_fully_wrapped() -> None:
    rig = await started()
    answer = await rig.respond("update", "auth/token/create", {"policies": ["default"]}, wrap_ttl_s=60)
    assert answer.auth is None
    assert answer.wrap_info is not None
    had = await rig.respond("update", "sys/wrapping/unwrap", token=answer.wrap_info["token"])
    assert had.auth is not None
    assert had.auth["accessor"] == answer.wrap_info["wrapped_accessor"]
    token, answer = await wrapped(rig, path="lease/creds/r")
    assert answer.lease_id == ""
    had = await rig.respond("update", "sys/wrapping/unwrap", token=token)
    assert had.lease_id.startswith("lease/creds/r/")
    assert had.data is not None
    assert await live_credentials(rig) == {had.data["number"]}


async def test_wrap_stores_input_and_requires_ttl() -> None:
    rig = await started()
    answer = await rig.respond("update", "sys/wrapping/wrap", {"a": "b"}, wrap_ttl_s=10)
    assert answer.wrap_info is not None
    assert await rig.ask("update", "sys/wrapping/unwrap", token=answer.wrap_info["token"]) == {"a": "b"}
    with pytest.raises(InvalidArgument, match="wrap TTL is required"):
        await rig.ask("update", "sys/wrapping/wrap", {"a": "b"})
    with pytest.raises(InvalidArgument, match="at most"):
        await rig.ask("read", "secret/data/x", wrap_ttl_s=10**9)


async def test_policy_enforces_min_and_max_wrapping_ttl() -> None:
    rig = await started()
    text = 'path "secret/*" { capabilities = ["read"] min_wrapping_ttl = "1m" max_wrapping_ttl = "1h" }'
    await rig.ask("update", "sys/policies/acl/wrap", {"policy": text})
    token = await token_of(rig, policies=["wrap"])
    for ttl_s in (0, 59, 3601):
        with pytest.raises(PermissionDenied):
            await rig.ask("read", "secret/data/x", token=token, wrap_ttl_s=ttl_s)
    wrapping, _ = await wrapped(rig, 60, token=token)
    assert (await rig.ask("update", "sys/wrapping/unwrap", {"token": wrapping}, token=token))["data"] == {"a": 1}


async def test_empty_response_and_error_are_not_wrapped() -> None:
    rig = await started()
    answer = await rig.respond("delete", "secret/metadata/x", wrap_ttl_s=60)
    assert (answer.data, answer.wrap_info) == (None, None)
    with pytest.raises(NotFound):
        await rig.ask("read", "secret/data/none", wrap_ttl_s=60)


async def test_response_wrapping_policy_is_read_only() -> None:
    rig = await started()
    assert "unwrap" in (await rig.ask("read", "sys/policies/acl/response-wrapping"))["policy"]
    for operation, data in (("update", {"policy": 'path "*" { capabilities = ["read"] }'}), ("delete", {})):
        with pytest.raises(InvalidArgument):
            await rig.ask(operation, "sys/policies/acl/response-wrapping", data)


async def test_cubbyhole_is_private_and_deleted_with_token() -> None:
    rig = await lease_node()
    await token_of(rig)  # its first child gives the root token one more record
    before = len(rig.consensus.records)
    one, other = await token_of(rig), await token_of(rig)
    await rig.ask("update", "auth/token/create", token=one)
    await rig.ask("update", "cubbyhole/a/b", {"x": 1}, token=one)
    assert await rig.ask("read", "cubbyhole/a/b", token=one) == {"x": 1}
    assert await rig.ask("list", "cubbyhole", token=one) == {"keys": ["a/"]}
    for token in (other, rig.token):
        with pytest.raises(NotFound):
            await rig.ask("read", "cubbyhole/a/b", token=token)
    await rig.ask("update", "auth/token/revoke", {"token": one})
    await rig.ask("update", "auth/token/revoke", {"token": other})
    await rig.jobs.expire_leases()
    assert len(rig.consensus.records) == before


async def test_every_token_can_use_cubbyhole_and_unwrap() -> None:
    rig = await started()
    token = await token_of(rig, policies=["default"])
    await rig.ask("update", "cubbyhole/a", {"x": 1}, token=token)
    await rig.ask("update", "cubbyhole/a", {"x": 2}, token=token)
    await rig.ask("delete", "cubbyhole/a", token=token)
    wrapping, _ = await wrapped(rig)
    assert (await rig.ask("update", "sys/wrapping/unwrap", {"token": wrapping}, token=token))["data"] == {"a": 1}
