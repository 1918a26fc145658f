"""Parameter types and names that the import paths of tokens, identities and auth methods share."""

import json
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from typing import Any

from holdfast.core.plugin import Integer
from holdfast.core.plugin.forms import Metadata

IMPORTED = ":imported"
"""A key in the `Login.known` data of a token that Vault issued. Such a token lacks facts that only Holdfast records."""

IMPORTED_GROUPS = ":imported_groups"
"""The key under which a token that Vault issued has the groups that reproduce its policies, as a JSON list.

The names are inferred, because Vault does not record a login's groups. They must not set identity group memberships.
"""

_RECORD_BYTES_MAX = 256 * 1024


def imported_groups(renewal_data: Mapping[str, str]) -> tuple[str, ...] | None:
    """Return the inferred groups of a token that Vault issued, or None for a token that Holdfast issued."""
    return tuple(json.loads(renewal_data[IMPORTED_GROUPS])) if IMPORTED_GROUPS in renewal_data else None


@dataclass(frozen=True, kw_only=True)
class UnixTime(Integer):
    """A time in Unix seconds, parsed to a datetime in UTC; None if omitted."""

    maximum: int = 253_402_300_799  # the end of the year 9999

    def read(self, value: Any, name: str) -> Any:
        return datetime.fromtimestamp(super().read(value, name), UTC)


@dataclass(frozen=True, kw_only=True)
class ImportedMetadata(Metadata):
    """A map of strings with wide limits, because Vault does not limit the metadata of tokens or secret IDs."""

    count_max: int = 4096
    bytes_max: int = _RECORD_BYTES_MAX
    value_bytes_max: int = _RECORD_BYTES_MAX
