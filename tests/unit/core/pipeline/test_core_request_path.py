"""The request pipeline: admission, forwarding, conflicts, limits, deadlines and concurrent sealing."""

import asyncio
import secrets
from typing import Any

import pytest
from support.node.core_node import CoreNode
from support.node.local_consensus import Fault, LocalConsensus
from support.virtual.virtual_time import virtual

from holdfast.cluster.raft.consensus import Role
from holdfast.core.mounts.scope import ROOT
from holdfast.core.pipeline.call import Limits
from holdfast.core.pipeline.intake import LEADER_WAIT_S
from holdfast.core.pipeline.locks import KeyedLocks
from holdfast.core.plugin import HandlerContext, Operation, OperationSpec, PathSpec, Response, StorageView
from holdfast.core.request import Consistency, Request
from holdfast.proto.errors import (
    AuditFailed,
    Conflict,
    Corruption,
    HoldfastError,
    InvalidArgument,
    NoLeader,
    NotFound,
    NotLeader,
    OutcomeUnknown,
    Overloaded,
    PermissionDenied,
    Sealed,
    Unavailable,
)
from holdfast.storage.batch import Batch
from holdfast.storage.keyring import Keyring
from holdfast.storage.transaction import Transaction

PUT: dict[str, Any] = {"data": {"a": 1}}


class ToNode:
    """A Forwarder to another node's core, which first raises any queued errors."""

    def __init__(self, *errors: HoldfastError) -> None:
        self.errors = list(errors)
        self.target: CoreNode | None = None
        self.forwarded: list[tuple[str, Request]] = []

    async def forward(self, leader_id: str, request: Request) -> Response:
        self.forwarded.append((leader_id, request))
        if self.errors:
            raise self.errors.pop(0)
        assert self.target is not None
        return await self.target.core.handle(request)


async def pair(*errors: HoldfastError) -> tuple[CoreNode, CoreNode, ToNode]:
    """Return a leader, its follower, and the forwarder between them."""
    keyring = Keyring.generate(secrets.token_bytes)
    leader = CoreNode(LocalConsensus("node-1"), keyring=keyring)
    way = ToNode(*errors)
    way.target = leader
    follower = CoreNode(
        LocalConsensus("node-2", role=Role.FOLLOWER, leader_id="node-1"), keyring=keyring, forwarder=way
    )
    leader.consensus.attach(follower.consensus)
    await leader.bootstrap()
    follower.token = leader.token
    return leader, follower, way


async def test_a_write_on_a_follower_is_forwarded_once_and_read_there() -> None:
    _, follower, way = await pair()
    assert (await follower.ask("update", "secret/data/x", PUT, timeout_s=5.0))["version"] == 1
    assert (await follower.ask("read", "secret/data/x"))["data"] == {"a": 1}
    [(leader_id, request)] = way.forwarded
    assert leader_id == "node-1"
    assert request.forwarded_by == "node-2"
    assert 0 < request.timeout_s <= 5.0


async def test_a_forwarded_request_is_never_forwarded_again() -> None:
    _, follower, way = await pair()
    with pytest.raises(NotLeader) as refusal:
        await follower.ask("update", "secret/data/x", PUT, forwarded_by="node-3")
    assert refusal.value.details == {"leader_id": "node-1"}
    assert way.forwarded == []


async def test_forwarding_is_retried_until_write_is_appended() -> None:
    _, follower, way = await pair(NotLeader("moved"), NoLeader("none"), Unavailable("not delivered"))
    assert (await follower.ask("update", "secret/data/x", PUT))["version"] == 1
    assert len(way.forwarded) == 4


@pytest.mark.parametrize("error", [OutcomeUnknown("x"), AuditFailed("x"), Conflict("x"), Overloaded("x")])
async def test_other_leader_errors_propagate_unchanged(error: HoldfastError) -> None:
    _, follower, way = await pair(error)
    with pytest.raises(type(error)):
        await follower.ask("update", "secret/data/x", PUT)
    assert len(way.forwarded) == 1


@virtual
async def test_wait_for_sealed_leader_to_transfer_leadership_is_bounded() -> None:
    _, follower, way = await pair(Sealed("sealed"), Sealed("sealed"))
    assert (await follower.ask("update", "secret/data/x", PUT))["version"] == 1
    assert len(way.forwarded) == 3

    _, follower, way = await pair(*[Sealed("sealed")] * 100)
    follower.core._dispatcher.limits = Limits(hand_over_s=0.02)
    with pytest.raises(Sealed):
        await follower.ask("update", "secret/data/x", PUT)
    assert 1 <= len(way.forwarded) < 100


