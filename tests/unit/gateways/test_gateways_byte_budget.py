"""The byte budget: fair shares across processes, the reserve, and what is never rejected."""

import asyncio
import contextlib
import mmap
import tracemalloc
from unittest.mock import Mock

import pytest
from support.node.core_node import CoreNode
from support.node.front_end import serving_node

from holdfast.core.fairness.budget import SMALL_BYTES, current_account
from holdfast.core.fairness.queue import Tenant
from holdfast.core.request import Operation, Request
from holdfast.core.watch import Changed, Resynchronize, Watch
from holdfast.gateways.common.accounts import CallAccount, new_budget
from holdfast.gateways.common.limits import UNTAKEN_BYTES_MAX
from holdfast.gateways.common.usage import Usage
from holdfast.proto.errors import NotFound, Overloaded

MIB = 2**20
SCOPE = {"path": "/", "headers": []}


def fill(pool, tenant):
    """Take a tenant's whole share, and return its size."""
    before = pool.held.total
    while pool.has_room(tenant, 4 * MIB):
        pool.add(tenant, 4 * MIB)
    return pool.held.total - before


async def node_without_room():
    """Return a node with a large secret, and a budget in which only the reserve is left."""
    node = await CoreNode().bootstrap()
    await node.ask("update", "secret/data/large", {"data": {"a": "x" * 100_000}})
    budget = new_budget(Usage.private())
    budget.find_tenant = node.core.inspector.tenant
    tenant = await budget.find_tenant("", "secret/data/a", node.token, "")
    budget.total.add(tenant, budget.total.limit.capacity * 15 // 16)
    return node, budget


async def test_each_level_leaves_room_for_others():
    pool = new_budget(Usage.private()).outgoing
    assert 0.65 < fill(pool, Tenant("a/", "kv/", "first")) / UNTAKEN_BYTES_MAX < 0.75
    assert sum(fill(pool, Tenant("a/", "kv/", str(number))) for number in range(30))
    assert sum(fill(pool, Tenant("a/", f"{number}/", "first")) for number in range(30))
    assert sum(fill(pool, Tenant(f"{number}/", "kv/", "first")) for number in range(30))
    assert fill(pool, None) >= UNTAKEN_BYTES_MAX // 16
    assert pool.held.total == UNTAKEN_BYTES_MAX


async def test_a_share_spans_processes_and_is_freed_when_one_exits():
    memory = memoryview(mmap.mmap(-1, Usage.shared_bytes(3)))
    first, second = (new_budget(Usage.shared(memory, own)).outgoing for own in (1, 2))
    tenant = Tenant("", "kv/", "client")
    share = fill(first, tenant)
    assert not fill(second, tenant)
    for tally in Usage.shared(memory, 1):
        tally.reset()
    assert fill(second, tenant) == share


async def test_a_write_is_rejected_before_it_commits():
    node, budget = await node_without_room()
    with CallAccount(budget, SCOPE), pytest.raises(Overloaded):
        await node.ask("update", "secret/data/new", {"data": {}})
    with pytest.raises(NotFound):
        await node.ask("read", "secret/data/new")


@pytest.mark.parametrize(("operation", "data"), [("update", {"data": {}}), ("read", None)])
async def test_the_response_of_a_committed_request_is_never_rejected(operation, data):
    node, budget = await node_without_room()
    token = await node.token_by("auth/token/create", {"num_uses": 5})  # so a read commits too
    with CallAccount(budget, SCOPE) as account:
        await node.ask(operation, "secret/data/large", data, token=token)
        await account.hold_response(MIB)
        assert budget.outgoing.held.total == MIB
    assert not budget.outgoing.held.total


@pytest.mark.parametrize(("uses", "served"), [(0, 0), (100, 11)])
async def test_a_batch_is_rejected_while_it_is_read(uses, served):
    node, budget = await node_without_room()
    token = await node.token_by("auth/token/create", {"num_uses": uses})
    with CallAccount(budget, SCOPE):
        outcomes = await node.core.read_all([node.request("read", "secret/data/large", token=token)] * 15)
    assert [isinstance(outcome, Overloaded) for outcome in outcomes] == [False] * served + [True] * (15 - served)


@pytest.mark.parametrize(
    ("operation", "path"),
    [("update", "auth/token/revoke-self"), ("update", "sys/leases/revoke-prefix/a"), ("delete", "secret/data/large")],
)
async def test_a_revocation_passes_a_full_budget(operation, path):
    node, budget = await node_without_room()
    fill(budget.total, None)
    with CallAccount(budget, SCOPE), pytest.raises(Overloaded):
        await node.ask("update", "secret/data/revoke", {"data": {}})
    with CallAccount(budget, SCOPE) as account:
        await account.hold_body(bytes(SMALL_BYTES))
        await node.ask(operation, path)


async def test_a_node_operation_uses_the_reserve():
    budget = new_budget(Usage.private())
    budget.total.add(None, budget.total.limit.capacity * 15 // 16)
    async with serving_node() as front:
        with CallAccount(budget, SCOPE) as account:
            with pytest.raises(Overloaded):
                await account.hold_response(MIB)
            await front.core.handle(Request(operation=Operation.READ, path="sys/seal-status"))
            await account.hold_response(MIB)


async def test_a_watch_without_room_resynchronizes_and_a_new_one_is_rejected():
    node, budget = await node_without_room()
    with CallAccount(budget, SCOPE):
        watch = Watch([node.request("read", "secret/data/a")], began_s=0, heartbeat_s=1)
        with pytest.raises(Overloaded):
            await watch.reserve_memory()
        for revision in range(20):
            watch.put(Changed(revision, None))
        watch.release()
        assert isinstance(await anext(watch), Resynchronize)


async def test_a_task_that_outlives_its_call_has_no_account():
    async def find_account():
        return current_account()

    with CallAccount(new_budget(Usage.private()), SCOPE):
        task = asyncio.create_task(find_account())
    assert await task is None


@pytest.mark.exhaustive
@pytest.mark.parametrize("name", ["a", f"{'a' * 500}/{'b' * 490}"], ids=["short", "long"])
@pytest.mark.parametrize(("operation", "prefix"), [(Operation.READ, "data"), (Operation.LIST, "metadata")])
async def test_a_watch_is_counted_with_at_least_its_memory(operation, prefix, name):
    budget = new_budget(Usage.private())

    def open_watch():
        paths = (f"secret/{prefix}/{name}/{number}" for number in range(50))
        requests = [Request(operation=operation, path=path, token=front.token) for path in paths]
        return front.watches.open(requests, heartbeat_s=1e9)

    async with serving_node() as front, contextlib.AsyncExitStack() as stack:
        front.watches.start()
        stack.push_async_callback(front.watches.stop)
        async with open_watch():
            pass  # fills the caches, which have their own budget
        stack.enter_context(CallAccount(budget, SCOPE))
        tracemalloc.start()
        stack.callback(tracemalloc.stop)
        await stack.enter_async_context(open_watch())
        assert tracemalloc.get_traced_memory()[0] < budget.total.held.total


async def test_paths_of_a_watch_share_their_objects_while_it_is_authorized(monkeypatch):
    async with serving_node() as front, contextlib.AsyncExitStack() as stack:
        front.watches.start()
        stack.push_async_callback(front.watches.stop)
        register = Mock(wraps=front.watches._register)
        monkeypatch.setattr(front.watches, "_register", register)
        requests = [Request(operation=Operation.READ, path=f"secret/data/{n}", token=front.token) for n in range(20)]
        await stack.enter_async_context(front.watches.open(requests, heartbeat_s=1e9))
        watch, accesses, _ = register.call_args.args
        assert len({(id(access.inputs), id(access.view_prefix)) for access in accesses}) == 1
        assert len(set(map(id, watch.requests._templates))) == 1
        assert [request.path for request in watch.requests] == [request.path for request in requests]
