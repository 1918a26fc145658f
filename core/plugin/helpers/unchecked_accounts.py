"""Limits the renewal of a token whose account the auth method cannot check with its provider.

The method marks such a login with `mark_unchecked`. The token records the first of a series of marks in its
`renewal_data`, and a renewal that has checked the account ends the series.
"""

from collections.abc import Mapping
from datetime import datetime

import msgspec

from holdfast.core.outbound.fallbacks import FALLBACK_S_MAX
from holdfast.core.request import Login
from holdfast.proto.errors import FailedPrecondition

UNCHECKED_SINCE = ":unchecked_since"
"""The key of the mark in `Login.known`. Its value is a Unix time."""

RENEWABLE_UNTIL = ":renewable_until"
"""The key of the Unix time beyond which the latest renewal may not extend the token, if that renewal was marked."""

WITHOUT_LOOKUP = ":without_lookup"
"""The key in a renewal's `Login.known` that `mark_without_lookup` adds."""

FIRST_RELEASE = (0, 10)
"""Earlier releases marked no login, so their tokens without a lookup count from the upgrade to this one."""


def mark_unchecked(login: Login, now: datetime) -> Login:
    """Return a login or renewal whose account the provider has not confirmed, or will not be able to confirm."""
    return msgspec.structs.replace(login, known={**login.known, UNCHECKED_SINCE: str(int(now.timestamp()))})


def mark_without_lookup(renewal: Login, now: datetime) -> Login:
    """Return a renewal that is unchecked because of the configuration, and not because of an outage."""
    return mark_unchecked(msgspec.structs.replace(renewal, known={**renewal.known, WITHOUT_LOOKUP: "true"}), now)


def apply_limit(
    renewal_data: Mapping[str, str], renewal: Login, now: datetime, expires: datetime | None
) -> dict[str, str]:
    """Return a token's `renewal_data` after a renewal. Raises FailedPrecondition if it has been unchecked for too long.

    expires: the token's expiry before the renewal, which the limit does not shorten.
    """
    others = {name: value for name, value in renewal_data.items() if name not in (UNCHECKED_SINCE, RENEWABLE_UNTIL)}
    if UNCHECKED_SINCE not in renewal.known:
        return others
    since = renewal_data.get(UNCHECKED_SINCE, renewal.known[UNCHECKED_SINCE])
    limit_s = renewal.max_ttl_s or renewal.explicit_max_ttl_s or FALLBACK_S_MAX
    if int(since) + limit_s <= now.timestamp():
        raise FailedPrecondition(
            f"the token's account has not been confirmed by its provider for {limit_s} s: log in again"
        )
    until = max(int(since) + limit_s, 0 if expires is None else int(expires.timestamp()))
    return {**others, UNCHECKED_SINCE: since, RENEWABLE_UNTIL: str(until)}
