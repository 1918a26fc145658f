"""The revocation queue: rate limit, per-mount concurrency and round-robin scheduling."""

from hypothesis import given
from hypothesis import strategies as st

from holdfast.core.fairness.queue import Tenant
from holdfast.core.leases.revocation_queue import (
    CALLS_MAX_MOUNT,
    PAGES_MAX_MOUNT,
    QUEUED_MAX,
    RATE_MIN_PER_S,
    RUNNING_MAX,
    TOGETHER_MAX,
    RevocationQueue,
)


def begun(waiting: RevocationQueue, clock_s: float) -> list[tuple[str, list[str]]]:
    found = []
    while (chosen := waiting.next(clock_s)) is not None:
        found.append(chosen)
    return found


def test_hanging_mount_does_not_block_others() -> None:
    waiting = RevocationQueue(10_000, 0.0)
    waiting.add("hangs", [f"h{n}" for n in range(500)], 0.0, batchable=False)
    assert len(begun(waiting, 0.0)) == CALLS_MAX_MOUNT
    waiting.add("works", [f"w{n}" for n in range(TOGETHER_MAX * 5)], 0.0, batchable=True)
    pages = begun(waiting, 0.0)
    assert [(mount, len(ids)) for mount, ids in pages] == [("works", TOGETHER_MAX)] * PAGES_MAX_MOUNT
    waiting.ended(*pages[0])
    assert [mount for mount, _ in begun(waiting, 0.0)] == ["works"]


def test_many_hanging_mounts_do_not_starve_another() -> None:
    waiting = RevocationQueue(10_000, 0.0)
    for number in range(100):
        waiting.add(f"hangs{number}", [f"{number}-{n}" for n in range(CALLS_MAX_MOUNT)], 0.0, batchable=False)
    hanging = begun(waiting, 0.0)
    assert len(hanging) < RUNNING_MAX
    assert {mount for mount, _ in hanging} == {f"hangs{number}" for number in range(100)}
    waiting.add("works", [f"w{n}" for n in range(100)], 1.0, batchable=False)
    [first, *_] = begun(waiting, 1.0)
    waiting.ended(*first)
    assert [mount for mount, _ in begun(waiting, 1.0)] == ["works"]


def test_namespace_with_many_mounts_gets_no_more_turns_than_another() -> None:
    waiting = RevocationQueue(20, 0.0)
    for mount in map(str, range(300)):
        waiting.add(mount, [mount], 0.0, batchable=False, tenant=Tenant("large/", mount))
    waiting.add("only", [f"o{n}" for n in range(100)], 0.0, batchable=False, tenant=Tenant("small/", "only"))
    assert [mount for mount, _ in begun(waiting, 0.0)].count("only") == 10


def test_concurrency_adapts_to_slow_backend() -> None:
    waiting, sizes = RevocationQueue(10_000, 0.0), []
    waiting.add("m", [str(n) for n in range(400)], 0.0, batchable=True)
    for turn in range(60):
        [first, *more] = begun(waiting, float(turn))
        sizes.append(len(first[1]))
        for page in (first, *more):
            waiting.ended(*page, len(page[1]) * (0.5 if turn < 10 else 0.001))
        waiting.add("m", [f"{turn}-{n}" for n in range(50)], float(turn), batchable=True)
    assert sizes[0] == TOGETHER_MAX
    assert max(sizes[5:10]) <= 3, "about as many as it drops in a second"
    assert sizes[-1] == TOGETHER_MAX


def test_revocations_respect_rate_limit() -> None:
    waiting = RevocationQueue(10, 0.0)
    waiting.add("m", [str(n) for n in range(100)], 0.0, batchable=True)
    for clock_s, more in ((0.0, 10), (0.05, 0), (0.5, 5), (0.75, 2), (100.0, 10)):
        pages = begun(waiting, clock_s)
        assert sum(len(ids) for _, ids in pages) == more
        for page in pages:
            waiting.ended(*page)


