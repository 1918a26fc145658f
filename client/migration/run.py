"""Runs a migration: lists the source, copies it, and verifies the result.

Verification lists and reads the source again, so that it detects changes made during the copy.
"""

from __future__ import annotations

from collections.abc import Callable, Iterator, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from itertools import islice

from holdfast.client.migration.model import Document, Inventory, Item, Source
from holdfast.client.migration.target import Outcome, Target
from holdfast.proto.errors import HoldfastError, Unavailable

SECRET, FOLDER = "secret", "folder"

Progress = Callable[[str, int, int], None]
"""A callback that receives the phase, the number of secrets done, and the total."""

_WRITTEN = frozenset({Outcome.COPIED, Outcome.UPDATED, Outcome.OVERWRITTEN})


@dataclass(frozen=True)
class Entry:
    """The outcome for one secret or document, with an optional explanatory note."""

    kind: str
    name: str
    outcome: Outcome
    note: str = ""

    @property
    def good(self) -> bool:
        """Whether the target matches the source."""
        return self.outcome in _WRITTEN or self.outcome is Outcome.SAME


@dataclass(frozen=True)
class Report:
    """The result of a migration. `unverified` lists what differed during verification, because either side changed."""

    inventory: Inventory
    entries: Sequence[Entry] = ()
    unverified: Sequence[Entry] = ()
    dry_run: bool = False

    @property
    def complete(self) -> bool:
        """Whether everything selected was copied, or would be in a dry run."""
        return all(entry.good for entry in self.entries) and not self.unverified


def migrate(source: Source, target: Target, *, concurrency: int, write: bool, progress: Progress) -> Report:
    """Copy everything from a source, then verify it if anything was written.

    Raises Unavailable if the source or the target becomes unreachable. What was copied remains, and the next run
    resumes from there.
    """
    inventory = source.inventory()
    copied = [Entry(FOLDER, name, Outcome.FAILED, "the token may not list it") for name in inventory.refused]
    copied += _documents(target, inventory.documents)
    doing = "copied" if write else "compared"
    copied += _secrets(source, lambda _: target, inventory.items, concurrency, partial(progress, doing))
    if not write or not any(entry.outcome in _WRITTEN for entry in copied):
        return Report(inventory, copied, dry_run=not write)
    settled = {(entry.kind, entry.name) for entry in copied if not entry.good}
    before = {entry.name for entry in copied if entry.outcome is Outcome.SAME}
    exactly, as_before = target.comparing(), target.comparing(trust_times=True)
    latest = source.inventory()
    again = [*_documents(exactly, latest.documents)]
    again += _secrets(
        source,
        lambda item: as_before if item.source in before else exactly,
        latest.items,
        concurrency,
        partial(progress, "verified"),
    )
    differing = [e for e in again if e.outcome is not Outcome.SAME and (e.kind, e.name) not in settled]
    return Report(inventory, copied, differing)


def _documents(target: Target, documents: Sequence[Document]) -> Iterator[Entry]:
    for document in documents:
        yield _attempt(document.kind, document.name, partial(target.document, document))


def _secrets(
    source: Source,
    target_for: Callable[[Item], Target],
    items: Sequence[Item],
    concurrency: int,
    progress: Callable[[int, int], None],
) -> Iterator[Entry]:
    """Copy secrets in a thread pool with bounded read-ahead, and yield the outcomes in order."""

    def copy(item: Item) -> Entry:
        return _attempt(SECRET, item.source, lambda: target_for(item).secret(item.target, source.read(item)))

    remaining = iter(items)
    done = 0
    with ThreadPoolExecutor(concurrency) as pool:
        running: list[Future[Entry]] = []
        try:
            while running or (running := [pool.submit(copy, item) for item in islice(remaining, concurrency * 4)]):
                yield running.pop(0).result()
                done += 1
                progress(done, len(items))
                running += [pool.submit(copy, item) for item in islice(remaining, 1)]
        finally:
            pool.shutdown(cancel_futures=True)


def _attempt(kind: str, name: str, copy: Callable[[], tuple[Outcome, str]]) -> Entry:
    try:
        return Entry(kind, name, *copy())
    except Unavailable:
        raise
    except HoldfastError as problem:
        return Entry(kind, name, Outcome.FAILED, problem.message)
