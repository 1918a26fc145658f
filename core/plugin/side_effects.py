"""External side effects: how a request changes a system outside the transaction, such as a database's users.

A handler may run more than once, so it must not change external systems. Instead it stores its intent and returns
`Response(act=SideEffect(...))`. The leader then runs these steps once:

1. It commits the intent: the handler's writes and the requested lease. That lease expires within CONFIRMED_S, and its
revocation calls the engine's `revoke`, whether or not the side effect ran.
2. It calls `SideEffect.do`, with a deadline that counts from the intent.
3. In one write, `SideEffect.record` stores the result and the lease gets its real TTL. The client gets the response.

After a crash at any point, everything that was created therefore has a lease. Put the external object's name in
`NewLease.private`, so that `revoke` knows what may exist. An intent without a lease is an obligation
(`obligations.py`), or a record with which the engine's periodic task completes an idempotent side effect.

*Late side effects.* A node that was suspended during a side effect resumes it later, possibly after another node has
undone it. A side effect must therefore not take effect later than LATE_S after its intent: it checks its `Deadline`
before each step, and sets a timeout in the external system. An unconfirmed lease is revoked a second time after LATE_S.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from datetime import datetime
from typing import Any

from holdfast.common.tasks import shield
from holdfast.core.deadline import Deadline
from holdfast.core.outbound.threads import run_in_thread
from holdfast.core.request import SideEffect
from holdfast.proto.errors import HoldfastError

__all__ = [
    "CONFIRMED_S",
    "LATE_S",
    "SIDE_EFFECT_S",
    "Deadline",
    "LoginRejected",
    "NothingDone",
    "OptionalSideEffect",
    "SideEffect",
    "SideEffectContext",
    "StepEnded",
    "SteppedSideEffect",
    "Threads",
    "attempt_all",
    "in_order",
]


SIDE_EFFECT_S = 15.0
"""The timeout of a side effect, in seconds."""

CONFIRMED_S = 30
"""The provisional TTL of a lease until its credential is known to exist in the external system, in seconds."""

LATE_S = 60
"""The latest time at which a change to an external system may take effect, in seconds after its intent is stored.

It is SIDE_EFFECT_S, the same again for the external system to drop a silent node, and a margin for
clock skew.
"""


@dataclass(frozen=True)
class SideEffectContext:
    """The argument of `SideEffect.do`.

    until: the deadline. Check it immediately before each external call.
    lease_expires_at: when the response's lease expires unless it is renewed.
    """

    until: Deadline
    lease_expires_at: datetime | None = None


class OptionalSideEffect(SideEffect, frozen=True, kw_only=True):
    """Does early what the request has also queued. A cluster that changes no external system omits it."""


class SteppedSideEffect(SideEffect, frozen=True, kw_only=True):
    """A side effect without a lease that may need several deadlines. `do` raises StepEnded to be called again."""

    checkpoint: Callable[[Any, datetime], Awaitable[None]]
    """Takes the view and the time, and renews the intent before each further step. May be called more than once."""


class NothingDone(Exception):
    """Raised by a side effect that certainly changed nothing, for example because it could not connect.

    The lease is deleted without calling `revoke`, and `SideEffect.forget` is called. error: the error for the client.
    """

    def __init__(self, error: HoldfastError) -> None:
        super().__init__(error.reason)
        self.error = error


class StepEnded(NothingDone):
    """No call is in flight, and work remains. If the request has no time left, it ends as with NothingDone."""


class LoginRejected(NothingDone):
    """The external system has checked the username and password, and rejected them."""


def in_order(*steps: Callable[[], object]) -> None:
    """Run the steps of a change to an external system in order.

    Only the first step may raise NothingDone (nothing was changed). From a later step, the error that it wraps is
    raised instead.
    """
    for number, step in enumerate(steps):
        try:
            step()
        except NothingDone as nothing:
            if number:
                raise nothing.error from None
            raise


def attempt_all(steps: Iterable[Callable[[], object]]) -> None:
    """Run every step of a revocation, even after a step has failed, and then raise the first error."""
    errors = []
    for step in steps:
        try:
            step()
        except NothingDone as nothing:
            errors.append(nothing.error)
        except HoldfastError as error:
            errors.append(error)
    if errors:
        raise errors[0]


class Threads:
    """Runs the calls of a blocking library in the node's outbound threads, within the limits of the calling mount.

    A call continues if its caller is cancelled, so it must enforce its own deadline.
    name, threads_max: for a library that needs a private pool of this size instead. All its mounts then share it.
    """

    def __init__(self, name: str = "", threads_max: int | None = None) -> None:
        self._pool = None if threads_max is None else ThreadPoolExecutor(threads_max, name)

    async def __call__[T](self, function: Callable[..., T], /, *args: Any) -> T:
        """Run a function in a thread and return its result. Raises Overloaded if none becomes free in time."""
        if self._pool is None:
            return await run_in_thread(function, *args)
        return await shield(asyncio.get_running_loop().run_in_executor(self._pool, function, *args))

    async def undo[T](self, function: Callable[..., T], /, *args: Any) -> T:
        """Run a function that undoes a side effect at revocation. It receives a deadline as its last argument."""
        try:
            return await self(function, *args, Deadline(SIDE_EFFECT_S))
        except NothingDone as nothing:
            raise nothing.error from None