@virtual
async def test_a_follower_reports_why_the_leader_keeps_rejecting_a_write(monkeypatch: pytest.MonkeyPatch) -> None:
    leader, follower, _ = await pair()

    async def reject(*_: Any, **__: Any) -> None:
        raise Unavailable("stop-writes-after has stopped this primary")

    monkeypatch.setattr(leader.consensus, "propose", reject)
    clock = asyncio.get_running_loop().time
    started = clock()
    with pytest.raises(Unavailable, match="stop-writes-after"):
        await follower.ask("update", "secret/data/x", PUT, timeout_s=10.0)
    assert Limits().hand_over_s <= clock() - started < Limits().hand_over_s + 1


@virtual
async def test_forwarding_without_leader_times_out() -> None:
    node = await CoreNode().bootstrap()
    node.consensus.set_role(Role.FOLLOWER, leader_id="node-9")
    with pytest.raises(Unavailable):
        await node.ask("update", "secret/data/x", PUT, timeout_s=0.02)
    assert node.forwarder.forwarded


async def test_a_leader_that_loses_leadership_at_the_proposal_forwards_to_the_new_one() -> None:
    leader, follower, _ = await pair()
    back = ToNode()
    back.target = follower
    leader.core.leader_link._forwarder = back

    class Deposed:
        async def propose(
            self, batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False
        ) -> Any:
            leader.consensus.set_role(Role.FOLLOWER, leader_id="node-2")
            follower.consensus.set_role(Role.LEADER)
            raise NotLeader("lost leadership")

    leader.consensus.propose = Deposed().propose  # type: ignore[method-assign]
    assert (await leader.ask("update", "secret/data/x", PUT))["version"] == 1
    assert len(back.forwarded) == 1


async def test_leaderless_node_serves_only_stale_reads() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/x", PUT)
    node.consensus.set_role(Role.FOLLOWER, leader_id="")
    for operation, data in (("update", PUT), ("read", None)):
        with pytest.raises(NoLeader):
            await node.ask(operation, "secret/data/x", data)
    assert (await node.ask("read", "secret/data/x", consistency=Consistency.STALE))["data"] == {"a": 1}


async def test_a_new_leader_evaluates_nothing_before_it_is_ready() -> None:
    node = await CoreNode().bootstrap()
    node.consensus.set_role(Role.LEADER, ready=False)
    with pytest.raises(NoLeader):
        await node.ask("update", "secret/data/x", PUT)
    assert node.consensus.proposed == []


async def test_sealed_node_rejects_requests() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("read", "sys/mounts")
    node.sealed = True
    for operation, path in (("update", "secret/data/x"), ("read", "secret/data/x")):
        with pytest.raises(Sealed):
            await node.ask(operation, path)
    with pytest.raises(Sealed):
        await node.core.allowed(node.request("update", "sys/seal")).__aenter__()
    assert not len(node.core._cache)


