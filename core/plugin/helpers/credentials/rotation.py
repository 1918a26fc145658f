"""Scheduled and on-demand password rotation for external accounts.

The new password is stored (`next_password`) before it is set, so the next leader can finish an interrupted rotation.
A password that a restore brought back is never set (`intents.py`).
"""

from collections.abc import AsyncIterator, Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from functools import partial
from typing import Any, Protocol, Self

import msgspec
import structlog

from holdfast.common.clock import is_ahead
from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Reason, RecordCheck, Subject
from holdfast.core.plugin.effects import Effect
from holdfast.core.plugin.external_state import RotatedRecords, with_fields
from holdfast.core.plugin.helpers.credentials import intents, schedule
from holdfast.core.plugin.helpers.due_index import SLOT_S, due_at, find_last_error, list_upcoming, review_due, succeeds
from holdfast.core.plugin.internal.contract import HandlerContext, StorageView
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.side_effects import (
    CONFIRMED_S,
    LATE_S,
    SIDE_EFFECT_S,
    Deadline,
    LoginRejected,
    NothingDone,
    SideEffectContext,
)
from holdfast.core.request import Response, SideEffect
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError

PAUSE_S, PAUSE_S_MAX = 10, 600
"""The initial and the maximum backoff after a failed rotation, in seconds."""

EXPEDITED_MAX = 100
"""How many upcoming rotations a step reads. Further ones may wait for their slot."""

log = structlog.stdlib.get_logger(__name__)


class Rotated(msgspec.Struct, frozen=True, kw_only=True):
    """An account whose password is rotated. Times are Unix times; 0 means never.

    password, rotated: the current password and when it was set.
    next_password, intended: the password being set and when that began.
    reapply_at: when to set the password once more, because a suspended node may still set an older one.
    due: when the periodic task next processes this record.
    tries, problem: the number of consecutive failures and the last error.
    """

    format: int = 1
    rotation_period: int = 0
    rotation_schedule: str = ""
    rotation_window: int = 0
    password: str = ""
    rotated: float = 0
    next_password: str = ""
    intended: float = 0
    reapply_at: float = msgspec.field(default=0, name="settles")
    due: float = 0
    tries: int = 0
    problem: str = ""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"

    def with_password(self, password: str, now: float) -> Self:
        """Return the record after a successful rotation to `password`."""
        return msgspec.structs.replace(self, password=password, rotated=now, next_password="", tries=0, problem="")


class SetsPassword[R, S](Protocol):
    """A function that sets an account's password in the external system. It must be idempotent."""

    async def __call__(
        self, system: S, role: R, password: str, until: Deadline, /, *, again: datetime | None
    ) -> str | None: ...


