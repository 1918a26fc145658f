"""Performs scheduled deletions of service accounts, keys and IAM bindings.

Google's IAM is eventually consistent, so a resource that is not found is looked for again until it must have
propagated. Roles that a stored static account names are never revoked.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Mapping
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import msgspec

from holdfast.core.plugin import StorageView, legacy_markers
from holdfast.core.plugin.bad_records import BadRecord
from holdfast.core.plugin.diagnostics import stored_records
from holdfast.core.plugin.helpers.due_index import AGAIN_S, due_at, succeeds
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.pending_deletions import DeletionContext, using_root_key
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.side_effects import (
    SIDE_EFFECT_S,
    Deadline,
    NothingDone,
    OptionalSideEffect,
    SideEffectContext,
    Threads,
    attempt_all,
)
from holdfast.engines.gcp import bindings
from holdfast.engines.gcp.client import ApiContext, GoogleClient
from holdfast.engines.gcp.keys import fingerprint
from holdfast.engines.gcp.records import (
    CONFIG,
    DOOMED,
    STATIC,
    Account,
    PendingDeletion,
    load_config,
)
from holdfast.proto.errors import FailedPrecondition, Overloaded, Unavailable

_REMEMBERED_MAX = 1000

_ACCOUNT = ""
"""Takes the place of a deletion's name for a whole account, whose random address is never reused."""

_EARLY_S = 5.0
"""How long a request that succeeds without Google waits for it."""


class Cleanup:
    """Deletes the service accounts, keys and IAM bindings scheduled for deletion: when due, or before an unmount."""

    def __init__(self, google: GoogleClient, threads: Threads) -> None:
        self._google = google
        self._threads = threads
        self._confirmed = deque[tuple[str, str, str]](maxlen=_REMEMBERED_MAX)
        """The recent deletions whose account or key Google has deleted, so that a repetition need not wait for it."""

    async def run_step(self, context: PeriodicContext, view: StorageView, name: str) -> None:
        """Perform one deletion, and schedule it again if it may be incomplete."""
        deletion = await find(view, f"{DOOMED}/{name}", PendingDeletion)
        if deletion is None:
            return

        async def remove() -> None:
            now = context.now.timestamp()
            api_context = (await load_config(view, allows_node=True)).api_context(context.now)
            outcome = await self._attempt(api_context, view, name, deletion)
            if outcome.is_held_by_write or (not outcome.was_found and now < deletion.search_until):
                view.put(due_at(now + AGAIN_S, DOOMED, name), b"")
            else:
                view.delete(f"{DOOMED}/{name}")

        await succeeds(remove(), context, view, DOOMED, name, failure="removal_failed")

    def delete_key_early(self, api_context: ApiContext, name: str, deletion: PendingDeletion) -> OptionalSideEffect:
        """Try to delete a static account's key before the response. After a failure, the deletion remains queued.

        The client may delete the service account next, and a missing key would then look like one that is propagating.
        """
        identity = _identify(api_context, name, deletion)

        async def do(_context: SideEffectContext) -> None:
            with suppress(NothingDone, FailedPrecondition, Unavailable, Overloaded, TimeoutError):
                async with asyncio.timeout(_EARLY_S):
                    if await self._threads(self._delete, api_context, deletion, Deadline(_EARLY_S)):
                        self._confirmed.append(identity)

        async def record(view: StorageView) -> None:
            if identity in self._confirmed.copy() and await view.get(f"{DOOMED}/{name}") is not None:
                save(view, f"{DOOMED}/{name}", msgspec.structs.replace(deletion, key="", key_id=""))

        return OptionalSideEffect(do=do, record=record)

    async def finish(self, context: DeletionContext, view: StorageView, name: str) -> str | None:
        """Implement `PendingDeletions.finish`."""
        deletion = await find(view, f"{DOOMED}/{name}", PendingDeletion)
        if deletion is None:
            return None
        context.check_write_ended(deletion.writing_until)
        config = await load_config(view, allows_node=True)
        if config.previous is not None and deletion.key == fingerprint(config.previous.private_key):
            config = msgspec.structs.replace(config, previous=None)  # so it is deleted only once its successor works
            save(view, CONFIG, config)
        api_context = config.api_context(context.now)
        with using_root_key(is_new=config.previous is None and context.now.timestamp() < config.propagated_at):
            outcome = await self._end_access(api_context, view, name, deletion)
        if outcome.is_held_by_write:
            raise FailedPrecondition("a write of a static account may still need these roles: wait a minute")
        if not (outcome.was_found or await self._ends_with_account(api_context, view, deletion)):
            context.check_absence_is_final(deletion.search_until)
        view.delete(f"{DOOMED}/{name}")
        return outcome.warning

    async def _end_access(
        self, api_context: ApiContext, view: StorageView, name: str, deletion: PendingDeletion
    ) -> _Outcome:
        """Like `_attempt`, but only warn if Google rejects the removal of a deleted account's bindings."""
        try:
            return await self._attempt(api_context, view, name, deletion)
        except FailedPrecondition as error:
            if not deletion.whole:
                raise
            warning = f"{deletion.email} was deleted, but IAM policies may still name it: {error.message}"
        outcome = await self._attempt(api_context, view, name, msgspec.structs.replace(deletion, bindings=""))
        return outcome._replace(warning=warning)

    async def _ends_with_account(self, api_context: ApiContext, view: StorageView, deletion: PendingDeletion) -> bool:
        """Return whether this is the deletion of a key whose whole account was deleted, or is queued for that."""
        if deletion.whole:
            return False
        async for _, other in stored_records(view, DOOMED, PendingDeletion):
            if other.whole and other.email == deletion.email:
                return True
        return (api_context.endpoint, deletion.email, _ACCOUNT) in self._confirmed.copy()

    async def _attempt(
        self, api_context: ApiContext, view: StorageView, name: str, deletion: PendingDeletion
    ) -> _Outcome:
        """Delete the account or key, and revoke the IAM bindings that are not in use.

        Those in use are granted again, because an earlier attempt at this deletion may have revoked them while a
        concurrent write of a static account was granting them.
        """
        with view.listings(checked=True):  # repeats the step if a write of a static account begins meanwhile
            stored, being_written = await _bindings_in_use(view, deletion, api_context.now.timestamp())
        unused = bindings.subtract(deletion.bindings, stored)
        revoked = bindings.subtract(unused, being_written)
        retained = bindings.subtract(deletion.bindings, unused)
        until = Deadline(SIDE_EFFECT_S / 2)
        identity = _identify(api_context, name, deletion)

        def delete() -> None:
            if self._delete(api_context, deletion, until):
                self._confirmed.append(identity)

        bind = partial(self._google.bind, api_context, deletion.email)
        steps = (
            delete,
            partial(bind, bindings.read(revoked), until, given=False),
            partial(bind, bindings.read(retained), until),
        )
        await self._threads(attempt_all, steps)
        return _Outcome(was_found=identity in self._confirmed.copy(), is_held_by_write=revoked != unused)

    def _delete(self, api_context: ApiContext, deletion: PendingDeletion, until: Deadline) -> bool:
        """Delete the account or key, if the deletion has one. Return False if Google does not find it."""
        if deletion.whole:
            return self._google.remove_account(api_context, deletion.email, until)
        if deletion.key:
            return self._google.remove_key(api_context, deletion.email, deletion.key, deletion.key_id, until)
        return True