def test_revocation_rate_adapts_to_node_load() -> None:
    waiting, clock_s = RevocationQueue(1000, 0.0), 0.0

    def in_a_second(late_s: float) -> int:
        nonlocal clock_s
        count = 0
        for _ in range(50):
            clock_s += 0.02
            waiting.adapt(late_s)
            waiting.add("m", [f"{clock_s}-{n}" for n in range(100)], clock_s, batchable=True)
            pages = begun(waiting, clock_s)
            count += sum(len(ids) for _, ids in pages)
            for page in pages:
                waiting.ended(*page)
        return count

    assert 950 <= in_a_second(0.0) <= 1100
    for late_s, few, many in ((0.01, 90, 125), (0.05, 10, 35), (10.0, 0, RATE_MIN_PER_S + 25)):
        in_a_second(late_s)
        assert few <= in_a_second(late_s) <= many
    for _ in range(3):
        in_a_second(0.0)
    assert in_a_second(0.0) >= 950


def test_queued_or_running_revocation_is_not_duplicated() -> None:
    waiting = RevocationQueue(1000, 0.0)
    waiting.add("m", ["a", "b"], 0.0, batchable=False)
    [first, _] = begun(waiting, 0.0)
    waiting.add("m", ["a", "b", "c"], 0.0, batchable=False)
    assert [ids for _, ids in begun(waiting, 0.0)] == [["c"]]
    waiting.ended(*first)
    waiting.add("m", first[1], 0.0, batchable=False)  # it failed, and was found again
    assert begun(waiting, 0.0) == [first]


def test_scan_is_bounded_by_queue_demand() -> None:
    waiting = RevocationQueue(1000, 0.0)
    assert waiting.capacity("m") == QUEUED_MAX
    waiting.add("m", [str(n) for n in range(QUEUED_MAX)], 0.0, batchable=True)
    assert waiting.capacity("m") == 0
    waiting.clear()
    assert waiting.capacity("m") == QUEUED_MAX


@given(
    steps=st.lists(
        st.one_of(
            st.tuples(st.just("add"), st.integers(0, 5), st.integers(0, 300)),
            st.tuples(st.just("begin"), st.floats(0, 2), st.just(0)),
            st.tuples(st.just("end"), st.integers(0, 400), st.just(0)),
            st.tuples(st.just("clear"), st.just(0), st.just(0)),
        ),
        max_size=60,
    )
)
def test_limits_hold_and_no_revocation_runs_twice_concurrently(steps: list[tuple[str, float, int]]) -> None:
    waiting, clock_s, rate = RevocationQueue(500, 0.0), 0.0, 500
    running: list[tuple[str, list[str]]] = []
    total = 0
    for what, number, count in steps:
        if what == "add":
            waiting.add(f"m{number}", [f"{number}-{n}" for n in range(count)], 0.0, batchable=int(number) % 2 == 0)
        elif what == "begin":
            clock_s += number
            for chosen in begun(waiting, clock_s):
                running.append(chosen)
                total += len(chosen[1])
        elif what == "end" and running:
            waiting.ended(*running.pop(int(number) % len(running)))
        elif what == "clear":
            waiting.clear()
        ids = [lease for _, chosen in running for lease in chosen]
        assert len(ids) == len(set(ids))
        assert len(running) <= RUNNING_MAX
        assert total <= rate * (1 + clock_s) + 1e-6
        for mount in range(6):
            of_mount = [chosen for name, chosen in running if name == f"m{mount}"]
            assert len(of_mount) <= (CALLS_MAX_MOUNT if mount % 2 else PAGES_MAX_MOUNT)
            assert all(len(chosen) <= (1 if mount % 2 else TOGETHER_MAX) for chosen in of_mount)
    while running:
        waiting.ended(*running.pop())
    waiting.clear()
    assert not waiting._known
    assert not waiting.busy
    assert not list(waiting.slots.consumers())
