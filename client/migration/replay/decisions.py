"""Obtains the cluster's decision for each logged request, asking once for each distinct one."""

import hashlib
import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from typing import Any

from holdfast.client.migration.replay.dry_run import BATCH_MAX, Decision, Question
from holdfast.client.migration.replay.entries import Call, Entry

CACHED_MAX = 400_000
"""The number of decisions in each of the cache's two generations."""

DISTINCT_MAX = 20_000
"""The number of different `Decision` objects in a generation. Most calls share theirs with many others."""

WAITING_MAX = 10_000
"""The number of entries that may wait for one batch."""

_Batch = dict[bytes, list[Entry]]


class Decisions:
    """A bounded cache in front of the cluster. While the cluster decides one batch, the next one is collected."""

    def __init__(self, decide: Callable[[Sequence[Question]], list[Decision]]) -> None:
        self._decide = decide
        self._recent: dict[bytes, Decision] = {}
        self._older: dict[bytes, Decision] = {}
        self._distinct: dict[Decision, Decision] = {}
        self.asked = 0

    def attach(self, entries: Iterable[Entry]) -> Iterator[tuple[Entry, Decision]]:
        """Yield each entry with its decision, in any order."""
        collected, sent, waiting = _Batch(), _Batch(), 0
        with ThreadPoolExecutor(1) as thread:
            results = thread.submit(self._decide, [])
            for entry in entries:
                key = hashlib.blake2b(ascii(tuple(entry.call)).encode(), digest_size=16).digest()
                if (decision := self._find(key)) is not None:
                    yield entry, decision
                    continue
                (sent[key] if key in sent else collected.setdefault(key, [])).append(entry)
                waiting += 1
                if len(collected) >= BATCH_MAX or waiting >= WAITING_MAX:
                    following = thread.submit(self._decide, _to_questions(collected))
                    yield from self._receive(sent, results)
                    collected, sent, results, waiting = {}, collected, following, 0
            yield from self._receive(sent, results)
            yield from self._receive(collected, thread.submit(self._decide, _to_questions(collected)))

    def _receive(self, batch: _Batch, results: Future[list[Decision]]) -> Iterator[tuple[Entry, Decision]]:
        self.asked += len(batch)
        for (key, entries), result in zip(batch.items(), results.result(), strict=True):
            decision = self._store(key, result)
            for entry in entries:
                yield entry, decision

    def _find(self, key: bytes) -> Decision | None:
        if (decision := self._recent.get(key)) is None and (decision := self._older.pop(key, None)) is not None:
            return self._store(key, decision)
        return decision

    def _store(self, key: bytes, decision: Decision) -> Decision:
        if len(self._recent) >= CACHED_MAX or len(self._distinct) >= DISTINCT_MAX:
            self._older, self._recent, self._distinct = self._recent, {}, {}
        shared = self._recent[key] = self._distinct.setdefault(decision, decision)
        return shared


def _to_questions(batch: _Batch) -> list[Question]:
    return [_to_question(entries[0].call) for entries in batch.values()]


def _to_question(call: Call) -> Question:
    fields: dict[str, Any] = call._asdict()
    fields |= {"data": json.loads(call.data or "{}"), "metadata": dict(call.metadata)}
    return Question(**fields, may_exist=call.operation == "update")
