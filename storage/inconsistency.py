"""The one place that decides what a failed evaluation says about the stored data.

    its reads have changed since     TornRead: evaluate it again
    a record cannot be used          Inconsistent: fail the request, and report the record
    storage itself is damaged        the Fatal passes, and the node stops

A transaction does not read a snapshot, so requests run under `checked`, and background jobs under `checked_job`.
"""

import hashlib
import os.path
import re
import traceback
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from dataclasses import dataclass
from json import JSONDecodeError

import msgspec

from holdfast.proto.errors import Conflict, Corruption, Inconsistent
from holdfast.storage.bad_records import BadRecord, MissingRecord, NewerRecord, UndecodableRecord, has_newer_format
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

SUSPECT_ERRORS = (Corruption, LookupError, AssertionError, AttributeError, TypeError, ValueError)
"""What code may raise when it combines records from before and after another write."""

_MOUNT_RECORD = re.compile(r"(shared|local)(/ns/[^/]+)?/mount/")

_PART_BYTES_MIN = 16
"""A shorter part of a record could occur in another record by chance."""


class TornRead(Conflict):
    """An evaluation failed after records that it had read were changed."""

    def __init__(self) -> None:
        super().__init__("the data changed while it was being read: retry the request")


class Inconsistency(msgspec.Struct, frozen=True, kw_only=True):
    """A confirmed problem with stored records. Both paths are empty if the record could not be identified."""

    problem: str
    unusable: str = ""
    """The path of a record that exists, but cannot be used."""
    missing: str = ""
    """The path of a record that must exist, but does not."""
    is_newer: bool = False
    """Whether `unusable` has the format of a later version."""
    digests: dict[str, bytes] = {}
    """The records that show the problem. It lasts for as long as all of them have these digests."""
    format: int = FORMAT

    @property
    def path(self) -> str:
        """The path by which the problem is known."""
        return self.unusable or self.missing

    async def persists(self, txn: Transaction) -> bool:
        """Return whether the records are as they were when the problem was found."""
        return self.digests == {path: digest_of(await txn.get(path)) for path in self.digests}

    def __repr__(self) -> str:
        return f"<Inconsistency: {self.problem}>"


Report = Callable[[Inconsistency], None]


def digest_of(record: bytes | None) -> bytes:
    """Return the digest of a record's plaintext, which outlasts a restore and a re-encryption; empty for None."""
    return b"" if record is None else hashlib.sha256(record).digest()


async def checked[T](txn: Transaction, work: Awaitable[T], report: Report) -> T:
    """Await work that reads through `txn`. Raises TornRead and Inconsistent in place of BadRecord."""
    try:
        return await work
    except SUSPECT_ERRORS as error:
        if (verdict := await _judge(error, txn, report)) is None:
            raise
    raise verdict  # outside the handler, so that it does not retain the record


async def checked_job[T](txn: Transaction, work: Awaitable[T], report: Report) -> T:
    """Like `checked`, for a background job: an item under `isolated` fails alone, and the job continues."""
    txn.on_skipped = report
    return await checked(txn, work, report)


@dataclass
class Item:
    """One item of a background job."""

    is_skipped: bool = False


@asynccontextmanager
async def isolated(view: object) -> AsyncIterator[Item]:
    """In a background job, undo the block's writes if it meets a bad record, and continue. A request fails instead.

    view: a transaction, or a view of one. The job must try a skipped item again, and never count it as done.
    """
    txn = transaction_of(view) if isinstance(view, View) else view
    item = Item()
    if not isinstance(txn, Transaction) or txn.on_skipped is None:
        yield item
        return
    before = txn.savepoint()
    try:
        yield item
    except (Corruption, UnicodeDecodeError, JSONDecodeError) as error:
        if await _judge(error, txn, txn.on_skipped) is None:
            raise
        txn.roll_back(before)
        item.is_skipped = True


def to_client_error(error: BadRecord) -> Inconsistent:
    """Return the error with which a request fails."""
    return Inconsistent(f"{error.message}; an operator can find the record with `holdfast operator diagnose`")


async def _judge(error: Exception, txn: Transaction, report: Report) -> TornRead | Inconsistent | None:
    """Return the error that replaces `error`, or None if it stands."""
    if isinstance(error, UnicodeDecodeError | JSONDecodeError):  # an index entry, or a secret's data
        content = error.doc.encode(errors="replace") if isinstance(error, JSONDecodeError) else error.object
        if content in (await txn.recent_records()).values():
            error = BadRecord("a record does not parse", content)
    if not isinstance(error, Corruption):
        return None if await txn.unchanged() else TornRead()
    is_from_plugin = _is_from_plugin(error)
    if not isinstance(error, BadRecord):
        if not is_from_plugin:
            return None
        error = BadRecord("a plugin cannot use the record that it read last")
    records = await txn.recent_records()
    if is_from_plugin:  # the core read the others, such as the caller's token and policies
        records = {path: record for path, record in records.items() if _MOUNT_RECORD.match(path)}
    found = _locate(error, records)
    is_certain = isinstance(error, UndecodableRecord) and found.path
    if not is_certain and not await txn.unchanged():
        return TornRead()
    report(found)
    return to_client_error(error)


def _is_from_plugin(error: Corruption) -> bool:
    """Return whether an external plugin raised the error, as the released contract asks for a record that it cannot
    parse. A plugin sees only records that were authenticated, so it cannot have found local damage."""
    if error.__traceback__ is None:
        return False
    *_, (frame, _) = traceback.walk_tb(error.__traceback__)
    return not str(frame.f_globals.get("__name__")).startswith("holdfast.")


def _locate(error: BadRecord, records: Mapping[str, bytes | None]) -> Inconsistency:
    """Identify the records that an error is about. records: those that were read, the last one first."""
    last = next(iter(records), "")
    existing = {path: record for path, record in records.items() if record is not None}
    unusable = missing = ""
    if error.content is not None:
        unusable = _path_of(error.content, existing)
    elif last in existing and not isinstance(error, MissingRecord):
        unusable = last
    if last not in existing and (error.content is None or isinstance(error, MissingRecord)):
        missing = last
    witnesses = [path for path in (unusable, missing) if path]
    if missing and not unusable:
        witnesses += _nearest(missing, existing)
    elif unusable and not isinstance(error, UndecodableRecord):
        witnesses.append(last)  # the record that it contradicts
        if unusable == last and _MOUNT_RECORD.match(unusable):  # a secret's data has only an ID as its name
            others = {path: record for path, record in existing.items() if path != last and _MOUNT_RECORD.match(path)}
            witnesses += list(others)[:1]
    return Inconsistency(
        problem=error.message,
        unusable=unusable,
        missing=missing,
        is_newer=isinstance(error, NewerRecord) or has_newer_format(existing.get(unusable, b"")),
        digests={path: digest_of(records[path]) for path in witnesses},
    )


def _path_of(content: bytes, records: Mapping[str, bytes]) -> str:
    paths = [path for path, record in records.items() if record == content]
    if not paths and len(content) >= _PART_BYTES_MIN:
        paths = [path for path, record in records.items() if content in record]
    return paths[0] if paths else ""


def _nearest(missing: str, records: Mapping[str, bytes]) -> list[str]:
    """Return the records that share the longest prefix with a missing one. One of them refers to it."""
    depths = {path: len(os.path.commonpath((path, missing))) for path in records}
    deepest = max(depths.values(), default=0)
    return [path for path, depth in depths.items() if depth == deepest]
