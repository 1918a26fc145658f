"""Performs scheduled deletions of service accounts, keys and IAM bindings.

Google's IAM is eventually consistent, so a resource that is not found is looked for again until it must have
propagated. Roles that a stored static account names are never revoked.
"""

from __future__ import annotations

from functools import partial

from holdfast.core.plugin import StorageView, legacy_markers
from holdfast.core.plugin.diagnostics import stored_records
from holdfast.core.plugin.helpers.due_index import AGAIN_S, succeeds
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, Threads, attempt_all
from holdfast.engines.gcp import bindings
from holdfast.engines.gcp.client import ApiContext, GoogleClient
from holdfast.engines.gcp.records import (
    DOOMED,
    STATIC,
    Account,
    PendingDeletion,
    load_config,
    schedule_deletion,
)


class Cleanup:
    """The periodic task that deletes the service accounts, keys and IAM bindings scheduled for deletion."""

    def __init__(self, google: GoogleClient, threads: Threads) -> None:
        self._google = google
        self._threads = threads

    async def run_step(self, context: PeriodicContext, view: StorageView, name: str) -> None:
        """Perform one deletion, and schedule it again if it may be incomplete."""
        deletion, now = await find(view, f"{DOOMED}/{name}", PendingDeletion), context.now.timestamp()
        if deletion is None:
            return
        with view.listings(checked=True):  # repeats the step if a write of a static account begins meanwhile
            stored, being_written = await _bindings_in_use(view, deletion, now)
        unused = bindings.subtract(deletion.bindings, stored)
        revoked = bindings.subtract(unused, being_written)
        retained = bindings.subtract(deletion.bindings, unused)
        found = False

        async def remove() -> None:
            nonlocal found
            api_context = (await load_config(view, allows_node=True)).api_context(context.now)
            found = await self._threads(
                self._remove, api_context, deletion, revoked, retained, Deadline(SIDE_EFFECT_S / 2)
            )

        if not await succeeds(remove(), context, view, DOOMED, name, failure="removal_failed"):
            return
        if revoked != unused or (not found and now < deletion.search_until):
            schedule_deletion(view, name, deletion, now + AGAIN_S)
        else:
            view.delete(f"{DOOMED}/{name}")

    def _remove(
        self, api_context: ApiContext, deletion: PendingDeletion, revoked: str, retained: str, until: Deadline
    ) -> bool:
        """Delete the account or key, revoke the `revoked` IAM bindings, and return whether the account or key was
        found.

        retained: the bindings that must survive. They are granted again, because an earlier attempt at this deletion
            may have revoked them while a concurrent write of a static account was granting them.
        """
        google, email, found = self._google, deletion.email, list[bool]()

        def delete() -> None:
            if deletion.whole:
                found.append(google.remove_account(api_context, email, until))
            elif deletion.key:
                found.append(google.remove_key(api_context, email, deletion.key, deletion.key_id, until))

        attempt_all(
            (
                delete,
                partial(google.bind, api_context, email, bindings.read(revoked), until, given=False),
                partial(google.bind, api_context, email, bindings.read(retained), until),
            )
        )
        return all(found)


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
