"""Repairs the finding about one password: tests a login, then adopts the newer password or sets a fresh one."""

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import Any

import msgspec
from msgspec.structs import replace

from holdfast.core.fairness.queue import Tenant
from holdfast.core.follow_up import Commit
from holdfast.core.mounts.scope import Scope
from holdfast.core.mounts.table import mount_table
from holdfast.core.namespaces.table import stored_namespaces
from holdfast.core.outbound.caller import calling_for
from holdfast.core.plugin import HandlerContext, Operation, records
from holdfast.core.plugin.external_state import RotatedRecords, with_fields
from holdfast.core.plugin.requester import Requester, requester_of
from holdfast.core.plugin.side_effects import Deadline, LoginRejected, NothingDone, SideEffect, SideEffectContext
from holdfast.core.policy.passwords import generate_password
from holdfast.core.recovery.restore.records import PREFIX, ChangedPassword, Declarations, fingerprint
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError, Sealed, Unavailable
from holdfast.storage.transaction import Transaction

_TIMEOUT_S = 8.0

Failure = HoldfastError | NothingDone

RunSubrequest = Callable[[Scope, Requester, Operation, str, Mapping[str, Any]], Awaitable[Mapping[str, Any]]]
"""`ScheduledRequests.run`. The request's own subrequests reach only the root namespace."""


