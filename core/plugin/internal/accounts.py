"""Lets an auth method tell a login's user or role from a later one with the same name, as its `account_of_login`."""

from __future__ import annotations

from dataclasses import dataclass
from datetime import UTC, datetime

import msgspec

UNDATED = datetime.fromtimestamp(0, UTC)
"""The creation time of an account that was imported, or created below feature level 8."""

CreationTime = datetime | msgspec.UnsetType
"""The type of a record's field `account_created`, which is stored from feature level 8."""


@dataclass(frozen=True, kw_only=True)
class Account:
    """The user or role that a login names, as it is stored now."""

    created: datetime | None
    """None if there is none."""
    is_optional: bool = False
    """Whether a login works without it, because it only assigns policies to a provider's user."""
    alias: str = ""
    """The alias that its logins get, if that is one of its settings."""
