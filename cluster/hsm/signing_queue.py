"""Limits the signatures of managed keys, so that neither a flood of requests nor a hanging HSM delays other work."""

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import nullcontext

from holdfast.common.tasks import shield
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Overloaded, Unavailable

CONCURRENT_MAX = 3
"""Fewer than the worker processes, which transit keys use too."""

WAITING_MAX = 256
ANONYMOUS_WAITING_MAX = 16

SIGN_S = 8.0
"""The timeout of a signature, including its wait. It is shorter than that of a periodic task's step."""

PAUSE_S = 2.0
"""How long a failure is repeated to callers without asking the HSM. Each attempt may start a process and log in."""

_ALL_KEYS = b""


class SigningQueue:
    """Admits signatures. After a failure, it lets one at a time find out whether the problem persists."""

    def __init__(self) -> None:
        self._turns = asyncio.Semaphore(CONCURRENT_MAX)
        self._anonymous_turn = asyncio.Semaphore(1)
        self._admitted: dict[bool, set[asyncio.Task[bytes]]] = {False: set(), True: set()}
        """The waiting and running signatures, by whether they are anonymous."""
        self._completed = 0
        self._failures: dict[bytes, tuple[HoldfastError, float]] = {}
        """The last error and the time of the next attempt, by public key, or for _ALL_KEYS."""

    async def run(self, public: bytes, sign: Callable[[], Awaitable[bytes]], *, anonymous: bool) -> bytes:
        """Return the result of `sign`. Raises its errors, Overloaded, or Unavailable if the HSM hangs.

        It continues if the caller is cancelled. Otherwise a client that disconnects would end a worker process, and
        cause another login.
        """
        self._check_failures(public)
        if len(self._admitted[anonymous]) >= (ANONYMOUS_WAITING_MAX if anonymous else WAITING_MAX):
            raise _overloaded()
        task = asyncio.create_task(self._wait_and_sign(public, sign, anonymous=anonymous))
        self._admitted[anonymous].add(task)
        task.add_done_callback(self._release)
        return await shield(task)

    def clear(self) -> None:
        """Forget the failures, because the HSM has just worked or the node was unsealed."""
        self._failures.clear()

    def _release(self, task: asyncio.Task[bytes]) -> None:
        for tasks in self._admitted.values():
            tasks.discard(task)
        if not task.cancelled():
            task.exception()  # mark as retrieved: the caller may be gone

    async def _wait_and_sign(self, public: bytes, sign: Callable[[], Awaitable[bytes]], *, anonymous: bool) -> bytes:
        completed = self._completed
        try:
            async with asyncio.timeout(SIGN_S), self._anonymous_turn if anonymous else nullcontext(), self._turns:
                return await self._attempt(public, sign)
        except TimeoutError:
            if self._completed != completed:
                raise _overloaded() from None
            error = Unavailable(f"the HSM cannot be used: it did not respond within {SIGN_S:g} s. Try again later")
            self._pause(_ALL_KEYS, error, PAUSE_S)
            raise error from None

    async def _attempt(self, public: bytes, sign: Callable[[], Awaitable[bytes]]) -> bytes:
        self._check_failures(public)
        for affected in self._failures.keys() & {_ALL_KEYS, public}:  # the others fail until this attempt has ended
            self._pause(affected, self._failures[affected][0], SIGN_S)
        try:
            signature = await sign()
        except Unavailable as error:
            self._pause(_ALL_KEYS, error, PAUSE_S)
            raise
        except HoldfastError as error:
            self._note_response(public)
            if isinstance(error, FailedPrecondition):
                self._pause(public, error, PAUSE_S)
            raise
        self._note_response(public)
        return signature

    def _note_response(self, public: bytes) -> None:
        self._completed += 1
        self._failures.pop(_ALL_KEYS, None)
        self._failures.pop(public, None)

    def _pause(self, affected: bytes, error: HoldfastError, seconds: float) -> None:
        self._failures[affected] = error, asyncio.get_running_loop().time() + seconds

    def _check_failures(self, public: bytes) -> None:
        for affected in self._failures.keys() & {_ALL_KEYS, public}:
            error, until = self._failures[affected]
            if asyncio.get_running_loop().time() < until:
                raise type(error)(error.message)


def _overloaded() -> Overloaded:
    return Overloaded("too many signatures are waiting for the HSM: try again later")
