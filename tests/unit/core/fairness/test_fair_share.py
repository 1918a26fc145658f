"""The fair queue, and the semaphore around it."""

import asyncio
from collections import Counter

import pytest
from structlog.testing import capture_logs

from holdfast.core.fairness.queue import FairQueue, Tenant
from holdfast.core.fairness.share import FairShare
from holdfast.core.scheduling.worker_pool import Jobs, WorkerPool
from holdfast.proto.errors import Overloaded

NOISY = Tenant("a/", "pki/", "noisy")
QUIET = Tenant("b/", "kv/", "quiet")
NEIGHBORS = [QUIET, Tenant("a/", "kv/", "noisy"), Tenant("a/", "pki/", "quiet")]


def fill(queue: FairQueue, tenant: Tenant) -> int:
    return sum(queue.take(tenant) for _ in range(1000))


async def start_waiting(share: FairShare, tenant: Tenant) -> asyncio.Task[None]:
    task = asyncio.create_task(share.acquire(tenant))
    await asyncio.sleep(0)
    assert not task.done()
    return task


@pytest.mark.parametrize("neighbor", NEIGHBORS)
def test_one_tenant_gets_most_slots_and_leaves_room_at_every_level(neighbor: Tenant) -> None:
    queue = FairQueue(1000)
    assert fill(queue, NOISY) == 750
    assert fill(queue, neighbor) >= 60


def test_twenty_hung_mounts_leave_room_in_their_namespace() -> None:
    queue = FairQueue(1000)
    for mount in range(20):
        fill(queue, Tenant("a/", str(mount)))
    assert queue.take(Tenant("a/", "healthy"))


def test_any_number_of_mounts_leaves_room_for_another_namespace() -> None:
    queue = FairQueue(100)
    for mount in range(200):
        queue.take(Tenant("a/", str(mount)))
    assert fill(queue, QUIET) >= 4


def test_turns_are_divided_by_namespace_then_mount_then_client() -> None:
    queue = FairQueue(1)
    for tenant in (NOISY, *NEIGHBORS):
        for number in range(100):
            queue.push(tenant, (tenant, number))
    served = Counter()
    for _ in range(80):
        tenant, number = queue.pop()
        assert number == served[tenant]
        assert queue.pop() is None
        served[tenant] += 1
        queue.release(tenant)
    assert [served[tenant] for tenant in (*NEIGHBORS, NOISY)] == [40, 20, 10, 10]


@pytest.mark.parametrize("parent", ["", "admin/"])
def test_child_namespaces_divide_the_turns_of_their_parent(parent: str) -> None:
    queue = FairQueue(1)
    quiet = Tenant(f"{parent}b/", "kv/")
    family = [Tenant(f"{parent}a/{child}", "kv/") for child in ("", "kv/", "x/", "y/z/")]
    for tenant in (quiet, *family):
        for number in range(100):
            queue.push(tenant, (tenant, number))
    assert {consumer.tenant for consumer in queue.consumers()} == {quiet, *family}
    served = Counter()
    for _ in range(80):
        tenant, _ = queue.pop()
        served[tenant] += 1
        queue.release(tenant)
    assert served == {quiet: 40, **dict.fromkeys(family, 10)}


def test_any_number_of_child_namespaces_leaves_room_for_another_namespace() -> None:
    queue = FairQueue(200)
    for child in range(300):
        queue.take(Tenant(f"a/{child}/", "kv/"))
    assert fill(queue, QUIET) >= 4


def test_any_number_of_mounts_leaves_room_for_a_sibling_namespace() -> None:
    queue = FairQueue(200)
    for mount in range(300):
        queue.take(Tenant("admin/a/", str(mount)))
    assert queue.take(Tenant("admin/b/", "kv/"))


def test_full_queue_counts_child_namespaces_together() -> None:
    queue = FairQueue(1)
    for child in range(3):
        queue.push(Tenant(f"a/{child}/"), child)
    for item in ("first", "second"):
        queue.push(QUIET, item)
    assert queue.evict() == 2


def test_free_slot_goes_to_the_tenant_that_holds_the_fewest() -> None:
    queue = FairQueue(2)
    fill(queue, NOISY)
    queue.push(NOISY, "noisy")
    queue.push(QUIET, "quiet")
    queue.release(NOISY)
    assert queue.pop() == "quiet"


def test_newest_items_go_first_for_a_while_after_one_is_abandoned() -> None:
    queue = FairQueue()
    for number in range(20):
        queue.push(NOISY, number)
    queue.abandon(0)
    assert [queue.pop() for _ in range(10)] == [19, 18, 17, 16, 15, 14, 13, 12, 1, 2]


@pytest.mark.parametrize("neighbor", NEIGHBORS)
async def test_full_queue_rejects_the_heaviest_tenant(neighbor: Tenant) -> None:
    share = FairShare("test", capacity=1, waiting_max=2)
    await share.acquire(NOISY)
    older, newer, quiet = [await start_waiting(share, tenant) for tenant in (NOISY, NOISY, neighbor)]
    with pytest.raises(Overloaded) as rejected:
        await newer
    assert rejected.value.retry_after_ms == 1000
    for task in (older, quiet):
        share.release(NOISY)
        await task
    share.release(neighbor)
    assert not list(share.consumers())


async def test_second_job_of_a_request_does_not_queue_again() -> None:
    pool = WorkerPool(running_max=1)
    jobs: list[str] = []

    async def issue() -> None:
        compute = Jobs(pool, NOISY)
        for job in ("generate", "sign"):
            await compute(jobs.append, job)

    await asyncio.gather(*(issue() for _ in range(50)))
    assert jobs.index("sign") < 5


async def test_deadline_ends_the_wait_and_is_logged_at_a_limited_rate() -> None:
    share = FairShare("test", capacity=1, waiting_max=2)
    await share.acquire(NOISY)
    with capture_logs() as events:
        for _ in range(3):
            with pytest.raises(Overloaded):
                await share.acquire(NOISY, asyncio.get_running_loop().time())
    assert [(event["event"], event["limit"]) for event in events] == [("limit_reached", "test")]
    assert (share.reached, share.waiting()) == (3, 0)


@pytest.mark.parametrize("cancelled_first", [True, False])
async def test_cancellation_that_races_with_a_grant_passes_the_slot_on(cancelled_first: bool) -> None:
    share = FairShare("test", capacity=1, waiting_max=2)
    await share.acquire(NOISY)
    leaving, staying = [await start_waiting(share, NOISY) for _ in range(2)]
    if cancelled_first:
        leaving.cancel()
    share.release(NOISY)
    leaving.cancel()
    await staying
    share.release(NOISY)
    assert not list(share.consumers())
