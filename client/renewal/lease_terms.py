"""When a lease is renewed, and when it needs a successor."""

import logging
import math
from collections.abc import Callable
from dataclasses import replace
from typing import TYPE_CHECKING

from holdfast.client.logical_response import LogicalResponse
from holdfast.client.renewal.schedule import RENEW_AT, TRANSIENT_ERRORS, Value
from holdfast.proto.errors import ENGINE_FAILURE, HoldfastError, Unavailable

if TYPE_CHECKING:
    from holdfast.client.api import Logical

_ENGINE_OUTAGES = ("TimeoutError", *(kind.reason for kind in TRANSIENT_ERRORS))


def schedule_lease[T](content: T, response: LogicalResponse, now_s: float, replace_at: float) -> Value[T]:
    """Return the deadlines of a new lease. One that cannot be renewed is due after `replace_at` of its TTL."""
    ttl_s = response.lease_duration_s or math.inf
    due_s = now_s + ttl_s * (RENEW_AT if response.renewable else replace_at)
    return Value(content=content, due_s=due_s, expires_s=now_s + ttl_s, is_renewable=response.renewable)


def renew_lease[T](
    logical: Logical, value: Value[T], lease_id: str, ttl_s: int, clock: Callable[[], float], log: logging.Logger
) -> Value[T]:
    """Renew a lease. One that gets less than half of `ttl_s` is due to be replaced. Raises transient errors."""
    ending = replace(value, due_s=-math.inf, is_renewable=False)
    try:
        granted_s = logical.write("sys/leases/renew", {"lease_id": lease_id, "increment": ttl_s}).lease_duration_s
    except TRANSIENT_ERRORS:
        raise
    except HoldfastError as error:
        if error.details.get(ENGINE_FAILURE) in _ENGINE_OUTAGES:
            raise Unavailable(error.message) from None
        log.info("a lease was not renewed, so its secret is read again: %s", error.message)
        return ending if ENGINE_FAILURE in error.details else replace(ending, expires_s=-math.inf)
    now_s = clock()
    if granted_s < ttl_s / 2:
        return replace(ending, expires_s=now_s + granted_s)
    return replace(value, due_s=now_s + granted_s * RENEW_AT, expires_s=now_s + granted_s)
