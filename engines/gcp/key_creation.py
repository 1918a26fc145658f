"""Gives a service account a key: by upload, or from Google where an organization policy forbids uploads.

Google chooses the ID of a key that it creates, and keys have no labels. If its response is lost, nobody has the private
key, but nothing distinguishes it from a key that someone else created then. Such a key is reported, and not deleted.
"""

from dataclasses import dataclass, field
from datetime import datetime

from holdfast.core.plugin import StorageView
from holdfast.core.plugin.diagnostics import stored_records
from holdfast.core.plugin.names import scan
from holdfast.core.plugin.records import find
from holdfast.core.plugin.side_effects import LATE_S, Deadline, NothingDone, Threads
from holdfast.engines.gcp.client import ApiContext, GoogleClient, UploadForbidden
from holdfast.engines.gcp.keys import RSA_2048, certificate
from holdfast.engines.gcp.records import (
    CONFIG,
    CONSISTENT_AFTER_S,
    KEY_IDS,
    ROLESETS,
    STATIC,
    Account,
    Config,
    PendingDeletion,
)

_SKEW_S = 30
"""How far the node's clock may be ahead of Google's."""


@dataclass(frozen=True)
class AccountKey:
    """A key of a service account. expiry: when Google ends a key that it created, in RFC 3339."""

    id: str = ""
    private_key: str = field(default="", repr=False)
    expiry: str | None = None


@dataclass(frozen=True)
class KeySource:
    """Adds the keys of one request."""

    google: GoogleClient
    api_context: ApiContext
    algorithm: str = RSA_2048

    def add(self, email: str, private_key: str, not_after: datetime, until: Deadline) -> AccountKey:
        """Upload a key's certificate, or else let Google create another key. Blocks."""
        public = certificate(private_key, self.api_context.now, not_after)
        try:
            return AccountKey(self.google.add_key(self.api_context, email, public, until), private_key)
        except NothingDone as failure:
            if not isinstance(failure.error, UploadForbidden):
                raise
        credentials, expiry = self.google.create_key(self.api_context, email, self.algorithm, until)
        return AccountKey(credentials.private_key_id, credentials.private_key, expiry)


async def describe_lost_keys(
    google: GoogleClient, threads: Threads, api_context: ApiContext, view: StorageView, deletion: PendingDeletion
) -> str:
    """Describe the keys that Google may have created in place of one that was not found, or return ""."""
    if deletion.key_id or api_context.now.timestamp() < deletion.search_until:
        return ""
    requested_at = deletion.search_until - CONSISTENT_AFTER_S
    created = await threads.undo(google.created_keys, api_context, deletion.email)
    candidates = {key_id for key_id, at in created.items() if -_SKEW_S <= at - requested_at <= LATE_S}
    unknown = candidates - await _known_key_ids(view) if candidates else ()
    if not unknown:
        return ""
    return f"the key {' or '.join(sorted(unknown))} of {deletion.email}, which an interrupted request may have created"


async def _known_key_ids(view: StorageView) -> set[str]:
    known = {(await view.get(f"{KEY_IDS}/{name}") or b"").decode() async for name in scan(view, KEY_IDS)}
    for folder in (ROLESETS, STATIC):
        known |= {account.private_key_id async for _, account in stored_records(view, folder, Account)}
    if config := await find(view, CONFIG, Config):
        known.add(config.credentials.private_key_id)
    return known
