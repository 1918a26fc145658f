"""Creates the service account, bindings and key of a roleset or static account, in resumable steps.

Writes to one IAM policy take turns, because all but one of concurrent writes would conflict.
"""

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from dataclasses import dataclass, field
from datetime import timedelta
from typing import Any
from weakref import WeakValueDictionary

import msgspec

from holdfast.core.plugin.helpers.http_json import Throttled
from holdfast.core.plugin.side_effects import Deadline, NothingDone, SideEffectContext, StepEnded, Threads
from holdfast.engines.gcp import bindings
from holdfast.engines.gcp.client import PolicyContended, UnknownAccount
from holdfast.engines.gcp.key_creation import KeySource
from holdfast.engines.gcp.records import Account
from holdfast.proto.errors import HoldfastError, Unavailable

PolicyLocks = WeakValueDictionary[str, asyncio.Lock]

SETBACKS_MAX = 6
"""How many steps of a request may end with propagation, contention or throttling."""

_THROTTLED_S = 0.5
"""The pause after throttling, for each setback so far."""

_PARALLEL_POLICIES = 4

_STARTING_SHARE = 2 / 3
"""Calls begin only in this part of a step, so that they end before its deadline."""

_TOKEN_KEY_LIFETIME = timedelta(days=3650)

_PROPAGATING = (
    "the new service account has not propagated within Google Cloud yet, which can take a minute or more: repeat the"
    " request within nine minutes to continue with the same account"
)
_UNFINISHED = "Google Cloud needs more time than this request has: repeat it, or increase its timeout"


@dataclass(kw_only=True, repr=False)
class Provisioning:
    """The progress of one write."""

    source: KeySource
    threads: Threads
    locks: PolicyLocks
    account: Account
    """The record to store."""
    is_new: bool
    """Whether the service account may still be propagating."""
    account_id: str
    """The service account that remains to be created, or ""."""
    unchecked: bindings.Bindings
    """The bindings for which it is not known yet whether they exist."""
    ungranted: bindings.Bindings
    prior: bindings.Bindings = field(default_factory=dict)
    """Those that were found to exist."""
    has_changed: bool = False
    """Whether anything was changed at Google."""
    _setbacks: int = 0
    _starts_until: float = 0

    async def run_step(self, context: SideEffectContext) -> None:
        """Implement `SteppedSideEffect.do`. After a change, it raises NothingDone only if a retry can continue."""
        self._starts_until = asyncio.get_running_loop().time() + context.until.remaining_s() * _STARTING_SHARE
        try:
            await self._continue(context.until)
        except StepEnded:
            raise
        except NothingDone as failure:
            error = failure.error
            if self.is_new and isinstance(error, UnknownAccount):
                error = Unavailable(_PROPAGATING)
            elif not isinstance(error, PolicyContended | Throttled):
                raise (error if self.has_changed else failure) from None
            await self._end_step(error)

    async def _end_step(self, error: HoldfastError) -> None:
        self._setbacks += 1
        if self._setbacks >= SETBACKS_MAX:
            raise NothingDone(error)
        if isinstance(error, Throttled):
            await asyncio.sleep(
                min(self._setbacks * _THROTTLED_S, self._starts_until - asyncio.get_running_loop().time())
            )
        raise StepEnded(error)

    async def _continue(self, until: Deadline) -> None:
        if self.unchecked:
            await _for_each(self.unchecked, self._check, until)
            raise StepEnded(Unavailable(_UNFINISHED))  # the result is stored before anything is granted
        if self.account_id:
            await self._change(
                self.source.google.make_account, self.account.project, self.account_id, "Holdfast", until
            )
            self.account_id = ""
        await _for_each(self.ungranted, self._grant, until)
        if self.account.private_key:
            await self._add_key(until)

    async def _check(self, resource: str, until: Deadline) -> None:
        try:
            roles = await self._call(
                self.source.google.granted_roles, self.source.api_context, self.account.email, resource, until
            )
        except HoldfastError as error:
            raise NothingDone(error) from None
        self.prior[resource] = [role for role in self.unchecked.pop(resource) if role in roles]

    async def _grant(self, resource: str, until: Deadline) -> None:
        lock = self.locks.setdefault(
            f"{self.source.api_context.endpoint} {bindings.policy_of(resource)}", asyncio.Lock()
        )
        try:
            async with asyncio.timeout_at(self._starts_until):
                await lock.acquire()
        except TimeoutError:
            raise StepEnded(Unavailable(_UNFINISHED)) from None
        try:
            await self._change(self.source.google.bind, self.account.email, {resource: self.ungranted[resource]}, until)
        finally:
            lock.release()
        del self.ungranted[resource]

    async def _add_key(self, until: Deadline) -> None:
        not_after = self.source.api_context.now + _TOKEN_KEY_LIFETIME
        key = await self._call(self.source.add, self.account.email, self.account.private_key, not_after, until)
        self.account = msgspec.structs.replace(self.account, private_key=key.private_key, private_key_id=key.id)

    async def _change(self, function: Callable[..., None], *arguments: Any) -> None:
        await self._call(function, self.source.api_context, *arguments)
        self.has_changed = True

    async def _call[T](self, function: Callable[..., T], *arguments: Any) -> T:
        if asyncio.get_running_loop().time() >= self._starts_until:
            raise StepEnded(Unavailable(_UNFINISHED))
        try:
            return await self.threads(function, *arguments)
        except Throttled as error:
            raise NothingDone(error) from None


async def _for_each(
    resources: Iterable[str], work: Callable[[str, Deadline], Awaitable[None]], until: Deadline
) -> None:
    """Work on several resources at a time, until one fails. An unknown outcome takes precedence over other errors."""
    remaining = list(resources)
    failures: list[Exception] = []

    async def run() -> None:
        while remaining and not failures:
            try:
                await work(remaining.pop(0), until)
            except Exception as error:  # noqa: BLE001  (raised below, once no call is in flight)
                failures.append(error)

    await asyncio.gather(*(run() for _ in remaining[:_PARALLEL_POLICIES]))
    if failures:
        raise min(failures, key=lambda error: (isinstance(error, NothingDone), isinstance(error, StepEnded)))
