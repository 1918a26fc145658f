"""Converts the expiry that a provider returns with a credential, for `SideEffect.lifetime_s`."""

import math
from datetime import datetime


def limit_lifetime(requested_s: int, expiry: datetime | str | None, now: datetime) -> int:
    """Return the lifetime that was requested at `now`, or the time until the provider's expiry if that is shorter.

    An unreadable expiry is ignored. So is one in the past, which for a new credential means that a clock is wrong.
    """
    try:
        expires_at = datetime.fromisoformat(expiry) if isinstance(expiry, str) else expiry
        remaining_s = math.ceil((expires_at - now).total_seconds()) if expires_at else 0
    except ValueError, TypeError:
        return requested_s
    return remaining_s if 0 < remaining_s < requested_s else requested_s
