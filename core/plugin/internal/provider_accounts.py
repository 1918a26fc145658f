"""Tells a provider's account from a later one with the same name, by the ID that the provider gives it.

A login reports its account in `Login.known`. The core keeps it on the alias (`core/logins/succession.py`), in the
token (`core/tokens/renewal.py`) and in a removal (`core/identity/removed_people.py`).

IDs can be hidden, and an import can replace them all. Two accounts are therefore different only if both have an ID
from the same source. In every other case the name decides.
"""

from collections.abc import Mapping
from datetime import datetime

import msgspec

from holdfast.storage.redacted import Redacted

PROVIDER_ACCOUNT = ":provider_account"
"""The key in `Login.known`, and so in a token's `renewal_data`."""


class ProviderAccount(Redacted, frozen=True, kw_only=True):
    """An account at a directory or at GitHub."""

    id: str
    source: str
    """Changes if the provider's IDs are replaced as a whole, or are read in another form."""

    def is_other_than(self, other: ProviderAccount | None) -> bool:
        """Return whether two accounts are known to be different."""
        return other is not None and self.source == other.source and self.id != other.id


class ReportedAccount(Redacted, frozen=True, kw_only=True):
    """What a provider says about the account of a login. Times are in Unix seconds, and None if it shows none."""

    account: ProviderAccount
    is_permanent: bool = False
    """Whether the provider never gives an account another ID."""
    created: float | None = None
    oldest_peer_created: float | None = None
    """When the oldest of a sample of the provider's other users was created."""

    def is_newcomer(self, removed: ProviderAccount | None, removal_time: datetime) -> bool:
        """Return whether this account cannot be a removed one under a new ID.

        A directory's entry must be newer than the removal, or it may be the one that the operator meant. Another user
        must be older than the removal, or all users may have been imported again.
        """
        if not self.account.is_other_than(removed):
            return False
        if self.created is None or self.oldest_peer_created is None:
            return self.is_permanent
        return self.oldest_peer_created <= removal_time.timestamp() <= self.created


def account_fact(reported: ReportedAccount | None) -> dict[str, str]:
    """Return what a login adds to `Login.known`."""
    return {} if reported is None else {PROVIDER_ACCOUNT: msgspec.json.encode(reported).decode()}


def reported_account(known: Mapping[str, str]) -> ReportedAccount | None:
    """Return the account that logged in. known: `Login.known`, or a token's `renewal_data`."""
    return msgspec.json.decode(known[PROVIDER_ACCOUNT], type=ReportedAccount) if PROVIDER_ACCOUNT in known else None
