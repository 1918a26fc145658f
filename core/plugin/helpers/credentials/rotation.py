"""Passwords of accounts elsewhere, changed by time or when somebody asks.

A change is stored before it is made (`next_password`), so that whoever leads next makes it if nobody knows whether it
was.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from datetime import datetime
from typing import Any, Generic, Protocol, Self, TypeVar

import msgspec
import structlog

from holdfast.core.plugin.acting import ACT_S, CONFIRMED_S, LATE_S, ActContext, Deadline, NothingDone
from holdfast.core.plugin.contract import HandlerContext, StorageView
from holdfast.core.plugin.helpers.credentials import schedule
from holdfast.core.plugin.helpers.due_index import SLOT_S, due_at, succeeds
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find, save
from holdfast.core.request import Act, Response
from holdfast.proto.errors import FailedPrecondition, Fatal, HoldfastError

PAUSE_S, PAUSE_S_MAX = 10, 600
"""How long a change that failed rests, at first and at most."""

log = structlog.stdlib.get_logger(__name__)


class Rotated(msgspec.Struct, frozen=True, kw_only=True):
    """An account whose password is changed. Times are Unix times, 0 for never.

    password, rotated: the one that holds, and since when. next_password: what it is being changed to, since `intended`.
    settles: when it is set once more, since a node that stood still may have set one before. due: when periodic work
    looks at this. tries, problem: how often a change failed in a row, and why."""

    format: int = 1
    rotation_period: int = 0
    rotation_schedule: str = ""
    rotation_window: int = 0
    password: str = ""
    rotated: float = 0
    next_password: str = ""
    intended: float = 0
    settles: float = 0
    due: float = 0
    tries: int = 0
    problem: str = ""

    def __repr__(self) -> str:
        return f"<{type(self).__name__}>"

    def holding(self, password: str, now: float) -> Self:
        """The record of an account that took its next password."""
        return msgspec.structs.replace(self, password=password, rotated=now, next_password="", tries=0, problem="")


R = TypeVar("R", bound=Any)
R_contra = TypeVar("R_contra", contravariant=True)
S = TypeVar("S")
S_contra = TypeVar("S_contra", contravariant=True)


class SetsPassword(Protocol[R_contra, S_contra]):
    """See Rotation.set."""

    async def __call__(
        self, system: S_contra, role: R_contra, password: str, until: Deadline, /, *, again: datetime | None
    ) -> str | None: ...


@dataclass(frozen=True)
class Rotation(Generic[R, S]):
    """The accounts that are stored at <folder>/<name>.

    kind: a Rotated.
    system: where an account is, by its record; raises FailedPrecondition.
    new: makes a password for it.
    set: has an account take a password, and may be called again. Returns what is stored in its place where the other
        system makes it up. again: the time, where somebody may have done so already. Raises NothingDone, or an error of
        the tree."""

    folder: str
    kind: type[R]
    system: Callable[[StorageView, R], Awaitable[S]]
    new: Callable[[HandlerContext | PeriodicContext, S], Awaitable[str]]
    set: SetsPassword[R, S]

    async def begin(self, ctx: HandlerContext, view: StorageView, name: str, before: R | None, role: R) -> Response:
        """Store what a password is to be, and have it changed. One that failed may have been set: it is set again.
        before: the record that is there."""
        if before is not None and before.next_password and not before.tries:
            raise FailedPrecondition("this password is being changed: try again in a minute")
        now, system = ctx.now.timestamp(), await self.system(view, role)
        password = role.next_password or await self.new(ctx, system)
        intended = msgspec.structs.replace(role, next_password=password, intended=now, due=now + CONFIRMED_S)
        self._store(view, name, before, intended)
        path, holds = f"{self.folder}/{name}", password

        async def do(context: ActContext) -> None:
            nonlocal holds
            holds = await self.set(system, intended, password, context.until, again=None) or password

        async def record(view: StorageView) -> None:
            stored = await find(view, path, self.kind)
            if stored is not None and stored.next_password == password:
                self.schedule(view, name, stored, stored.holding(holds, now), now)

        async def forget(view: StorageView) -> None:
            stored = await find(view, path, self.kind)
            if stored is None or stored.next_password != password:
                return
            if before is None:
                self.delete(view, name, stored)
            elif before.next_password:
                self._store(view, name, stored, msgspec.structs.replace(stored, due=now + PAUSE_S))
            else:
                self.schedule(view, name, stored, msgspec.structs.replace(stored, next_password=""), now)

        return Response(act=Act(do=do, record=record, forget=forget))

    def schedule(self, view: StorageView, name: str, before: R | None, role: R, now: float) -> None:
        """Store a record, to be looked at when something is due next. before: what is stored."""
        if not role.next_password:
            at = schedule.change_at(role, now)
            role = msgspec.structs.replace(role, due=min(at, role.settles) if role.settles else at)
        self._store(view, name, before, role)

    def delete(self, view: StorageView, name: str, role: R) -> None:
        """Forget an account, which stays as it is."""
        view.delete(f"{self.folder}/{name}")
        view.delete(due_at(role.due, self.folder, name))

    def _store(self, view: StorageView, name: str, before: R | None, after: R) -> None:
        if before is not None:
            view.delete(due_at(before.due, self.folder, name))
        save(view, f"{self.folder}/{name}", after)
        view.put(due_at(after.due, self.folder, name), b"")

    async def piece(self, context: PeriodicContext, view: StorageView, name: str) -> None:
        """Do what is due for an account. One step each time: what is changed outside was stored before."""
        role, now = await find(view, f"{self.folder}/{name}", self.kind), context.now.timestamp()
        if role is None or role.due > now:
            return
        settling = bool(role.settles) and role.settles <= now
        try:
            system = await self.system(view, role)
            if not role.next_password and not settling:
                if schedule.change_at(role, now) > now:  # its window was missed
                    self.schedule(view, name, role, role, now)
                    return
                password = await self.new(context, system)
                at_once = now - SLOT_S
                intended = msgspec.structs.replace(role, next_password=password, intended=now, due=at_once)
                self._store(view, name, role, intended)
                return
            password = role.next_password or role.password
            password = await self.set(system, role, password, Deadline(ACT_S / 2), again=context.now) or password
        except (HoldfastError, NothingDone) as error:
            if isinstance(error, Fatal):
                raise
            refusal = error.error if isinstance(error, NothingDone) else error
            pause_s = min(PAUSE_S_MAX, PAUSE_S * 2 ** min(role.tries, 10))
            failed = msgspec.structs.replace(role, tries=role.tries + 1, problem=str(refusal), due=now + pause_s)
            self._store(view, name, role, failed)
            log.warning("static_role_rotation_failed", problem=refusal.reason, tries=failed.tries, again_s=pause_s)
            return
        after = (
            role.holding(password, now) if role.next_password else msgspec.structs.replace(role, tries=0, problem="")
        )
        settles = role.intended + LATE_S if role.next_password else 0
        self.schedule(view, name, role, msgspec.structs.replace(after, settles=settles), now)


@dataclass(frozen=True)
class RootRotation(Generic[R]):
    """The password of the account that an engine itself logs in with, changed to one that nobody is shown.

    kind: the record at <folder>/<name>, with a `password` and a `next_password`. While a change is under way, either
    may hold, and who logs in tries both. One that was interrupted is made anew once nobody else can be making it.
    set: has the account take a password, which may be called again."""

    folder: str
    kind: type[R]
    set: Callable[[R, str, Deadline], Awaitable[None]]

    def begin(self, ctx: HandlerContext, view: StorageView, name: str, config: R, password: str) -> Response:
        """Store what the password is to be, and have it changed."""
        if config.next_password:
            raise FailedPrecondition("this password is being changed: try again in two minutes")
        path, due = f"{self.folder}/{name}", due_at(ctx.now.timestamp() + LATE_S, self.folder, name)
        save(view, path, msgspec.structs.replace(config, next_password=password))
        view.put(due, b"")

        async def do(context: ActContext) -> None:
            await self.set(config, password, context.until)

        async def ended(view: StorageView, holds: str) -> None:
            stored = await find(view, path, self.kind)
            if stored is not None and stored.next_password == password:
                save(view, path, msgspec.structs.replace(stored, password=holds, next_password=""))
                view.delete(due)

        async def record(view: StorageView) -> None:
            await ended(view, password)

        async def forget(view: StorageView) -> None:
            await ended(view, config.password)

        return Response(act=Act(do=do, record=record, forget=forget))

    async def piece(self, context: PeriodicContext, view: StorageView, name: str) -> None:
        """Make a change that was interrupted."""
        path = f"{self.folder}/{name}"
        config = await find(view, path, self.kind)
        if config is None or not config.next_password:
            return
        step = self.set(config, config.next_password, Deadline(ACT_S / 2))
        if await succeeds(step, context, view, self.folder, name, failure="root_rotation_failed"):
            save(view, path, msgspec.structs.replace(config, password=config.next_password, next_password=""))
