"""One race: a request or a background job, the write that interrupts it, and the serial orders of the two."""

import asyncio
import enum
from collections import defaultdict
from dataclasses import dataclass, field, replace
from typing import Any

from support.virtual.races.facts import Fact, differences, flatten
from support.virtual.races.interleaving import Read
from support.virtual.races.steps import Comparison, Step
from support.virtual.races.world import State, World
from support.virtual.replication_sim.cluster import Cluster
from support.virtual.replication_sim.environment import Violation

from holdfast.core.request import Response
from holdfast.proto.errors import HoldfastError

Subject = Step | str
"""The interrupted work: a request, or the name of a background job."""

LOCK_WAIT_S = 0.15
"""How long the subject is suspended if the rival does not finish, because it waits for the subject's lock."""

ATTEMPTS = 5
"""How often a difference must recur. A short random value can be the same in several runs by chance."""

SETTLE_S = 3600
"""How long periodic work may take to finish an external change that a conflict made it repeat."""


class Order(enum.StrEnum):
    RIVAL_FIRST = "the rival first"
    SUBJECT_FIRST = "the subject first"
    BETWEEN = "the rival after the subject's first commit"
    DURING = "the subject while the rival waits for an external system"


async def run_subject(world: World, subject: Subject) -> Any:
    if isinstance(subject, str):
        return await world.run_job(subject)
    return _summarize(subject, await world.send(subject, world.target))


async def run_alone(world: World, state: State, subject: Subject) -> tuple[list[Read], int]:
    """Return what the subject reads without a rival, and how often it commits."""
    await world.restore(state)
    commits = world.commits
    reads = world.interleaver.begin({})
    await run_subject(world, subject)
    return list(reads), world.commits - commits


def _summarize(step: Step, outcome: Response | HoldfastError) -> Any:
    if step.operation == "list" or step.comparison is Comparison.STATE:
        return None
    if isinstance(outcome, HoldfastError):
        return type(outcome).__name__
    return {name: getattr(outcome, name) for name in ("data", "auth", "wrap_info", "raw", "lease_id")}


@dataclass
class Race:
    world: World
    state: State
    subject: Subject
    subject_commits: int
    rival: Step
    rival_target: Cluster
    next_round_s: int = 0
    """The time between the race and the job's next round, after which the results are compared."""
    _serial_results: defaultdict[str, list[list[Fact]]] = field(init=False, default_factory=lambda: defaultdict(list))
    _running_rival: asyncio.Task[Any] | None = None

    async def find_rival_writes(self) -> set[bytes]:
        await self.world.restore(self.state)
        await self._run_rival()
        return self.world.save().changes_since(self.state)

    async def check(self, position: int) -> None:
        """Run the rival after the subject's read with this number. Raises Violation."""
        self.world.counts[f"races ({self.world.place})"] += 1
        for attempt in range(ATTEMPTS):
            result = await self._run_interleaved(position)
            if result is None:
                return
            has_external_effect = self._has_external_effect()
            if await self._is_serial(result, repetitions=2 + attempt):
                self.world.counts["compared with serial orders"] += 1
                return
        if self.subject == "periodic work" and has_external_effect and not self.next_round_s:
            self.world.counts["compared after settling"] += 1
            await replace(self, next_round_s=SETTLE_S).check(position)
            return
        for order, results in self._serial_results.items():
            for difference in differences(result, results)[:12]:
                self.world.trace.add(f"    compared with {order}, {difference:.250}")
        raise Violation(f"serial order: none explains {self.rival} after read {position} of {self.subject}")

    def _has_external_effect(self) -> bool:
        return vars(self.world.area.external) != self.state.external

    async def _is_serial(self, result: list[Fact], repetitions: int) -> bool:
        orders = [order for order in Order if order is not Order.BETWEEN or self.subject_commits > 1]
        for count in range(1, repetitions + 1):
            for order in orders:
                results = self._serial_results[order]
                if len(results) < count:
                    results.append(await self._run_serially(order))
                if not differences(result, results):
                    return True
        return False

    async def _run_serially(self, order: Order) -> list[Fact]:
        await self.world.restore(self.state)
        if order is Order.RIVAL_FIRST:
            self._running_rival = asyncio.create_task(self._run_rival())
            await self._running_rival
        elif order is Order.BETWEEN:
            self.world.after_next_commit = self._start_rival
        elif order is Order.DURING:
            await self._start_rival()
        return await self._run_to_end()

    async def _run_interleaved(self, position: int) -> list[Fact] | None:
        """Return the result, or None if the rival came after an effect of the subject that cannot be undone."""
        world = self.world
        await world.restore(self.state)
        commits = world.commits
        is_comparable = False  # without the pause, this would be a serial run

        async def pause() -> None:
            nonlocal is_comparable
            is_comparable = isinstance(self.subject, str) or self.subject.comparison is not Comparison.NOTHING
            has_committed = world.commits > commits
            is_blocked = not await self._start_rival()
            if has_committed or (is_blocked and self.subject_commits > 1):
                is_comparable = False

        world.interleaver.begin({position: pause})
        result = await self._run_to_end()
        has_revoked = self.subject == "leases" and self._has_external_effect()
        if is_comparable and not has_revoked:
            return result
        await run_subject(world, self.subject)  # both must still be able to read what they have left
        await self._run_rival()
        world.raise_violations()
        return None

    async def _run_rival(self) -> Any:
        outcome = await self.world.send(self.rival, self.rival_target)
        await self.world.replicate()
        return _summarize(self.rival, outcome)

    async def _start_rival(self) -> bool:
        """Run the rival until it finishes or is blocked, and return whether it has finished."""
        self._running_rival = rival = asyncio.create_task(self._run_rival())
        await asyncio.wait({rival}, timeout=LOCK_WAIT_S)
        return rival.done()

    async def _run_to_end(self) -> list[Fact]:
        """Run the subject, then the rival unless it has started, and return their responses and changes."""
        outcome = await run_subject(self.world, self.subject)
        self.world.interleaver.begin({})
        self.world.after_next_commit = None
        rival_outcome = await (self._running_rival or self._run_rival())
        self._running_rival = None
        if isinstance(self.subject, str):  # a job may leave work for its next round
            self.world.now_s += self.next_round_s
            await self.world.run_job(self.subject)
        self.world.raise_violations()
        facts = list(flatten({"subject": outcome, "rival": rival_outcome}))
        for path, record in self.world.decrypt_changes(self.state).items():
            facts += path, *flatten(record, path)
        return facts