@dataclass(frozen=True)
class Rotation[R: Any, S]:
    """Rotates the accounts stored at <folder>/<name>.

    kind: a subclass of Rotated.
    system: returns the external system for a record; raises FailedPrecondition.
    new: generates a password.
    set: sets an account's password; must be idempotent. If the external system generates the password, it returns that
        one. Its `again` argument is the current time if an earlier attempt may have succeeded. Raises NothingDone or a
        HoldfastError.
    destination: names a record's system, if the mount has several.
    """

    folder: str
    kind: type[R]
    system: Callable[[StorageView, R], Awaitable[S]]
    new: Callable[[HandlerContext | PeriodicContext, S], Awaitable[str]]
    set: SetsPassword[R, S]
    destination: Callable[[R], str] = lambda _role: ""

    async def begin(self, ctx: HandlerContext, view: StorageView, name: str, before: R | None, role: R) -> Response:
        """Store the new password and return the side effect that sets it. before: the stored record, if any.

        The password of a failed rotation is reused, because it may have been set.
        """
        path = f"{self.folder}/{name}"
        if await intents.is_restored(view, path):
            role = msgspec.structs.replace(role, next_password="", reapply_at=0)
        elif before is not None and before.next_password and not before.tries:
            raise FailedPrecondition("this password is being changed: retry in a minute")
        now, system = ctx.now.timestamp(), await self.system(view, role)
        password = role.next_password or await self.new(ctx, system)
        intended = msgspec.structs.replace(role, next_password=password, intended=now, due=now + CONFIRMED_S)
        self._store(view, name, before, intended)
        await intents.mark_current(view, path)
        holds = password

        async def do(context: SideEffectContext) -> None:
            nonlocal holds
            holds = await self.set(system, intended, password, context.until, again=None) or password

        async def record(view: StorageView) -> None:
            stored = await find(view, path, self.kind)
            if stored is not None and stored.next_password == password:
                self.schedule(view, name, stored, stored.with_password(holds, now), now)

        async def discard_intent(view: StorageView) -> None:
            stored = await find(view, path, self.kind)
            if stored is None or stored.next_password != password:
                return
            if before is None:
                self.delete(view, name, stored)
            elif before.next_password:
                self._store(view, name, stored, msgspec.structs.replace(stored, due=now + PAUSE_S))
            else:
                self.schedule(view, name, stored, msgspec.structs.replace(stored, next_password=""), now)

        return Response(act=SideEffect(do=do, record=record, forget=discard_intent, destination=self.destination(role)))

    def schedule(self, view: StorageView, name: str, before: R | None, role: R, now: float) -> None:
        """Store a record and schedule its next rotation. before: the stored record, if any."""
        if not role.next_password:
            at = schedule.change_at(role, now)
            role = msgspec.structs.replace(role, due=min(at, role.reapply_at) if role.reapply_at else at)
        self._store(view, name, before, role)

    def adopt(self, view: StorageView, name: str, before: R | None, role: R, now: float) -> None:
        """Store an account that another system rotated until now. A pending password is set as soon as possible."""
        if role.next_password:
            role = msgspec.structs.replace(role, intended=now, due=now)
        self.schedule(view, name, before, role, now)

    def delete(self, view: StorageView, name: str, role: R) -> None:
        """Delete an account's record. The external account is not changed."""
        view.delete(f"{self.folder}/{name}")
        view.delete(due_at(role.due, self.folder, name))
        intents.clear(view, f"{self.folder}/{name}")

    def _store(self, view: StorageView, name: str, before: R | None, after: R) -> None:
        if before is not None:
            view.delete(due_at(before.due, self.folder, name))
        save(view, f"{self.folder}/{name}", after)
        view.put(due_at(after.due, self.folder, name), b"")

    async def _correct_times(self, view: StorageView, name: str, now: float) -> float:
        """Implement `due_index.Correct`. A last rotation in the future counts as now, so rotation windows hold."""
        role = await find(view, f"{self.folder}/{name}", self.kind)
        if role is None:
            return 0
        corrected = msgspec.structs.replace(
            role,
            rotated=min(role.rotated, now),
            intended=min(role.intended, now),
            reapply_at=min(role.reapply_at, now + LATE_S),
        )
        due = schedule.change_at(corrected, now)
        if role.next_password or role.tries:
            due = now + PAUSE_S_MAX
        elif corrected.reapply_at:
            due = min(due, corrected.reapply_at)
        if not is_ahead(role.due, due):
            return float(role.due)
        self._store(view, name, role, msgspec.structs.replace(corrected, due=due))
        return due

    async def expedite(self, context: PeriodicContext, view: StorageView) -> bool:
        """Make rotations due whose time has come before their slot, and return whether there were any.

        Clients read again when `ttl` ends, and wait for the new password for less than a slot and a period.
        This also reviews the mount's index, for slots that a fast clock has set.
        """
        now = context.now.timestamp()

        async def expedite_role(name: str) -> bool:
            role = await find(view, f"{self.folder}/{name}", self.kind)
            if role is None or role.next_password or role.tries:
                return False
            if role.due > now:
                context.wake_in(role.due - now)
            elif role.due > now // SLOT_S * SLOT_S:  # otherwise its slot has passed, and the entry is a retry
                self._store(view, name, role, msgspec.structs.replace(role, due=now - SLOT_S))
                return True
            return False

        names = await list_upcoming(view, now, self.folder, EXPEDITED_MAX)
        # Not under the role's own path, where a success would clear the failure of its rotation.
        expedited = [await context.attempt(f"upcoming/{self.folder}/{name}", expedite_role, name) for name in names]
        return any(expedited) or await review_due(context, view, {self.folder: self._correct_times})

    async def run_step(self, context: PeriodicContext, view: StorageView, name: str) -> None:
        """Run the next due step of an account's password rotation: store a new password, or set it externally.

        A password is always committed in an earlier step than the one that sets it.
        """
        path = f"{self.folder}/{name}"
        now = context.now.timestamp()
        role = await find(view, path, self.kind)
        if role is None or role.due > now:
            return
        is_restored = await intents.is_restored(view, path)
        if is_restored and role.reapply_at:
            self.schedule(view, name, role, msgspec.structs.replace(role, reapply_at=0, tries=0, problem=""), now)
            return
        reapplying = bool(role.reapply_at) and role.reapply_at <= now
        try:
            system = await self.system(view, role)
            if is_restored or not (role.next_password or reapplying):
                if not role.next_password and schedule.change_at(role, now) > now:  # the rotation window was missed
                    self.schedule(view, name, role, role, now)
                    return
                password = await self.new(context, system)
                immediately = now - SLOT_S
                intended = msgspec.structs.replace(role, next_password=password, intended=now, due=immediately)
                self._store(view, name, role, intended)
                await intents.mark_current(view, path)
                return
            password = role.next_password or role.password
            password = (
                await self.set(system, role, password, Deadline(SIDE_EFFECT_S / 2), again=context.now) or password
            )
        except (HoldfastError, NothingDone) as error:
            if isinstance(error, Fatal):
                raise
            cause = error.error if isinstance(error, NothingDone) else error
            pause_s = min(PAUSE_S_MAX, PAUSE_S * 2 ** min(role.tries, 10))
            failed = msgspec.structs.replace(role, tries=role.tries + 1, problem=str(cause), due=now + pause_s)
            self._store(view, name, role, failed)
            log.warning("static_role_rotation_failed", problem=cause.reason, tries=failed.tries, again_s=pause_s)
            return
        after = (
            role.with_password(password, now)
            if role.next_password
            else msgspec.structs.replace(role, tries=0, problem="")
        )
        if role.next_password:
            context.audit(Effect("static_role.rotate", f"update {self.folder}/{{name}}"), {"name": name})
        reapply_at = role.intended + LATE_S if role.next_password else 0
        self.schedule(view, name, role, msgspec.structs.replace(after, reapply_at=reapply_at), now)


