"""The job that runs on every node: a follower only keeps the latest writes, and the leader records and sends."""

import asyncio
from collections import Counter
from collections.abc import Callable, Collection
from contextlib import suppress
from typing import NamedTuple

from holdfast.cluster.beat import until_beat_s
from holdfast.cluster.changes import IdlePause
from holdfast.cluster.raft.consensus import TransitionListener
from holdfast.common.tasks import BackgroundTasks
from holdfast.core.imports.state import is_activated
from holdfast.core.notifications.outbox import Outbox
from holdfast.core.notifications.recorder import STORE_INTERVAL_S, Recorder
from holdfast.core.notifications.records import POSITION, SUBSCRIPTIONS, Position, State, state_of
from holdfast.core.notifications.senders import Senders
from holdfast.core.notifications.services import Services
from holdfast.core.notifications.tail import Tail
from holdfast.core.plugin import records
from holdfast.storage.bad_records import BadRecord
from holdfast.storage.inconsistency import checked
from holdfast.storage.transaction import Transaction

IDLE_S = 2.0

BATCH_S = 0.02
"""The least time between two steps, so that the events of a busy cluster share their writes."""

SURVEY_INTERVAL_S = 60.0

SURVEY_DELAY_S = 2.0
"""The time from a change of the subscriptions to the next survey."""

_PREPARED_S = 60.0
"""How long writes are kept for a subscription that a request is creating."""


class Status(NamedTuple):
    """The leader's gauges."""

    subscriptions: Counter[State]
    messages: int


class _Term:
    """What the leader has decrypted or started. It is dropped as a whole, and loaded again from storage."""

    def __init__(self, services: Services, tail: Tail, tasks: BackgroundTasks) -> None:
        self.outbox = Outbox(services.runtime, services.counts)
        self.senders = Senders(services, self.outbox, tasks)
        self.recorder = Recorder(services, tail, self.outbox, self._note_change)
        self.is_loaded = False
        self._services = services
        self._tasks = tasks
        self._survey: asyncio.Task[None] | None = None
        self._survey_due_s = 0.0

    def run_survey(self) -> None:
        """Start a survey if one is due, and raise the error of one that has ended."""
        survey = self._survey
        now_s = self._services.runtime.monotonic()
        if survey is not None and survey.done():
            self._survey = None
            survey.result()
        elif survey is None and now_s >= self._survey_due_s:
            self._survey_due_s = now_s + SURVEY_INTERVAL_S
            work = self._services.survey.run(list(self.recorder.subscriptions.values()), self.outbox)
            self._survey = self._tasks.spawn(work, name="notification survey")
            self._survey.add_done_callback(lambda task: task.cancelled() or task.exception())

    def _note_change(self, subscription_ids: Collection[str]) -> None:
        self.senders.retry_now(subscription_ids)
        self._survey_due_s = min(self._survey_due_s, self._services.runtime.monotonic() + SURVEY_DELAY_S)


class Notifier:
    """Run `step` and `rest` in a `LeaderLoop`.

    listen: see `Tail`. is_serving: returns False on a DR secondary, and while a secondary's data is incomplete.
    """

    def __init__(
        self, services: Services, listen: Callable[[TransitionListener | None], None], is_serving: Callable[[], bool]
    ) -> None:
        self.counts = services.counts
        self.rights = services.rights
        self._services = services
        self._is_serving = is_serving
        self._tail = Tail(services.log, listen, self._note_apply)
        self._tasks = BackgroundTasks()
        self._term: _Term | None = None
        self._has_work = asyncio.Event()
        self._prepared_until_s = 0.0
        services.consensus.on_role_change(lambda _: self._has_work.set())

    async def prepare_subscription(self, txn: Transaction) -> Position:
        """Begin to keep the writes that a new subscription will need, and return the current position."""
        self._prepared_until_s = self._services.runtime.monotonic() + _PREPARED_S
        self._tail.start()
        return await self._services.find_position(txn)

    def status(self) -> Status | None:
        """Return the gauges, if this node sends for the cluster."""
        term = self._term
        if term is None or not term.is_loaded:
            return None
        progress = term.outbox.progress
        states = Counter(
            State.FAILING if one.is_gone else state_of(one, progress[one.id])  # nobody chose that pause
            for one in term.recorder.subscriptions.values()
        )
        return Status(states, len(term.outbox))

    def on_unsealed(self) -> None:
        """Keep the writes until the next step knows whether they are needed."""
        self._tail.start()
        self._has_work.set()

    def on_sealed(self, _reason: str) -> None:
        """Stop sending, and drop everything that was decrypted."""
        self.clear()

    def on_state_replaced(self) -> None:
        """Start again, because the state was replaced without the writes that led to it."""
        self.reset()

    def clear(self) -> None:
        """Stop sending, and drop everything that was decrypted."""
        if self._term is not None:
            self._term.recorder.term = 0
            self._term = None
        for task in self._tasks:
            task.cancel()

    def reset(self) -> None:
        """Also drop the kept writes."""
        self.clear()
        self._tail.stop()
        self._has_work.set()

    async def stop(self) -> None:
        """End the tasks. Stop the loop first."""
        self.reset()
        await self._tasks.wait()

    async def rest(self, pause_s: float) -> None:
        """Pause between two steps, until there is work."""
        with suppress(TimeoutError):
            async with asyncio.timeout(until_beat_s(pause_s)):
                await self._has_work.wait()
        if self._term is not None:
            await asyncio.sleep(BATCH_S)
        self._has_work.clear()

    async def step(self) -> float:
        """Do the work that is due, and return the pause before the next step."""
        if not self._is_serving():
            self.clear()
            self._tail.stop()
            return IDLE_S
        term_number = self._services.consensus.leader_term()
        if self._term is not None and self._term.recorder.term != term_number:
            self.clear()
        if self._term is None and not (await self._follow() and term_number):
            return IdlePause(IDLE_S)
        self._services.check_side_effects()
        self._tail.start()  # a restore may have stopped it meanwhile
        term = self._term = self._term or _Term(self._services, self._tail, self._tasks)
        return await self._lead(term)

    async def _follow(self) -> bool:
        """Keep the writes that follow the stored position, and return whether a leader has anything to do."""
        txn = self._services.transaction()
        is_needed = bool(await txn.list(SUBSCRIPTIONS, limit=1)) or await txn.probe(POSITION)
        if not is_needed:
            if self._services.runtime.monotonic() >= self._prepared_until_s:
                self._tail.stop()
            return False
        self._tail.start()
        with suppress(BadRecord):  # the leader reports and replaces it
            stored = await records.find(txn, POSITION, Position)
            if stored is not None and stored.history_id == self._services.consensus.status().history_id:
                self._tail.trim(stored.index)
        return True

    async def _lead(self, term: _Term) -> float:
        recorder = term.recorder
        try:
            if not term.is_loaded:
                await recorder.load()
                term.is_loaded = True
            has_more = await recorder.record()
            await recorder.store(is_forced=not recorder.subscriptions)
        except BaseException:
            self.clear()  # the next step begins again at the stored position
            raise
        if not recorder.subscriptions:
            self.clear()
            return IDLE_S
        txn = self._services.transaction()
        may_send = await checked(txn, is_activated(txn), self._services.runtime.on_inconsistent)
        if self._term is not term:
            return 0.0
        if may_send:
            term.senders.start(recorder.subscriptions.values())
        term.run_survey()
        return 0.0 if has_more else STORE_INTERVAL_S

    def _note_apply(self) -> None:
        if self._services.consensus.leads():
            self._has_work.set()
