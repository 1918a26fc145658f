"""Finishes the queued deletions before an unmount: a replaced root key, and revoked users that IAM did not find."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Mapping
from contextlib import suppress

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.helpers.due_index import DUE, SLOT_S, due_at
from holdfast.core.plugin.pending_deletions import DeletionContext, PendingDeletions
from holdfast.core.plugin.records import find
from holdfast.core.plugin.side_effects import Threads
from holdfast.core.plugin.walking import scan_tree
from holdfast.engines.aws.client import AwsClient
from holdfast.engines.aws.records import CONFIG, ROOT, USERS, RootConfig, load_root
from holdfast.engines.aws.rotate_root import RootKey

_ROOT_PATH = f"{CONFIG}/{ROOT}"
"""Also names the root key's deletion. The others have the names of IAM users, which contain no slash."""


def declare_deletions(cloud: AwsClient, threads: Threads, root_key: RootKey) -> PendingDeletions:
    """Return the engine's hook."""

    async def finish(context: DeletionContext, view: StorageView, name: str) -> None:
        if name == _ROOT_PATH:
            await root_key.finish(context, view)
            return
        moments = (await _queued_users(view)).get(name)
        if not moments:
            return
        root = await load_root(view, vault_mode=context.vault_mode)
        if not await threads.undo(cloud.remove_user, root, name):
            context.check_absence_is_final(max(moments))
        for moment in moments:
            view.delete(due_at(moment, USERS, name))

    return PendingDeletions(find=_describe_deletions, finish=finish)


async def _describe_deletions(view: StorageView) -> Mapping[str, str]:
    descriptions = {name: f"the IAM user {name}" for name in await _queued_users(view)}
    with suppress(BadRecord):  # an unreadable configuration must not prevent the unmount
        root = await find(view, _ROOT_PATH, RootConfig)
        if root is not None and (root.changing or root.retired):
            descriptions[_ROOT_PATH] = f"the access key {root.retired or 'of an unfinished rotation'}"
    return descriptions


async def _queued_users(view: StorageView) -> Mapping[str, list[int]]:
    """Return the Unix times at which each user's deletion is repeated."""
    moments = defaultdict[str, list[int]](list)
    # Static roles can fill too many slots for preconditions. Only revocations queue users, and they come first.
    with view.listings(checked=False):
        async for entry in scan_tree(view, DUE):
            slot, _, record = entry.partition("/")
            folder, _, name = record.partition(":")
            if folder == USERS:
                moments[name].append(int(slot) * SLOT_S)
    return moments