class _Outcome(NamedTuple):
    was_found: bool
    is_held_by_write: bool
    """Whether bindings remain because a write in progress names them."""
    warning: str | None = None


def _identify(api_context: ApiContext, name: str, deletion: PendingDeletion) -> tuple[str, str, str]:
    return api_context.endpoint, deletion.email, _ACCOUNT if deletion.whole else name


async def describe_deletions(view: StorageView) -> Mapping[str, str]:
    """Implement `PendingDeletions.find`."""
    descriptions = {}
    async for name in scan(view, DOOMED):
        try:
            if (deletion := await find(view, f"{DOOMED}/{name}", PendingDeletion)) is not None:
                descriptions[name] = _describe(deletion)
        except BadRecord:
            descriptions[name] = "the object of an unreadable record"
    return descriptions


def _describe(deletion: PendingDeletion) -> str:
    if deletion.whole:
        return f"the service account {deletion.email}"
    parts = sorted({role for roles in bindings.read(deletion.bindings).values() for role in roles})
    if deletion.key:
        parts.append(f"the key {deletion.key_id}" if deletion.key_id else "a key")
    return f"{', '.join(parts) or 'the bindings'} of {deletion.email}"


async def _bindings_in_use(view: StorageView, deletion: PendingDeletion, now: float) -> tuple[str, str]:
    """Return the IAM bindings that must survive a cleanup of a service account.

    These are the bindings that stored static accounts, or writes still in progress, give to that service account.
    """
    if deletion.whole or not deletion.bindings:
        return "", ""
    await legacy_markers.watch_gcp_account_writes(view)
    email = deletion.email.lower()
    stored = [
        account.bindings async for _, account in stored_records(view, STATIC, Account) if account.email.lower() == email
    ]
    being_written = [
        other.bindings
        async for _, other in stored_records(view, DOOMED, PendingDeletion)
        if other.email.lower() == email and now < other.writing_until
    ]
    return "\n".join(stored), "\n".join(being_written)
