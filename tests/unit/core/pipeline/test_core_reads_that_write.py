"""A read that writes is handled as a write: once, on the leader, in one transaction."""

import asyncio
import secrets

import pytest
from support.node.core_node import CoreNode, request_id
from support.node.local_consensus import Fault, LocalConsensus

from holdfast.cluster.raft.consensus import Outcome, Role
from holdfast.core.pipeline.idempotency import PROPOSE_AGE_MS_MAX
from holdfast.core.plugin import (
    HandlerContext,
    Integer,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
)
from holdfast.core.request import Request
from holdfast.proto.errors import OutcomeUnknown, PermissionDenied
from holdfast.storage.batch import Batch
from holdfast.storage.keyring import Keyring


class Counting:
    """Returns the next number on every read of "next"."""

    type = "counting"

    def paths(self) -> tuple[PathSpec, ...]:
        return (
            PathSpec("next", {Operation.READ: OperationSpec(self.next, "The next number.", writes=True)}),
            PathSpec("lease", {Operation.READ: OperationSpec(self.lease, "Forgets to say that it writes.")}),
        )

    async def next(self, ctx: HandlerContext, view: StorageView) -> Response:
        number = int(await view.get("number") or b"0") + 1
        view.put("number", b"%d" % number)
        return Response(data={"number": number})

    async def lease(self, ctx: HandlerContext, view: StorageView) -> Response:
        return Response(data={}, lease=NewLease())


class DirectForwarder:
    def __init__(self, target: CoreNode) -> None:
        self.target = target

    async def forward(self, leader_id: str, request: Request) -> Response:
        return await self.target.core.handle(request)


async def test_writing_read_is_applied_on_leader_from_any_node() -> None:
    keyring = Keyring.generate(secrets.token_bytes)
    leader = CoreNode(LocalConsensus("node-1"), keyring=keyring, engines=[Counting()])
    other = LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1")
    follower = CoreNode(other, keyring=keyring, engines=[Counting()], forwarder=DirectForwarder(leader))
    leader.consensus.attach(other)
    await leader.bootstrap()
    follower.token = leader.token
    await leader.ask("update", "sys/mounts/count", {"type": "counting"})
    answers = await asyncio.gather(*(node.ask("read", "count/next") for node in (leader, follower) * 5))
    assert sorted(answer["number"] for answer in answers) == list(range(1, 11))


async def test_retried_writing_read_applies_once() -> None:
    node = await CoreNode(engines=[Counting()]).bootstrap()
    await node.ask("update", "sys/mounts/count", {"type": "counting"})
    node.consensus.fail_next(Fault.LOST_REPLY)
    with pytest.raises(OutcomeUnknown):
        await node.ask("read", "count/next", request_id=request_id(1))
    assert await node.ask("read", "count/next", request_id=request_id(1, age_ms=9)) == {"number": 1}
    assert await node.ask("read", "count/next", request_id=request_id(2)) == {"number": 2}


async def test_read_without_declared_write_issues_no_lease() -> None:
    node = await CoreNode(engines=[Counting()]).bootstrap()
    await node.ask("update", "sys/mounts/count", {"type": "counting"})
    with pytest.raises(AssertionError, match="must declare `writes`"):
        await node.ask("read", "count/lease")


class DoublingEngine:
    """An UPDATE that only reads, unless it is the first for a name."""

    type = "doubling"

    def paths(self) -> tuple[PathSpec, ...]:
        twice = {Operation.UPDATE: OperationSpec(self.twice, "Twice the number.", {"by": Integer("It.")}, reads=True)}
        once = {Operation.UPDATE: OperationSpec(self.twice, "The same, as a write.", {"by": Integer("It.")})}
        return PathSpec("twice/{name}", twice, exists=self.known), PathSpec("written/{name}", once)

    async def known(self, ctx: HandlerContext, view: StorageView) -> bool:
        return await view.get(ctx.fields["name"]) is not None

    async def twice(self, ctx: HandlerContext, view: StorageView) -> Response:
        if not await self.known(ctx, view):
            view.put(ctx.fields["name"], b"known")
        return Response(data={"twice": 2 * ctx.data["by"]})


async def doubling() -> tuple[CoreNode, CoreNode]:
    """A leader and a follower that serve it at `n/`."""
    keyring = Keyring.generate(secrets.token_bytes)
    leader = CoreNode(LocalConsensus("node-1"), keyring=keyring, engines=[DoublingEngine()])
    other = LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1")
    follower = CoreNode(other, keyring=keyring, engines=[DoublingEngine()], forwarder=DirectForwarder(leader))
    leader.consensus.attach(other)
    await leader.bootstrap()
    follower.token = leader.token
    await leader.ask("update", "sys/mounts/n", {"type": "doubling"})
    leader.consensus.proposed.clear()
    return leader, follower


async def test_read_only_update_is_served_locally_without_log_entry() -> None:
    leader, follower = await doubling()
    assert await follower.ask("update", "n/twice/a", {"by": 4}) == {"twice": 8}
    assert len(leader.consensus.proposed) == 1, "it made something, so it was a write"
    for node in (leader, follower) * 2:
        assert await node.ask("update", "n/twice/a", {"by": 5}) == {"twice": 10}
    assert len(leader.consensus.proposed) == 1
    assert await leader.ask("update", "n/written/twice", {"by": 5}) == {"twice": 10}
    assert len(leader.consensus.proposed) == 2, "a name that looks like such an operation makes a write none"


async def test_read_only_update_requires_write_capabilities() -> None:
    leader, follower = await doubling()
    await leader.ask("update", "sys/policies/acl/use", {"policy": 'path "n/twice/*" { capabilities = ["update"] }'})
    await leader.ask("update", "sys/policies/acl/look", {"policy": 'path "n/twice/*" { capabilities = ["read"] }'})
    tokens = {}
    for policy in ("use", "look"):
        made = await leader.core.handle(leader.request("update", "auth/token/create", {"policies": [policy]}))
        tokens[policy] = made.auth["client_token"]
    for node in (leader, follower):
        with pytest.raises(PermissionDenied):  # it would create a record
            await node.ask("update", "n/twice/a", {"by": 4}, token=tokens["use"])
    await leader.ask("update", "n/twice/a", {"by": 4})
    for node in (leader, follower) * 2:
        assert await node.ask("update", "n/twice/a", {"by": 4}, token=tokens["use"]) == {"twice": 8}
        with pytest.raises(PermissionDenied):
            await node.ask("update", "n/twice/a", {"by": 4}, token=tokens["look"])


async def test_writing_read_is_not_proposed_after_idempotency_window() -> None:
    """The request ID's record expires, so a late read would take effect twice."""
    node = await CoreNode(engines=[Counting()]).bootstrap()
    await node.ask("update", "sys/mounts/c", {"type": "counting"})
    allowed_s: list[float] = []
    propose = node.consensus.propose

    async def noted(batch: Batch, *, timeout_s: float, **options) -> Outcome:
        allowed_s.append(timeout_s)
        return await propose(batch, timeout_s=timeout_s, **options)

    node.consensus.propose = noted  # type: ignore[method-assign]
    asked = node.request("read", "c/next", request_id=request_id(1, age_ms=50_000), timeout_s=90.0)
    assert (await node.core.handle(asked)).data == {"number": 1}
    assert allowed_s
    assert max(allowed_s) <= (PROPOSE_AGE_MS_MAX - 50_000) / 1000
