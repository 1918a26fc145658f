"""Node kills under write load and log trimming: no acknowledged write is lost, writers recover, replicas agree."""

import statistics
import time

import pytest
from support.processes.replicas import assert_all_equal
from support.processes.running import Running, Writer, assert_nothing_lost, configured, eventually, own_cluster

WRITERS = 4
ALL_KILLS = 10
LOG_TAIL = 100
SETTLED_S_MAX = 60.0
"""Far above the expected 3 s, because the duration depends on the machine."""


running = own_cluster(prepare=configured(raft={"log_tail": LOG_TAIL}))


def progressed(writers: list[Writer], beyond: list[int], by: int = 5) -> bool:
    return all(len(writer.latencies_s) > before + by for writer, before in zip(writers, beyond, strict=True))


def counts(writers: list[Writer]) -> list[int]:
    return [len(writer.latencies_s) for writer in writers]


def settled_s(writers: list[Writer], since_s: float) -> float:
    """Seconds from `since_s` until every writer has a response to a write that it began later."""
    before = counts(writers)
    eventually(lambda: progressed(writers, before, by=1), "every writer goes on", SETTLED_S_MAX, every_s=0.005)
    return time.monotonic() - since_s


def summary(what: str, times_s: list[float]) -> str:
    each = " ".join(f"{took:.2f}" for took in times_s)
    return f"{what}: median {statistics.median(times_s):.2f} s, max {max(times_s):.2f} s; each: {each}"


def trims(running: Running) -> int:
    return sum(node.log_file.read_text().count('"log_trimmed"') for node in running.cluster.nodes)


@pytest.mark.timeout(900)
@pytest.mark.parametrize("kills", [3, pytest.param(20, marks=[pytest.mark.slow, pytest.mark.exhaustive])])
def test_repeated_leader_kills_under_load(running: Running, capsys: pytest.CaptureFixture[str], kills: int) -> None:
    writers = running.writers(f"leader{kills}", WRITERS)
    reconverged_s: list[float] = []
    slowest_s: list[float] = []
    trimmed = trims(running)
    for _ in range(kills):
        before = counts(writers)
        eventually(lambda before=before: progressed(writers, before), "the writers make progress")
        victim = running.cluster.wait_serving()
        before, killed_at_s = counts(writers), time.monotonic()
        victim.kill()
        reconverged_s.append(settled_s(writers, killed_at_s))
        slowest_s.append(max(max(w.latencies_s[count - 1 :]) for w, count in zip(writers, before, strict=True)))
        running.restart([victim])
    eventually(lambda: trims(running) > trimmed, "the log is trimmed meanwhile")
    checked = assert_nothing_lost(running, writers)
    same = assert_all_equal(running)
    acknowledged = sum(len(writes) for writer in writers for writes in writer.acknowledged.values())
    failures = [failure for writer in writers for failure in writer.failures]
    with capsys.disabled():
        print(
            f"\nleader killed {kills} times: {acknowledged} writes acknowledged, {checked} kept versions "
            f"compared, {len(failures)} errors reached a writer, the log was trimmed {trims(running) - trimmed} times, "
            f"{same.records} records are the same on every node\n"
            + summary("  every writer went on after", reconverged_s)
            + "\n"
            + summary("  slowest write around each kill", slowest_s)
        )
    assert not failures


@pytest.mark.exhaustive
@pytest.mark.slow
@pytest.mark.timeout(900)
def test_ten_kills_of_all_nodes_under_load(running: Running, capsys: pytest.CaptureFixture[str]) -> None:
    everything: list[Writer] = []
    reconverged_s: list[float] = []
    trimmed = trims(running)
    for round_ in range(ALL_KILLS):
        writers = running.writers(f"all{round_}", WRITERS)
        everything += writers
        before = counts(writers)
        eventually(lambda w=writers, b=before: progressed(w, b), "the writers make progress")
        for node in running.cluster.nodes:
            node.kill()
        running.restart(running.cluster.nodes)
        unsealed_at_s = time.monotonic()
        reconverged_s.append(settled_s(writers, unsealed_at_s))
        assert_nothing_lost(running, writers)
    assert_nothing_lost(running, everything)
    same = assert_all_equal(running)
    with capsys.disabled():
        acknowledged = sum(len(writes) for writer in everything for writes in writer.acknowledged.values())
        failures = sum(len(writer.failures) for writer in everything)
        print(
            f"\nall nodes killed {ALL_KILLS} times: {acknowledged} acknowledged, {failures} errors reached a writer, "
            f"the log was trimmed {trims(running) - trimmed} times, {same.records} records are the same on every node\n"
            + summary("  every writer went on after the last unseal", reconverged_s)
        )


def test_replicas_agree_after_kills(running: Running) -> None:
    assert_all_equal(running)
    answers = []
    for node in running.cluster.nodes:
        with running.client(node.api_address) as client:
            names = sorted(client.kv.list("load", stale=True))
            answers.append([(name, client.kv.get(f"load/{name}", stale=True).data) for name in names])
    assert answers[0] == answers[1] == answers[2]
    assert answers[0]