async def test_without_quorum_sealed_node_reports_seal_and_unsealed_node_lost_quorum(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    node = await CoreNode().bootstrap()
    waited: list[float] = []

    async def in_vain(*, timeout_s: float) -> int:
        waited.append(timeout_s)
        raise NoLeader("no leader is known")

    monkeypatch.setattr(node.consensus, "read_barrier", in_vain)
    monkeypatch.setattr(node.consensus, "current", lambda: False)
    node.sealed = True
    with pytest.raises(Sealed):
        await node.ask("read", "secret/data/x", timeout_s=30)
    assert waited == []
    node.sealed = False
    with pytest.raises(NoLeader):
        await node.ask("read", "secret/data/x", timeout_s=30)
    assert waited == [LEADER_WAIT_S]


async def test_seal_aborts_request_in_flight() -> None:
    for closes in (True, False):
        node = await CoreNode(engines=[Probe()]).bootstrap()
        await mount_probe(node)

        async def seal(view: StorageView, node: CoreNode = node, closes: bool = closes) -> None:
            node.sealed = True
            if closes:
                node.barrier.close()

        Probe.action = staticmethod(seal)
        for operation in ("update", "read"):
            with pytest.raises(Sealed):
                await node.ask(operation, "probe/x")
            node.sealed = False
        assert node.consensus.proposed == []


class Probe:
    """An engine whose handlers count their calls and run a test callback."""

    type = "probe"

    @staticmethod
    async def action(view: StorageView) -> None: ...

    def paths(self) -> list[PathSpec]:
        async def handle(ctx: HandlerContext, view: StorageView) -> Response:
            count = int(await view.get(ctx.path) or b"0")
            await Probe.action(view)
            if ctx.operation.writes:
                view.put(ctx.path, str(count + 1).encode())
            else:
                await view.get("other")
            return Response(data={"count": count})

        spec = OperationSpec(handle, "")
        return [PathSpec("{name}", {Operation.UPDATE: spec, Operation.READ: spec})]


async def mount_probe(node: CoreNode) -> None:
    """Mount the probe at "probe/", bypassing the core."""
    from holdfast.core.mounts.table import MountTable, new_mount

    txn = Transaction(node.consensus, node.barrier)
    table = MountTable.decode(await txn.get(ROOT.shared("mounts")) or b"")
    made = new_mount(engine="probe", created="", options={}, description="", random_bytes=secrets.token_bytes)
    txn.put(ROOT.shared("mounts"), MountTable({**table.mounts, "probe/": made}).encode())
    await node.consensus.propose(txn.batch(), timeout_s=1)
    node.consensus.proposed.clear()
    Probe.action = staticmethod(nothing)


async def nothing(view: StorageView) -> None: ...


async def interfere(node: CoreNode, name: str) -> None:
    """Another node's write to the probe's record."""
    from holdfast.core.mounts.table import MountTable

    txn = Transaction(node.consensus, node.barrier)
    table = MountTable.decode(await txn.get(ROOT.shared("mounts")) or b"")
    view = txn.view(ROOT.mount(table.mounts["probe/"].uuid))
    view.put(name, str(int(await view.get(name) or b"0") + 100).encode())
    node.consensus.apply(txn.batch())


async def test_conflict_reevaluates_request_on_new_state() -> None:
    node = await CoreNode(engines=[Probe()]).bootstrap()
    await mount_probe(node)
    left = [1, 1]

    async def act(view: StorageView) -> None:
        if left:
            left.pop()
            await interfere(node, "x")

    Probe.action = staticmethod(act)
    assert (await node.ask("update", "probe/x"))["count"] == 200
    assert (await node.ask("read", "probe/x"))["count"] == 201
    assert len(node.consensus.proposed) == 3


async def test_conflict_retries_are_bounded() -> None:
    node = await CoreNode(engines=[Probe()], limits=Limits(attempts_max=4, pause_s_min=0.0)).bootstrap()
    await mount_probe(node)

    async def act(view: StorageView) -> None:
        await interfere(node, "x")

    Probe.action = staticmethod(act)
    with pytest.raises(Conflict):
        await node.ask("update", "probe/x")
    assert len(node.consensus.proposed) == 4
    with pytest.raises(Conflict):
        await node.ask("read", "probe/x")


async def test_read_sees_consistent_state() -> None:
    node = await CoreNode(engines=[Probe()], limits=Limits(pause_s_min=0.0)).bootstrap()
    await mount_probe(node)
    left = [1]

    async def act(view: StorageView) -> None:
        if left:
            left.pop()
            await interfere(node, "x")
            raise Corruption("what a handler says that sees half of a write")

    Probe.action = staticmethod(act)
    assert (await node.ask("read", "probe/x"))["count"] == 100


async def test_mount_removal_aborts_write_in_flight() -> None:
    from holdfast.core.mounts.table import MountTable

    node = await CoreNode(engines=[Probe()]).bootstrap()
    await mount_probe(node)

    async def unmount(view: StorageView) -> None:
        txn = Transaction(node.consensus, node.barrier)
        table = MountTable.decode(await txn.get(ROOT.shared("mounts")) or b"")
        txn.put(ROOT.shared("mounts"), MountTable({"secret/": table.mounts["secret/"]}).encode())
        node.consensus.apply(txn.batch())

    Probe.action = staticmethod(unmount)
    with pytest.raises(NotFound):
        await node.ask("update", "probe/x")


async def test_rejection_requires_current_state() -> None:
    """A leader that has not noticed being deposed must not respond from stale state."""
    keyring = Keyring.generate(secrets.token_bytes)
    leader = await CoreNode(keyring=keyring).bootstrap()
    old = CoreNode(leader.consensus.restarted(), keyring=keyring)
    old.token = leader.token
    await leader.ask("update", "secret/data/x", PUT)
    behind, caught_up = old.consensus.read_barrier, []

    async def read_barrier(*, timeout_s: float) -> int:
        if not caught_up:
            caught_up.append(True)
            for batch in leader.consensus.proposed:
                old.consensus.apply(batch)
        return await behind(timeout_s=timeout_s)

    old.consensus.read_barrier = read_barrier  # type: ignore[method-assign]
    answer = await old.ask("update", "secret/data/x", {"data": {}, "options": {"cas": 1}})
    assert answer["version"] == 2
    assert caught_up


async def test_hot_keys_queue_instead_of_conflicting() -> None:
    node = await CoreNode().bootstrap()
    answers = await asyncio.gather(*(node.ask("update", "secret/data/hot", PUT) for _ in range(50)))
    assert sorted(answer["version"] for answer in answers) == list(range(1, 51))
    assert len(node.consensus.proposed) == 50
    assert len(node.core._dispatcher.local.locks) == 0


async def test_too_many_waiters_for_one_object_are_rejected_and_others_are_served() -> None:
    node = await CoreNode(limits=Limits(waiters_max=2)).bootstrap()
    paths = ["secret/data/hot"] * 5 + ["secret/data/cold"]
    answers = await asyncio.gather(*(node.ask("update", path, PUT) for path in paths), return_exceptions=True)
    assert sum(isinstance(answer, Overloaded) for answer in answers) == 2
    assert not isinstance(answers[-1], Exception)


async def test_locks_are_globally_bounded_and_cleaned_up() -> None:
    locks = KeyedLocks(waiters_max=5, total_max=2)
    async with locks.hold("a"), locks.hold("b"):
        with pytest.raises(Overloaded):
            async with locks.hold("c"):
                raise AssertionError("held")
    cancelled: asyncio.Task[None]

    async def wait() -> None:
        async with locks.hold("a"):
            raise AssertionError("held")

    async with locks.hold("a"):
        cancelled = asyncio.create_task(wait())
        await asyncio.sleep(0)
        cancelled.cancel()
        await asyncio.gather(cancelled, return_exceptions=True)
    assert len(locks) == 0


async def test_full_queue_error_reaches_caller() -> None:
    node = await CoreNode().bootstrap()
    node.consensus.fail_next(Fault.OVERLOADED)
    with pytest.raises(Overloaded):
        await node.ask("update", "secret/data/x", PUT)


@virtual
async def test_deadline_error_reports_whether_outcome_is_unknown() -> None:
    node = await CoreNode(engines=[Probe()]).bootstrap()
    await mount_probe(node)

    async def hang(view: StorageView) -> None:
        await asyncio.Event().wait()

    Probe.action = staticmethod(hang)
    with pytest.raises(Unavailable):
        await node.ask("update", "probe/x", timeout_s=0.01)
    Probe.action = staticmethod(nothing)

    async def propose(batch: Batch, *, timeout_s: float, stable_at: int | None = None, may_wait: bool = False) -> Any:
        await asyncio.Event().wait()

    node.consensus.propose = propose  # type: ignore[method-assign]
    with pytest.raises(OutcomeUnknown):
        await node.ask("update", "probe/x", timeout_s=2)  # long enough to reach the proposal


@pytest.mark.parametrize("timeout_s", [0.0, -1.0, float("nan")])
async def test_invalid_timeout_is_rejected(timeout_s: float) -> None:
    node = await CoreNode().bootstrap()
    with pytest.raises(InvalidArgument) as refusal:
        await node.ask("read", "sys/mounts", timeout_s=timeout_s)
    assert refusal.value.field == "timeout"


async def test_invalid_request_is_rejected_before_any_other_work() -> None:
    node = CoreNode()
    node.sealed = True
    with pytest.raises(InvalidArgument) as refusal:
        await node.ask("read", "a//b")
    assert refusal.value.field == "path"
    with pytest.raises(InvalidArgument) as refusal:
        await node.ask("update", "a", {"x": float("nan")})
    assert refusal.value.field == "data"


async def test_reads_and_writes_yield_to_consensus() -> None:
    node = await CoreNode().bootstrap()
    for operation, data in (("update", PUT), ("read", None)):
        node.consensus.overdue_turns = 3
        await node.ask(operation, "secret/data/x", data)
        assert node.consensus.overdue_turns < 0


async def test_read_parameters_are_same_with_cached_decision() -> None:
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/x", PUT)
    for members in ({"path": "x"}, {}, {"path": "x"}):
        assert (await node.ask("read", "secret/data/x", members))["data"] == PUT["data"]
    with pytest.raises(InvalidArgument):
        await node.ask("read", "secret/data/x", {"path": "y"})


async def test_create_and_update_do_not_share_cached_decision() -> None:
    """A cached decision for create must not allow update, or the reverse."""
    node = await CoreNode().bootstrap()

    async def token(name: str) -> str:
        policy = f'path "secret/data/*" {{ capabilities = ["{name}"] }}'
        await node.ask("update", f"sys/policies/acl/{name}", {"policy": policy})
        return await node.token_by("auth/token/create", {"policies": [name]})

    maker, changer = await token("create"), await token("update")
    for _ in range(3):
        with pytest.raises(PermissionDenied):
            await node.ask("update", "secret/data/x", PUT, token=changer)
        await node.ask("update", "secret/data/x", PUT, token=maker)
        with pytest.raises(PermissionDenied):
            await node.ask("update", "secret/data/x", PUT, token=maker)
        for _ in range(2):
            await node.ask("update", "secret/data/x", PUT, token=changer)
        await node.ask("delete", "secret/metadata/x")
