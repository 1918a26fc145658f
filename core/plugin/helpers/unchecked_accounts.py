"""Limits the renewal of a token whose account the auth method cannot check with its provider.

The method marks such a login with `mark_unchecked`. The token records the first of a series of marks in its
`renewal_data`, and a renewal that has checked the account ends the series.
"""

from collections.abc import Mapping
from datetime import datetime

import msgspec

from holdfast.core.outbound.fallbacks import FALLBACK_S_MAX
from holdfast.core.request import Login

UNCHECKED_SINCE = ":unchecked_since"
"""The key of the mark in `Login.known`. Its value is a Unix time."""


def mark_unchecked(login: Login, now: datetime) -> Login:
    """Return a login or renewal whose account the provider has not confirmed, or will not be able to confirm."""
    return msgspec.structs.replace(login, known={**login.known, UNCHECKED_SINCE: str(int(now.timestamp()))})


def with_latest_mark(renewal_data: Mapping[str, str], renewal: Login) -> dict[str, str]:
    """Return a token's `renewal_data` after a renewal."""
    if UNCHECKED_SINCE in renewal.known:
        return {UNCHECKED_SINCE: renewal.known[UNCHECKED_SINCE], **renewal_data}
    return {name: value for name, value in renewal_data.items() if name != UNCHECKED_SINCE}


def find_deadline(renewal_data: Mapping[str, str], renewal: Login) -> int | None:
    """Return the Unix time beyond which no renewal extends a token, or None if its account has been checked."""
    if UNCHECKED_SINCE not in renewal_data:
        return None
    return int(renewal_data[UNCHECKED_SINCE]) + (renewal.max_ttl_s or renewal.explicit_max_ttl_s or FALLBACK_S_MAX)
