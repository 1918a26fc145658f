"""Runs a migration: lists the source, copies it, and verifies the result.

Verification lists and reads the source again, so that it detects changes made during the copy.
"""

from collections.abc import Callable, Iterator, Mapping, Sequence
from concurrent.futures import Future, ThreadPoolExecutor
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any

from holdfast.client.migration.model import Document, Inventory, Item, Source
from holdfast.client.migration.snapshot.report import Finding, Severity
from holdfast.client.migration.target import Outcome, Target
from holdfast.proto.errors import HoldfastError, PermissionDenied, Unavailable

SECRET, FOLDER = "secret", "folder"

Progress = Callable[[str, int, int], None]
"""A callback that receives the phase, the number of secrets done, and the total."""

_WRITTEN = frozenset({Outcome.COPIED, Outcome.UPDATED, Outcome.OVERWRITTEN, Outcome.REMOVED})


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
    """The result of a migration. `unverified` lists what differed during verification, because either side changed.

    extras: the objects and secrets that only the target has, or had until they were pruned.
    """

    inventory: Inventory
    entries: Sequence[Entry] = ()
    unverified: Sequence[Entry] = ()
    dry_run: bool = False
    extras: Sequence[Entry] = ()

    @property
    def complete(self) -> bool:
        """Whether everything selected was copied, or would be in a dry run.

        After a whole store is copied, the target must have nothing else. A part may be merged into existing secrets.
        """
        extras = [entry for entry in self.extras if self.inventory.whole or entry.outcome is not Outcome.EXTRA]
        return all(entry.good for entry in (*self.entries, *extras)) and not self.unverified


def migrate(source: Source, target: Target, *, concurrency: int, write: bool, progress: Progress) -> Report:
    """Copy everything from a source, then verify it if anything was written.

    Raises Unavailable if the source or the target becomes unreachable. What was copied remains, and the next run
    resumes from there.
    """
    inventory = source.inventory()
    if inventory.whole:
        _report_policy_rules(inventory, target.read_vault_mode())
    copied = [Entry(FOLDER, name, Outcome.FAILED, "the token may not list it") for name in inventory.denied]
    granted = list(_granted_extras(target, inventory))
    copied += _documents(target, inventory, granted)
    doing = "copied" if write else "compared"
    copied += _secrets(source, lambda _: target, inventory.items, concurrency, partial(progress, doing))
    extras = [entry for entry, _ in granted]
    extras += [*_extra_objects(target, inventory), *_extra_secrets(target, inventory)]
    if not write or not any(entry.outcome in _WRITTEN for entry in (*copied, *extras)):
        return Report(inventory, copied, dry_run=not write, extras=extras)
    reported = {(entry.kind, entry.name) for entry in (*copied, *extras) if not entry.good}
    before = {entry.name for entry in copied if entry.outcome is Outcome.SAME}
    exactly, as_before = target.comparing(), target.comparing(trust_times=True)
    latest = source.inventory()
    granted = list(_granted_extras(exactly, latest))
    again = [*(entry for entry, _ in granted), *_documents(exactly, latest, granted)]
    again += _secrets(
        source,
        lambda item: as_before if item.source in before else exactly,
        latest.items,
        concurrency,
        partial(progress, "verified"),
    )
    again += [*_extra_objects(exactly, latest), *_extra_secrets(exactly, latest)]
    differing = [e for e in again if e.outcome is not Outcome.SAME and (e.kind, e.name) not in reported]
    return Report(inventory, copied, differing, extras=extras)


def _documents(target: Target, inventory: Inventory, granted: Sequence[tuple[Entry, Sequence[str]]]) -> Iterator[Entry]:
    """Copy the documents, with the grants last. Withhold each grant whose restrictions are not all in the target.

    granted: the result of `_granted_extras`.
    """
    missing = dict(inventory.unknown_restrictions)
    missing |= {f"the target's own {entry.kind} {entry.name}": guards for entry, guards in granted if not entry.good}
    for document in sorted(inventory.documents, key=lambda document: document.grant):
        causes = [name for name, guards in missing.items() if document.grant and _is_guarded(document, guards)]
        copy = partial(_withhold, target, document, causes) if causes else partial(target.document, document)
        entry = _attempt(document.kind, document.name, copy)
        if document.guards and not entry.good:
            missing[f"{document.kind} {document.name}"] = document.guards
        yield entry