class PasswordRepair:
    """One attempt. `begin` runs in a transaction, which may be repeated, and `finish` after that has committed."""

    _change: ChangedPassword
    _declared: RotatedRecords[Any]
    _tenant: Tenant
    _until: Deadline

    def __init__(
        self, plugins: Declarations, ctx: HandlerContext, finding_id: str, run_subrequest: RunSubrequest
    ) -> None:
        self._plugins = plugins
        self._run_subrequest = run_subrequest
        self._ctx = ctx
        self._path = f"{PREFIX}/{finding_id}"
        self._logins: dict[bytes, Failure | None] = {}
        """The outcomes by fingerprint, so that a repeated transaction adds no failed login."""

    async def begin(self, txn: Transaction) -> str | SideEffect:
        """Return the rotation to `finish`, or why the finding remains, or "". Raises if nothing is to be stored."""
        ctx = await self._load(txn)
        declared = self._declared
        name = self._change.name
        view = txn.view(self._change.mount.prefix)
        newer = records.decoded(declared.record_type, self._change.newer)
        if declared.separate is not None:
            return await self._recover_separate(ctx, txn, newer)
        restored = await self._stored(txn)
        if newer is not None and declared.adopt is not None:
            is_testable = declared.served is not None or declared.verify is not None
            is_stored = fingerprint(declared, newer) == self._change.restored and not declared.pending(newer)
            if is_testable or not is_stored:  # adopting it again would undo the cleanup of its predecessor
                await declared.adopt(ctx, view, name, restored, newer)
        elif declared.rotate is not None:
            await declared.rotate(ctx, view, name, restored)
        if declared.served is not None:
            return await self._confirm_or_rotate(ctx, txn, restored, newer)
        if declared.check_usable is not None:
            try:
                await declared.check_usable(view, await self._stored(txn))
            except FailedPrecondition as error:
                return await self._conclude(txn, error, "its last known password is stored")
        if declared.verify is not None:
            async with self._calling():
                await declared.verify(await self._stored(txn), Deadline(_TIMEOUT_S))
        elif newer is not None:
            return await self._conclude(
                txn, FailedPrecondition("its plugin has no such test"), "the newer key is stored"
            )
        txn.delete(self._path)
        return ""

    async def finish(self, rotation: SideEffect, commit: Commit) -> str:
        """Set the fresh password, and test it. Return why the finding remains, or ""."""

        async def discard_intent(txn: Transaction) -> None:
            if rotation.forget is not None:
                await rotation.forget(txn.view(self._change.mount.prefix))

        async def record(txn: Transaction) -> None:
            if rotation.record is not None:
                await rotation.record(txn.view(self._change.mount.prefix))
            await self._keep_open(txn, newer=None)

        try:
            async with self._calling():
                await rotation.do(SideEffectContext(self._until))
        except Sealed, Fatal:
            raise
        except (HoldfastError, NothingDone) as error:
            if isinstance(error, NothingDone):
                await commit(discard_intent)
            return f"its rotation failed: {_cause(error).message}"
        await commit(record)
        return await commit(self._confirm_rotation)

    async def _load(self, txn: Transaction) -> HandlerContext:
        """Read the finding, and return the context for its plugin."""
        change = await records.find(txn, self._path, ChangedPassword)
        assert change is not None
        declared = self._plugins.find(change)
        assert declared is not None
        place = (await stored_namespaces(txn)).locate("", change.mount.path)
        self._change = change
        self._declared = declared
        self._tenant = Tenant(place.scope.path, place.path)
        mount = (await mount_table(txn, place.scope)).by_uuid.get(change.mount.uuid)
        return replace(
            self._ctx,
            options={} if mount is None else mount.options,
            make_password=partial(generate_password, txn, place.scope, self._ctx.random_bytes),
            elsewhere=partial(self._run_subrequest, place.scope, requester_of(self._ctx)),
        )

    async def _recover_separate(self, ctx: HandlerContext, txn: Transaction, newer: Any) -> str:
        """Serve the first newer password that is not rejected. Without one, test the restored password."""
        separate = self._declared.separate
        assert separate is not None
        view = txn.view(self._change.mount.prefix)
        candidates = () if newer is None else separate.list_candidates(newer) or ()
        untested = None
        for candidate in candidates:
            before = txn.savepoint()
            if not await separate.adopt(ctx, view, self._change.name, newer, candidate):
                untested = self._change.newer
            failure = await self._test_separate(ctx, txn)
            if not isinstance(failure, LoginRejected):
                return await self._conclude(txn, failure, "the newer password is stored", newer=self._change.newer)
            txn.roll_back(before)
        if await self._stored(txn) is None:
            txn.delete(self._path)
            return "it has no newer password that works, so its rotation is not added again: test the account yourself"
        failure = await self._test_separate(ctx, txn)
        if isinstance(failure, LoginRejected):
            await self._keep_open(txn, newer=untested)
            return (
                "the server rejects its password: write one that works to the secret, for example from the safety copy"
                " with `holdfast kv restore`, and repeat the command"
            )
        if failure is None and candidates:  # the server was restored too, and accepts a retired password
            await separate.start_rotation(ctx, view, self._change.name)
        return await self._conclude(txn, failure, "the restored password is served", newer=self._change.newer)

    async def _test_separate(self, ctx: HandlerContext, txn: Transaction) -> Failure | None:
        """Like `_test_login`, but raise a failure that may be temporary."""
        separate = self._declared.separate
        assert separate is not None
        view = txn.view(self._change.mount.prefix)
        stored = await separate.complete(view, self._change.name, await self._stored(txn), ctx.now)
        failure = await self._log_in_once(msgspec.msgpack.encode(stored), partial(separate.log_in, ctx, view, stored))
        if failure is not None and _cause(failure).retryable:
            raise failure
        return failure

    async def _confirm_or_rotate(
        self, ctx: HandlerContext, txn: Transaction, restored: Any, newer: Any
    ) -> str | SideEffect:
        assert self._declared.served is not None
        if newer is not None and self._declared.password(newer):
            failure = await self._test_login(txn)
            if failure is not None and _cause(failure).retryable:
                raise failure
            if isinstance(failure, LoginRejected):
                await self._revert(txn, restored)
            elif not self._declared.pending(newer):
                return await self._conclude(txn, failure, "the newer password is stored")
        elif newer is not None:
            await self._revert(txn, restored)
        await self._keep_open(txn, newer=None)  # the next attempt does not test a rejected password again
        view = txn.view(self._change.mount.prefix)
        before = txn.savepoint()
        try:
            rotation = await self._declared.served.begin_rotation(ctx, view, self._change.name)
        except Sealed, Fatal:
            raise
        except HoldfastError as error:
            txn.roll_back(before)
            return f"it cannot be rotated: {error.message}"
        self._until = Deadline(_TIMEOUT_S)  # a side effect's deadline counts from its intent
        return rotation

    async def _revert(self, txn: Transaction, restored: Any) -> None:
        """Serve the restored password until the rotation succeeds. It works if the server was restored too."""
        assert self._declared.served is not None
        if restored is not None:
            reverted = with_fields(await self._stored(txn), restored, *self._declared.served.fields)
            records.save(txn, self._change.path, reverted)

    async def _confirm_rotation(self, txn: Transaction) -> str:
        failure = None if await self._stored(txn) is None else await self._test_login(txn)
        if isinstance(failure, LoginRejected):
            return (
                "it was rotated, but the server rejects the new password too: check the role's statements, and that"
                " the account may log in from this node"
            )
        return await self._conclude(txn, failure, "it was rotated")

    async def _conclude(
        self, txn: Transaction, failure: Failure | None, done: str, *, newer: bytes | None = None
    ) -> str:
        """End the finding after a successful login. Otherwise the next attempt tests the stored password again.

        newer: what the finding keeps of a separate password, which the stored record lacks.
        """
        if failure is None:
            txn.delete(self._path)
            return ""
        await self._keep_open(txn, newer=newer if self._declared.separate else await txn.get(self._change.path))
        return (
            f"{done}, but its login cannot be tested ({_cause(failure).message}): test it yourself, then dismiss the"
            " finding or rotate the password"
        )

    async def _test_login(self, txn: Transaction) -> Failure | None:
        """Log in with the stored password."""
        assert self._declared.served is not None
        stored = await self._stored(txn)
        log_in = partial(self._declared.served.log_in, self._ctx, txn.view(self._change.mount.prefix), stored)
        return await self._log_in_once(fingerprint(self._declared, stored), log_in)

    async def _log_in_once(self, key: bytes, log_in: Callable[[Deadline], Awaitable[None]]) -> Failure | None:
        if key not in self._logins:
            try:
                async with self._calling():
                    await log_in(Deadline(_TIMEOUT_S))
                self._logins[key] = None
            except Sealed, Fatal:
                raise
            except (HoldfastError, NothingDone) as error:
                self._logins[key] = error
        return self._logins[key]

    async def _keep_open(self, txn: Transaction, *, newer: bytes | None) -> None:
        """Keep the finding until the password that is now stored is replaced, unless it or its record was deleted."""
        stored = await self._stored(txn)
        if stored is not None and await txn.get(self._path) is not None:
            change = replace(self._change, newer=newer, restored=fingerprint(self._declared, stored))
            records.save(txn, self._path, change)

    async def _stored(self, txn: Transaction) -> Any:
        return await records.find(txn, self._change.path, self._declared.record_type)

    @asynccontextmanager
    async def _calling(self) -> AsyncIterator[None]:
        try:
            async with asyncio.timeout(_TIMEOUT_S):
                with calling_for(self._change.mount.uuid, self._tenant, _TIMEOUT_S):
                    yield
        except TimeoutError:
            raise Unavailable("the request timed out: check that the server is responding") from None


def _cause(failure: Failure) -> HoldfastError:
    return failure.error if isinstance(failure, NothingDone) else failure
