"""What a version of a key may be used for, and when. Pure.

A version without attributes, as most are, may be used for everything at any time.
"""

from __future__ import annotations

from collections.abc import Mapping
from datetime import UTC, datetime, timedelta
from typing import Any

import msgspec

from holdfast.core.plugin.fields import Boolean, Field, Integer, Texts
from holdfast.core.plugin.forms import Metadata
from holdfast.proto.errors import FailedPrecondition

ENCRYPT, DECRYPT, SIGN, VERIFY, WRAP, UNWRAP = "encrypt", "decrypt", "sign", "verify", "wrap", "unwrap"
OPERATIONS = (ENCRYPT, DECRYPT, SIGN, VERIFY, WRAP, UNWRAP)
_ON_WHAT_IS_THERE = (DECRYPT, VERIFY, UNWRAP)
"""Possible before and after a version's time: what was encrypted and signed outlives it."""

_LATEST_UNIX_S = 253_402_300_799  # the year 9999

MEMBERS: Mapping[str, Field] = {
    "enabled": Boolean("Whether the version can be used."),
    "not_before": Integer("From when it encrypts and signs, in Unix seconds; 0 for always.", maximum=_LATEST_UNIX_S),
    "expires": Integer("Until when, in Unix seconds; 0 for always.", maximum=_LATEST_UNIX_S),
    "operations": Texts("What it may be used for; everything by default.", choices=OPERATIONS),
    "tags": Metadata("Notes of its owner's.", count_max=15, key_bytes_max=512, value_bytes_max=512),
}


class Attributes(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """operations: () for all. updated: when these were last changed."""

    enabled: bool = True
    not_before: datetime | None = None
    expires: datetime | None = None
    operations: tuple[str, ...] = ()
    tags: dict[str, str] = {}
    updated: datetime | None = None

    def check(self, operation: str, now: datetime) -> None:
        """Raise FailedPrecondition unless the version may be used so now."""
        if not self.enabled:
            raise FailedPrecondition("this version of the key is disabled: enable it, or use another")
        if self.operations and operation not in self.operations:
            raise FailedPrecondition(f"this version of the key may not be used to {operation}: see its operations")
        if operation in _ON_WHAT_IS_THERE:
            return
        if self.not_before and now < self.not_before:
            raise FailedPrecondition("the time of this version of the key has not come yet: see its not_before")
        if self.expires and now >= self.expires:
            raise FailedPrecondition("this version of the key has expired: rotate the key, or prolong the version")

    def changed(self, given: Mapping[str, Any], now: datetime) -> Attributes:
        """With the members that a request sends (`MEMBERS`)."""
        return msgspec.structs.replace(
            self,
            enabled=self.enabled if given["enabled"] is None else given["enabled"],
            not_before=_moment(given["not_before"], self.not_before),
            expires=_moment(given["expires"], self.expires),
            operations=given["operations"] or self.operations,
            tags=self.tags if given["tags"] is None else given["tags"],
            updated=now,
        )

    def followed(self, created: datetime, ttl_s: int) -> Attributes:
        """Those of the next version, which has its own time."""
        expires = created + timedelta(seconds=ttl_s) if ttl_s else None
        return Attributes(expires=expires, operations=self.operations, tags=self.tags)


def unix_s(moment: datetime | None) -> int | None:
    """A moment as requests have it."""
    return None if moment is None else int(moment.timestamp())


def _moment(given: int | None, otherwise: datetime | None) -> datetime | None:
    if given is None:
        return otherwise
    return datetime.fromtimestamp(given, UTC) if given else None
