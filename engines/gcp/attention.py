"""Reports service accounts, keys and IAM bindings whose scheduled deletion fails."""

from __future__ import annotations

from collections.abc import AsyncIterator

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.helpers.due_index import DUE, read_failure
from holdfast.core.plugin.records import find
from holdfast.engines.gcp.records import CONFIG, DOOMED, PendingDeletion


async def _inspect_deletion(_context: AttentionContext, view: StorageView, entry: str) -> AsyncIterator[Item]:
    if failure := await read_failure(view, entry, DOOMED):
        name, error = failure
        if (deletion := await find(view, f"{DOOMED}/{name}", PendingDeletion)) is not None:
            subject = Subject.singleton(Kind.EXTERNAL_ACCOUNT, CONFIG)
            yield Item(subject, Reason.NOT_REVOKED, last_error=error, detail=deletion.email)


CHECKS = (RecordCheck(f"{DUE}/", _inspect_deletion),)
