"""Lets the KV engine tell an access review about a secret, without its value."""

from datetime import datetime
from typing import NamedTuple


class SecretFacts(NamedTuple):
    """What a review shows of a secret's metadata."""

    created: datetime
    """When the secret was first at this path."""
    changed: datetime
    """When its value was last written."""
    has_restriction: bool
    """It may have a `Restriction`."""
