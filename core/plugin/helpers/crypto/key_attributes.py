"""The attributes that restrict a key version's operations and validity period.

Most versions have no attributes, and can be used for any operation at any time.
"""

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from holdfast.core.plugin import IfEmpty
from holdfast.core.plugin.fields import Boolean, Field, Integer, Texts
from holdfast.core.plugin.forms import Metadata
from holdfast.core.plugin.presentation import Format
from holdfast.proto.errors import FailedPrecondition

ENCRYPT, DECRYPT, SIGN, VERIFY, WRAP, UNWRAP = "encrypt", "decrypt", "sign", "verify", "wrap", "unwrap"
OPERATIONS = (ENCRYPT, DECRYPT, SIGN, VERIFY, WRAP, UNWRAP)
_ALWAYS_ALLOWED = (DECRYPT, VERIFY, UNWRAP)
"""The operations allowed outside a key version's validity period, because ciphertexts and signatures outlive it."""

_LATEST_UNIX_S = 253_402_300_799  # the year 9999

MEMBERS: Mapping[str, Field] = {
    "enabled": Boolean("Whether the key version can be used."),
    "not_before": Integer(
        "Unix time from which the version can encrypt and sign; 0 for no restriction.",
        maximum=_LATEST_UNIX_S,
        value_format=Format.UNIX_TIME,
    ),
    "expires": Integer(
        "Unix time after which the version can no longer encrypt or sign; 0 for no expiration.",
        maximum=_LATEST_UNIX_S,
        value_format=Format.UNIX_TIME,
    ),
    "operations": Texts(
        "Operations that the version may be used for. Defaults to all.", choices=OPERATIONS, if_empty=IfEmpty.EVERYTHING
    ),
    "tags": Metadata("Custom tags, as string key-value pairs.", count_max=15, key_bytes_max=512, value_bytes_max=512),
}


class Attributes(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The attributes of a key version. operations: () for all. updated: the time of the last change."""

    enabled: bool = True
    not_before: datetime | None = None
    expires: datetime | None = None
    operations: tuple[str, ...] = ()
    tags: dict[str, str] = {}
    updated: datetime | None = None

    def check(self, operation: str, now: datetime) -> None:
        """Raise FailedPrecondition unless the version may be used for this operation now."""
        if not self.enabled:
            raise FailedPrecondition("this version of the key is disabled: enable it, or use another")
        if self.operations and operation not in self.operations:
            raise FailedPrecondition(f"this version of the key may not be used to {operation}: see its operations")
        if operation in _ALWAYS_ALLOWED:
            return
        if self.not_before and now < self.not_before:
            raise FailedPrecondition("this version of the key is not valid yet: see its not_before")
        if self.expires and now >= self.expires:
            raise FailedPrecondition(
                "this version of the key has expired: rotate the key, or extend the version's expiration"
            )

    def changed(self, value: Mapping[str, Any], now: datetime) -> Attributes:
        """Return the attributes updated from a request's parameters (`MEMBERS`)."""
        return msgspec.structs.replace(
            self,
            enabled=self.enabled if value["enabled"] is None else value["enabled"],
            not_before=_parse_time(value["not_before"], self.not_before),
            expires=_parse_time(value["expires"], self.expires),
            operations=value["operations"] or self.operations,
            tags=self.tags if value["tags"] is None else value["tags"],
            updated=now,
        )

    def followed(self, created: datetime, ttl_s: int) -> Attributes:
        """Return the attributes for the next key version, which expires `ttl_s` seconds after `created` (0: never)."""
        expires = created + timedelta(seconds=ttl_s) if ttl_s else None
        return Attributes(expires=expires, operations=self.operations, tags=self.tags)


def unix_s(moment: datetime | None) -> int | None:
    """Convert a datetime to Unix seconds; None stays None."""
    return None if moment is None else int(moment.timestamp())


def _parse_time(value: int | None, otherwise: datetime | None) -> datetime | None:
    if value is None:
        return otherwise
    return datetime.fromtimestamp(value, UTC) if value else None
