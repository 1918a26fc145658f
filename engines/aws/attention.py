"""Reports an unfinished root rotation, and IAM users whose repeated deletion fails."""

from __future__ import annotations

from collections.abc import AsyncIterator

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.helpers.due_index import DUE, find_last_error, read_failure
from holdfast.core.plugin.records import find
from holdfast.engines.aws.records import CONFIG, ROOT, USERS, RootConfig

_PATH = f"{CONFIG}/{ROOT}"


async def _inspect_root(context: AttentionContext, view: StorageView, _name: str) -> AsyncIterator[Item]:
    root = await find(view, _PATH, RootConfig)
    if root is not None and (root.changing or root.retired):
        error = await find_last_error(view, context.now.timestamp(), CONFIG, ROOT)
        subject = Subject.singleton(Kind.ROOT_CREDENTIAL, _PATH)
        yield Item(subject, Reason.NOT_ROTATED, last_error=error, detail="another access key may still exist")


async def _inspect_deletion(_context: AttentionContext, view: StorageView, entry: str) -> AsyncIterator[Item]:
    if failure := await read_failure(view, entry, USERS):
        user, error = failure
        yield Item(Subject.singleton(Kind.EXTERNAL_ACCOUNT, _PATH), Reason.NOT_REVOKED, last_error=error, detail=user)


CHECKS = RecordCheck(_PATH, _inspect_root), RecordCheck(f"{DUE}/", _inspect_deletion)
