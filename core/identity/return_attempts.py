"""The writes that were meant to let a removed person return, or would have, for `sys/attention`.

Such a write succeeds, so that a tool like Terraform can finish, but the person stays out.

shared/core/removal-state/attempts/<namespace ID>.<entity ID>   the last `ReturnAttempt`
"""

import enum
from collections.abc import AsyncIterator
from datetime import datetime
from functools import partial

import msgspec

from holdfast.core.mounts.scope import ROOT, Scope
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.plugin import HandlerContext, StorageView, records
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.helpers.times import rfc3339
from holdfast.core.removal_state import SHARED_STATE
from holdfast.storage.decoding import FORMAT
from holdfast.storage.transaction import Transaction
from holdfast.storage.view import View, transaction_of

PREFIX = SHARED_STATE

_FOLDER = "attempts/"


class Write(enum.StrEnum):
    """What a client wrote."""

    ENTITY = enum.auto()
    ALIAS = enum.auto()


_DESCRIPTIONS = {
    Write.ENTITY: "wrote disabled=false to their entity",
    Write.ALIAS: "gave one of their logins to another entity",
}


class ReturnAttempt(msgspec.Struct, frozen=True, kw_only=True):
    """A write that left a person removed."""

    namespace_id: str
    entity_id: str
    write: Write
    time: datetime
    format: int = FORMAT


def note(ctx: HandlerContext, view: StorageView, entity_id: str, write: Write) -> str:
    """Store an attempt, and return the warning for its client."""
    assert isinstance(view, View), "only a node removes people"
    attempt = ReturnAttempt(namespace_id=ctx.scope.id, entity_id=entity_id, write=write, time=ctx.now)
    transaction_of(view).put(_path(ctx.scope, entity_id), msgspec.msgpack.encode(attempt))
    return f"the person has been removed, and still cannot log in: `holdfast person restore {entity_id}` undoes that"


def clear(txn: Transaction, scope: Scope, entity_id: str) -> None:
    """Stop reporting an attempt, because an operator has decided."""
    txn.delete(_path(scope, entity_id))


def attention_check(txn: Transaction) -> RecordCheck:
    """Return the check of `PREFIX`."""
    return RecordCheck(_FOLDER, partial(_inspect, txn))


async def _inspect(txn: Transaction, _context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
    if (attempt := await records.find(view, _FOLDER + name, ReturnAttempt)) is None:
        return
    paths = (await stored_namespaces(txn)).paths_by_id
    if (namespace := "" if attempt.namespace_id == ROOT.id else paths.get(attempt.namespace_id)) is None:
        return
    detail = (
        f"at {rfc3339(attempt.time)}, a client {_DESCRIPTIONS[attempt.write]}, but the person stays removed. Take them"
        " out of its configuration and repeat `holdfast person remove`, or run `holdfast person restore`"
    )
    subject = Subject.listed(Kind.ENTITY, f"{namespace}identity/entity/id/{attempt.entity_id}")
    yield Item(subject, Reason.REMOVED, detail=detail)


def _path(scope: Scope, entity_id: str) -> str:
    return f"{PREFIX}/{_FOLDER}{scope.id}.{entity_id}"
