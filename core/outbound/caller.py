"""For whom the current task or thread calls other servers, and until when.

This is a context variable, because it has to pass through the functions of plugins and of their libraries.
"""

import math
import time
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from contextvars import ContextVar
from typing import NamedTuple

from holdfast.core.fairness.queue import NODE, Tenant
from holdfast.core.outbound.lanes import LaneKey
from holdfast.core.outbound.resources import Resources, resources


class Caller(NamedTuple):
    """The origin of outbound calls."""

    resources: Resources | None = None
    """None outside a node, where calls have no breaker and no connection pool."""
    mount_uuid: str = ""
    tenant: Tenant = NODE
    expires_s: float = math.inf
    """The deadline, on the monotonic clock."""
    is_revocation: bool = False
    """Revocations have their own lanes, so requests for new credentials cannot delay them."""
    lane: str = ""

    @property
    def lane_key(self) -> LaneKey:
        """Selects the concurrency limit and the breakers."""
        return LaneKey(self.mount_uuid, self.lane, self.is_revocation)

    @property
    def mount_path(self) -> str:
        """The mount's path, including its namespace."""
        return self.tenant.namespace + self.tenant.mount

    def remaining_s(self) -> float:
        """Return the time until the deadline, which is negative afterwards."""
        return self.expires_s - time.monotonic()


_NOBODY = Caller()
_CALLER = ContextVar("outbound_caller", default=_NOBODY)


def current_caller() -> Caller:
    """Return the caller of this task or thread."""
    return _CALLER.get()


def calling_for(
    mount_uuid: str, tenant: Tenant, timeout_s: float = math.inf, *, is_revocation: bool = False
) -> AbstractContextManager[None]:
    """Attribute the calls in a `with` block to a mount. The core does this wherever a plugin may call out."""
    return _as_caller(Caller(resources(), mount_uuid, tenant, time.monotonic() + timeout_s, is_revocation))


def in_lane(name: str) -> AbstractContextManager[None]:
    """Give the calls in a `with` block their own limit and breakers, for a mount that has unrelated destinations."""
    return _as_caller(current_caller()._replace(lane=name))


@contextmanager
def _as_caller(caller: Caller) -> Iterator[None]:
    previous = _CALLER.get()
    _CALLER.set(caller)
    try:
        yield
    finally:
        if _CALLER.get() is caller:  # the garbage collector closes an abandoned coroutine in another context
            _CALLER.set(previous)