@dataclass(frozen=True)
class RootRotation[R: Any]:
    """Rotates an engine's root credentials to a password that is never returned.

    kind: the record at <folder>/<name>, with `password` and `next_password`. During a rotation either may be valid, so
        logins try both. An interrupted rotation is repeated once no other node can still be running it. A restored
        one is not: logins tell which of its passwords to keep.
    set: sets the account's password; must be idempotent.
    verify: logs in with a record.
    check_usable: raises FailedPrecondition if the mount may not call either. A pending rotation then waits.
    """

    folder: str
    kind: type[R]
    set: Callable[[R, str, Deadline], Awaitable[None]]
    verify: Callable[[R, Deadline], Awaitable[None]]
    check_usable: Callable[[StorageView, R], Awaitable[None]] | None = None

    async def begin(self, ctx: HandlerContext, view: StorageView, name: str, config: R, password: str) -> Response:
        """Store the new password and return the side effect that sets it."""
        path = f"{self.folder}/{name}"
        if config.next_password:
            if not await intents.is_restored(view, path):
                raise FailedPrecondition("this password is being changed: retry in two minutes")

            async def store(view: StorageView, working: str) -> None:
                if await find(view, path, self.kind) == config:
                    self._end(view, path, config, working)

            return Response(act=intents.end_restored_rotation(partial(self._find_working, config), store, name))
        due = due_at(ctx.now.timestamp() + LATE_S, self.folder, name)
        save(view, path, msgspec.structs.replace(config, next_password=password))
        view.put(due, b"")
        await intents.mark_current(view, path)

        async def do(context: SideEffectContext) -> None:
            await self.set(config, password, context.until)

        async def ended(view: StorageView, holds: str) -> None:
            stored = await find(view, path, self.kind)
            if stored is not None and stored.next_password == password:
                self._end(view, path, stored, holds)
                view.delete(due)

        async def record(view: StorageView) -> None:
            await ended(view, password)

        async def discard_intent(view: StorageView) -> None:
            await ended(view, config.password)

        return Response(act=SideEffect(do=do, record=record, forget=discard_intent, destination=name))

    def _end(self, view: StorageView, path: str, config: R, password: str) -> None:
        save(view, path, msgspec.structs.replace(config, password=password, next_password=""))
        intents.clear(view, path)

    async def _find_working(self, config: R, until: Deadline) -> str:
        async def log_in(password: str, until: Deadline) -> None:
            await self.verify(msgspec.structs.replace(config, password=password, next_password=""), until)

        return await intents.find_working_password(log_in, config.password, config.next_password, until)

    def adopt(self, view: StorageView, name: str, config: R, now: float) -> None:
        """Store root credentials from another system, and schedule the completion of their pending rotation."""
        save(view, f"{self.folder}/{name}", config)
        if config.next_password:
            view.put(due_at(now, self.folder, name), b"")

    def rotated_records(self, account: Callable[[R], str], api_path: str = "") -> RotatedRecords[R]:
        """Describe the root credentials for a restore. api_path: as for `attention`."""
        fields = "password", "next_password"

        async def adopt(ctx: HandlerContext, view: StorageView, name: str, stored: R | None, newer: R) -> None:
            self.adopt(view, name, with_fields(stored, newer, *fields), ctx.now.timestamp() + LATE_S)
            if newer.next_password:
                intents.mark_restored(view, f"{self.folder}/{name}")

        return RotatedRecords(
            path=f"{self.folder}/",
            record_type=self.kind,
            subject=lambda name, _config: self._subject(name, api_path),
            password=lambda config: config.password,
            pending=lambda config: config.next_password,
            account=account,
            login_fields=fields,
            adopt=adopt,
            verify=self.verify,
            check_usable=self.check_usable,
        )

    def _subject(self, name: str, api_path: str) -> Subject:
        if api_path:
            return Subject.singleton(Kind.ROOT_CREDENTIAL, api_path)
        return Subject.listed(Kind.ROOT_CREDENTIAL, f"{self.folder}/{name}")

    def attention(self, api_path: str = "") -> RecordCheck:
        """Return the check for unfinished rotations. api_path: that of a mount's only root credentials."""

        async def inspect(context: AttentionContext, view: StorageView, name: str) -> AsyncIterator[Item]:
            path = f"{self.folder}/{name}"
            config = await find(view, path, self.kind)
            if config is not None and config.next_password:
                subject = self._subject(name, api_path)
                error = await find_last_error(view, context.now.timestamp(), self.folder, name)
                yield Item(subject, Reason.NOT_ROTATED, last_error=error, detail="the rotation is unfinished")

        return RecordCheck(f"{self.folder}/", inspect)

    async def run_step(self, context: PeriodicContext, view: StorageView, name: str) -> None:
        """Finish an interrupted rotation."""
        path = f"{self.folder}/{name}"
        config = await find(view, path, self.kind)
        if config is None or not config.next_password:
            return
        until = Deadline(SIDE_EFFECT_S / 2)

        async def finish() -> None:
            if self.check_usable is not None:
                await self.check_usable(view, config)
            if not await intents.is_restored(view, path):
                await self.set(config, config.next_password, until)
                self._end(view, path, config, config.next_password)
                return
            try:
                self._end(view, path, config, await self._find_working(config, until))
            except LoginRejected as rejected:  # retries would lock the account
                log.warning("root_rotation_failed", problem=rejected.error.reason)

        await succeeds(finish(), context, view, self.folder, name, failure="root_rotation_failed")
