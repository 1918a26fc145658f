"""Performs scheduled deletions of service accounts, keys and IAM bindings.

Google's IAM is eventually consistent, so a resource that is not found is looked for again until it must have
propagated. Roles that a stored static account names are never revoked.
"""

import asyncio
from collections import deque
from contextlib import suppress
from functools import partial

import msgspec

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.diagnostics import stored_records
from holdfast.core.plugin.records import save
from holdfast.core.plugin.removals import Removal, RemovalWaits, using_root_key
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
from holdfast.engines.gcp.key_creation import describe_lost_keys
from holdfast.engines.gcp.keys import fingerprint
from holdfast.engines.gcp.obligations import (
    OBLIGATIONS,
    pending_deletions,
    schedule_deletion,
    to_deletion,
)
from holdfast.engines.gcp.records import (
    CONFIG,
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
            if identity in self._confirmed.copy() and (obligation := await OBLIGATIONS.load(view, name)):
                remaining = msgspec.structs.replace(deletion, key="", key_id="")
                await schedule_deletion(view, name, remaining, obligation.due)

        return OptionalSideEffect(do=do, record=record)

    async def remove(self, removal: Removal, view: StorageView) -> None:
        """Implement `Removals.remove`."""
        deletion = to_deletion(removal.obligation)
        stored = config = await load_config(view, allows_node=True)
        if config.previous is not None and deletion.key == fingerprint(config.previous.private_key):
            config = msgspec.structs.replace(config, previous=None)  # so it is deleted only once its successor works
        api_context = config.api_context(removal.now)
        try:
            with using_root_key(is_new=config.previous is None and removal.now.timestamp() < config.propagated_at):
                await self._end_access(api_context, view, removal, deletion)
        finally:
            removal.was_found = _identify(api_context, removal.name, deletion) in self._confirmed.copy()
        removal.was_found = removal.was_found or await self._ends_with_account(api_context, view, deletion)
        if not (removal.was_found or deletion.whole):
            removal.left_in_place = await describe_lost_keys(self._google, self._threads, api_context, view, deletion)
        if config != stored and removal.removed_mount:
            save(view, CONFIG, config)

    async def _end_access(
        self, api_context: ApiContext, view: StorageView, removal: Removal, deletion: PendingDeletion
    ) -> None:
        """Like `_attempt`, but a removed mount gives up a deleted account's bindings if Google denies access."""
        try:
            await self._attempt(api_context, view, removal.name, deletion)
        except FailedPrecondition as error:
            if not (deletion.whole and removal.removed_mount):
                raise
            await self._attempt(api_context, view, removal.name, msgspec.structs.replace(deletion, bindings=""))
            removal.left_in_place = f"the bindings of the deleted service account {deletion.email}: {error.message}"

    async def _ends_with_account(self, api_context: ApiContext, view: StorageView, deletion: PendingDeletion) -> bool:
        """Return whether this is the deletion of a key whose whole account was deleted, or is queued for that."""
        if deletion.whole:
            return False
        if any(other.whole for other in await pending_deletions(view, deletion.email)):
            return True
        return (api_context.endpoint, deletion.email, _ACCOUNT) in self._confirmed.copy()

    async def _attempt(self, api_context: ApiContext, view: StorageView, name: str, deletion: PendingDeletion) -> None:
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
        if revoked != unused:
            raise RemovalWaits("a write of a static account may still need these roles: wait a minute")

    def _delete(self, api_context: ApiContext, deletion: PendingDeletion, until: Deadline) -> bool:
        """Delete the account or key, if the deletion has one. Return False if Google does not find it."""
        if deletion.whole:
            return self._google.remove_account(api_context, deletion.email, until)
        if deletion.key:
            return self._google.remove_key(api_context, deletion.email, deletion.key, deletion.key_id, until)
        return True


def _identify(api_context: ApiContext, name: str, deletion: PendingDeletion) -> tuple[str, str, str]:
    return api_context.endpoint, deletion.email, _ACCOUNT if deletion.whole else name


async def _bindings_in_use(view: StorageView, deletion: PendingDeletion, now: float) -> tuple[str, str]:
    """Return the IAM bindings that must survive a cleanup of a service account.

    These are the bindings that stored static accounts, or writes still in progress, give to that service account.
    """
    if deletion.whole or not deletion.bindings:
        return "", ""
    email = deletion.email.lower()
    stored = [
        account.bindings async for _, account in stored_records(view, STATIC, Account) if account.email.lower() == email
    ]
    being_written = [other.bindings for other in await pending_deletions(view, email) if now < other.writing_until]
    return "\n".join(stored), "\n".join(being_written)
