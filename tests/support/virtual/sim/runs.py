"""Runs many seeds, sums their event counts, and checks that every expected event occurred."""

import gc
from collections import Counter
from collections.abc import Iterable, Iterator
from contextlib import contextmanager

import structlog
from support.virtual.raft_simulation import run_seed

EXPECTED = (
    "acknowledged write sent again", "answered as a duplicate", "death in an install", "election won",
    "fault: bad network", "fault: bridge", "fault: clock drift", "fault: copied machines", "fault: crash",
    "fault: crash of all nodes", "fault: cut off while stopped", "fault: dead for good", "fault: failed sync",
    "fault: handover in the dark", "fault: hanging disk", "fault: leadership transfer", "fault: learner added",
    "fault: long absence", "fault: member added", "fault: member removed", "fault: one slow disk",
    "fault: one-way partition", "fault: partition", "fault: pause", "fault: quick restart", "fault: restore",
    "fault: seal", "fault: slow disks", "fault: stuck disk", "fault: suspended client", "late retry refused",
    "leadership handed over", "learner promoted", "log trimmed", "log truncated", "membership changed",
    "message blocked", "message dropped", "message duplicated", "message of an old session", "message reordered",
    "outcome unknown", "read answered", "read from a client's cache", "read under the lease",
    "refused by a sealed node", "sealed before the answer left", "sealed by an operator", "sealed: quorum lost",
    "sealed: stood still", "slow audit", "snapshot installed", "stale read answered", "state restored",
    "stopped by a failed sync", "sync failed", "unsealed", "write acknowledged", "write conflicted",
    "write sent again", "fault: slow leader", "commit in a pipeline", "transfer from a slow disk",
    "read after a long pause", "fault: growth of a single node", "fault: shrinking to a single node",
    "fault: stopped for its removal", "fault: paused for its removal",
)  # fmt: skip
"""The trace counters that must be nonzero: every fault, and every event that a check depends on."""


def chosen(seeds: str) -> range:
    """ "300" is the first 300 seeds, "17:19" the three from 17 on."""
    first, _, last = seeds.partition(":")
    return range(int(first), int(last) + 1) if last else range(int(first))


def part_of(seeds: range, part: int, parts: int) -> range:
    """Split the seeds into `parts` consecutive ranges, and return one."""
    return seeds[len(seeds) * part // parts : len(seeds) * (part + 1) // parts]


def quiet() -> None:
    """Suppress logging, which would report thousands of elections."""
    structlog.configure(wrapper_class=structlog.make_filtering_bound_logger(50))


def live(seeds: Iterable[int]) -> Counter[str]:
    """Run these seeds. Raises AssertionError with the trace at the first invariant violation."""
    total: Counter[str] = Counter()
    with _collected_between_lives():
        for number, seed in enumerate(seeds, 1):
            story = run_seed(seed)
            total.update(story.world.trace.counts)
            total["schedules"] += 1
            total["virtual seconds"] += round(story.world.now_s - 100.0)
            if number % LIVES_IN_MEMORY == 0:
                gc.collect()
    return total


LIVES_IN_MEMORY = 10
"""The number of runs between garbage collections. Batching saves a tenth of the time, and a run holds a few MB."""


@contextmanager
def _collected_between_lives() -> Iterator[None]:
    gc.disable()
    try:
        yield
    finally:
        gc.enable()


def missing(total: Counter[str]) -> list[str]:
    """Return the expected events that did not occur."""
    return [what for what in EXPECTED if not total[what]]


def summary(total: Counter[str]) -> list[str]:
    """Return one line for each counter: schedules first, then faults, then the rest."""
    heads = ["schedules", "virtual seconds"]
    faults = sorted(what for what in total if what.startswith("fault: "))
    rest = sorted(what for what in total if what not in heads and what not in faults)
    return [f"{total[what]:>12,}  {what}" for what in [*heads, *faults, *rest]]