def _is_guarded(document: Document, guards: Sequence[str]) -> bool:
    """Return whether a guard names the document or a folder that contains it. The guard "" covers everything."""
    return any(
        document.name == guard or (guard[-1:] in ("", "/") and document.name.startswith(guard)) for guard in guards
    )


def _withhold(target: Target, document: Document, causes: Sequence[str]) -> tuple[Outcome, str]:
    note = f"it depends on {causes[0]}" + (f" and {len(causes) - 1} more" if causes[1:] else "")
    if target.has(document):
        note += "; the target already has it, and it is usable there without that restriction"
    return Outcome.WITHHELD, note


def _report_policy_rules(inventory: Inventory, mode: Mapping[str, Any]) -> None:
    """Name the settings with which the target's policies would not grant what they grant in the source."""
    path = "sys/config/vault-mode"
    if not mode.get("enabled"):
        advice = "policies grant what they grant in Vault only in Vault mode: run `holdfast operator vault-mode enable`"
        inventory.leave_out(path, advice)
    if mode and bool(mode.get("strict_rules")) != inventory.has_strict_rules:
        state, effect, wanted = ("off", "more", "true") if inventory.has_strict_rules else ("on", "less", "false")
        inventory.leave_out(
            path,
            f"strict_rules is {state}, so in Vault mode lists can grant {effect} than in the source: run"
            f" `holdfast write {path} enabled=true strict_rules={wanted}`",
        )


def _granted_extras(target: Target, inventory: Inventory) -> Iterator[tuple[Entry, Sequence[str]]]:
    """Name or prune the policies that only the target has and that source grants name. Yield each with its guards.

    Such a name grants nothing in the source, so this runs before the grants are written.
    """
    for listing in inventory.listings:
        if listing.guards is None:
            continue
        with suppress(PermissionDenied):  # `_extra_objects` reports it
            for key in target.extra_keys(listing):
                name = f"{listing.prefix}{key}"
                if not (guards := listing.guards(key)):
                    continue
                if inventory.excludes(name):
                    reason = f"only the target has this excluded {listing.kind}, and copied users or roles now get it"
                    inventory.left_out.append(Finding(Severity.NOTE, listing.kind, name, reason))
                else:
                    yield _attempt(listing.kind, name, partial(target.remove, f"{listing.path}/{key}")), guards


def _extra_objects(target: Target, inventory: Inventory) -> Iterator[Entry]:
    """Name or prune the objects that only the target has, users and roles before the restrictions on them."""
    for listing in inventory.listings:
        try:
            keys = target.extra_keys(listing)
        except PermissionDenied:
            yield Entry(FOLDER, listing.path, Outcome.FAILED, "the target token may not list it")
            continue
        for key in keys:
            name = f"{listing.prefix}{key}"
            if inventory.excludes(name.rstrip("/")) or (listing.guards and listing.guards(key)):
                continue
            if listing.kind == "mount" and target.is_empty_kv_mount(name):
                continue  # such as the `secret/` of a new cluster
            if listing.removable:
                yield _attempt(listing.kind, name, partial(target.remove, f"{listing.path}/{key}"))
            else:
                yield Entry(listing.kind, name, Outcome.EXTRA, "not from the source; -prune does not remove it")


def _extra_secrets(target: Target, inventory: Inventory) -> Iterator[Entry]:
    """Name or prune the secrets that only the target has, except in folders that the source token cannot list."""
    expected = {item.target for item in inventory.items}
    for folder in inventory.folders:
        try:
            paths = [path for path in target.secret_paths(folder.target) if path not in expected]
        except PermissionDenied:
            inventory.leave_out(folder.source, "not checked for deleted secrets: the target token may not list it")
            continue
        for path in paths:
            name = f"{folder.source}{path.removeprefix(folder.target)}"
            if not inventory.excludes(name) and not name.startswith(tuple(inventory.denied)):
                yield _attempt(SECRET, path, partial(target.remove, target.metadata_path(path)))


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
