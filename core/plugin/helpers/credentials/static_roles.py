"""Static roles: existing external accounts whose passwords an engine rotates on a schedule or on demand."""

from abc import abstractmethod
from collections.abc import Mapping
from datetime import UTC, datetime
from typing import Any

import msgspec

from holdfast.core.plugin.attention import AttentionContext, Item, Kind, Subject, check_records
from holdfast.core.plugin.external_state import RotatedRecords, ServedPassword, with_fields
from holdfast.core.plugin.fields import Field, Text
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.helpers.credentials import intents, schedule
from holdfast.core.plugin.helpers.credentials.managed_accounts import manage, release
from holdfast.core.plugin.helpers.credentials.rotation import Rotation
from holdfast.core.plugin.helpers.import_paths import Timestamp, import_path, unix_time
from holdfast.core.plugin.internal.contract import HandlerContext, PathSpec, StorageView
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.side_effects import Deadline, SideEffect
from holdfast.core.request import Response
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_ROTATION_STATE: Mapping[str, Field] = {
    "password": Text("The current password; empty if it was never rotated.", bytes_max=4096, secret=True),
    "next_password": Text("The password of an unfinished rotation, if any.", bytes_max=4096, secret=True),
    "last_rotation": Timestamp("When the password was last rotated."),
    "next_rotation": Timestamp("When the password is next rotated."),
}


class StaticRoles[R: Any, S](Folder[R]):
    """The base class for an engine's static roles. kind: a subclass of Rotated with a `username`.

    Subclasses implement `_system`, `_new` and `_set`, which are the callbacks of Rotation.
    """

    period_s_min = 5
    history_fields: tuple[str, ...] = ()
    """The fields in which a role remembers its previous password."""

    def __init__(self, path: str, kind: type[R], name: str = "Name of the role.", *, tree: bool = False) -> None:
        super().__init__(path, kind, "static role", name, tree=tree)
        self._rotation = Rotation(path, kind, self._system, self._new, self._set, self._destination)
        self.run_step = self._rotation.run_step
        self.expedite = self._rotation.expedite
        self.attention = check_records(f"{path}/", kind, self._inspect)
        self._password_fields = ("password", "rotated", *self.history_fields)
        self.rotated_records = RotatedRecords(
            path=f"{path}/",
            record_type=kind,
            subject=lambda name, _role: Subject.listed(Kind.STATIC_ROLE, f"{path}/{name}"),
            password=lambda role: role.password,
            pending=lambda role: role.next_password,
            account=self._account,
            rotated_at=lambda role: role.rotated,
            adopt=self._adopt_newer,
            served=ServedPassword(
                fields=self._password_fields, log_in=self._test_login, begin_rotation=self._begin_rotation
            ),
        )

    async def _adopt_newer(self, ctx: HandlerContext, view: StorageView, name: str, stored: R | None, newer: R) -> None:
        """Store the password from before a restore. Only a rotation that has begun since then continues."""
        now = ctx.now.timestamp()
        role = with_fields(stored, newer, *self._password_fields)
        role = msgspec.structs.replace(role, reapply_at=0)
        is_restored = role.intended <= newer.intended or await intents.is_restored(view, f"{self.path}/{name}")
        if is_restored or not role.next_password:
            role = msgspec.structs.replace(role, next_password="", tries=0, problem="")
        elif role.tries:
            role = msgspec.structs.replace(role, due=now)
        if stored is None:
            await self._check_connection(view, role)
        await manage(view, self._account(role), f"{self.path}/{name}")
        self._rotation.schedule(view, name, stored, role, now)

    async def _test_login(self, ctx: HandlerContext, view: StorageView, role: R, until: Deadline) -> None:  # noqa: ARG002
        await self._log_in(await self._system(view, role), role, until)

    async def _begin_rotation(self, ctx: HandlerContext, view: StorageView, name: str) -> SideEffect:
        response = await self.rotate(msgspec.structs.replace(ctx, fields={"name": name}), view)
        assert response.act is not None
        return response.act

    def _inspect(self, context: AttentionContext, name: str, role: R) -> list[Item]:
        """Report a rotation that has failed or is late. One that missed its window is late until the next succeeds."""
        due = min(role.due, schedule.change_at(role, role.rotated)) if role.rotated else role.due
        subject = Subject.listed(Kind.STATIC_ROLE, f"{self.path}/{name}")
        return context.check_rotation(subject, datetime.fromtimestamp(due, UTC), role.problem)

    async def _check_connection(self, view: StorageView, role: R) -> None:
        """Raise an error if the role's connection is missing."""
        await self._system(view, role)

    @abstractmethod
    async def _system(self, view: StorageView, role: R) -> S: ...

    @abstractmethod
    async def _new(self, context: HandlerContext | PeriodicContext, system: S) -> str: ...

    @abstractmethod
    async def _set(
        self, system: S, role: R, password: str, until: Deadline, /, *, again: datetime | None
    ) -> str | None: ...

    @abstractmethod
    def _credentials_response(self, role: R, now: float) -> dict[str, Any]:
        """Return the response data for a credentials request."""

    async def _log_in(self, system: S, role: R, until: Deadline) -> None:  # noqa: ARG002
        """Log in as the role's account. Raises as `ServedPassword.log_in` does."""
        raise FailedPrecondition("its engine has no such test")

    def _destination(self, role: R) -> str:  # noqa: ARG002
        """Name the role's external system, if the mount has several."""
        return ""

    def _account(self, role: R) -> str:
        """Return the string that identifies the role's account within the mount."""
        username: str = role.username
        return username

    async def _admit(self, ctx: HandlerContext, view: StorageView, before: R | None, after: R) -> bool:  # noqa: ARG002
        """Validate a role, and return whether to skip the initial rotation. Raises if the role cannot be used."""
        return False

    async def read(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Read a role without its password, and with the error of a failing rotation."""
        role = await self.existing(ctx, view)
        problem = {"rotation_tries": role.tries, "rotation_problem": role.problem} if role.tries else {}
        return Response(data={**self.to_response(ctx.fields["name"], role), **problem})

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return the current credentials of a static role's account."""
        role = await self.load(ctx, view)
        if not role.password:
            raise FailedPrecondition(
                "the password has not been rotated yet, so Holdfast does not know it: see rotate-role/<name>"
            )
        return Response(data=self._credentials_response(role, ctx.now.timestamp()))

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create a role, which rotates its password, or update a role's schedule."""
        name, now = ctx.fields["name"], ctx.now.timestamp()
        before = await self.find(ctx, view)
        after = self._changed(before, {key: value for key, value in ctx.data.items() if value is not None})
        skip_rotation = await self._admit(ctx, view, before, after)
        if before is not None and self._account(before) != self._account(after):
            release(view, self._account(before))
        await manage(view, self._account(after), f"{self.path}/{name}")
        if before is None and not skip_rotation:
            return await self._rotation.begin(ctx, view, name, None, after)
        after = after if before is not None else msgspec.structs.replace(after, rotated=now)
        self._rotation.schedule(view, name, before, after, now)
        return Response()

    def import_path(self, parameters: Mapping[str, Field]) -> PathSpec:
        """Return the path that imports a role with its current password. parameters: those of the role."""
        pattern = f"{self.path}/{{name...}}" if self._tree else f"{self.path}/{{name}}"
        return import_path(pattern, self._import, "Import a static role.", {**parameters, **_ROTATION_STATE})

    async def _import(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Store a role with its password and schedule, without rotating the password."""
        name, now = ctx.fields["name"], ctx.now.timestamp()
        sent = {key: value for key, value in ctx.data.items() if value is not None and key not in _ROTATION_STATE}
        role = msgspec.structs.replace(
            self._changed(None, sent),
            password=ctx.data["password"],
            next_password=ctx.data["next_password"],
            rotated=unix_time(ctx.data["last_rotation"]) or now,
        )
        await self._check_connection(view, role)
        await manage(view, self._account(role), f"{self.path}/{name}")
        role = _with_next_rotation(role, unix_time(ctx.data["next_rotation"]), now)
        self._rotation.adopt(view, name, await self.find(ctx, view), role, now)
        await intents.mark_current(view, f"{self.path}/{name}")
        return Response()

    def _changed(self, before: R | None, sent: Mapping[str, Any]) -> R:
        """Return the role with the request's parameters applied. Raises InvalidArgument."""
        sent = {key: value for key, value in sent.items() if key in self.kind.__struct_fields__}
        if before is None and not sent.get("username"):
            raise InvalidArgument("username is missing", field="username")
        if before is not None and sent.get("username", before.username) != before.username:
            raise InvalidArgument(
                "the username of a static role cannot be changed: create another role", field="username"
            )
        after: R = self.kind(**sent) if before is None else msgspec.structs.replace(before, **sent)
        if after.rotation_period < self.period_s_min:
            raise InvalidArgument(
                f"rotation_period must be {self.period_s_min} seconds or more", field="rotation_period"
            )
        return after

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete a role. The external account remains."""
        role = await self.find(ctx, view)
        if role is not None:
            self._delete_role(view, ctx.fields["name"], role)
        return Response()

    def _delete_role(self, view: StorageView, name: str, role: R) -> None:
        self._rotation.delete(view, name, role)
        release(view, self._account(role))

    async def rotate(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Rotate a role's password now."""
        role = await self.load(ctx, view)
        return await self._rotation.begin(ctx, view, ctx.fields["name"], role, role)


def _with_next_rotation[R: Any](role: R, next_rotation: float, now: float) -> R:
    """Return an imported role whose next rotation is at the given Unix time, if that is not 0.

    The next rotation is computed from the last one, but Vault restarts the schedule when it is edited. The recorded
    time of the last rotation is then moved, because applications rely on the TTL of their password.
    """
    if not next_rotation or abs(schedule.change_at(role, role.rotated) - next_rotation) < 1:
        return role
    rotated = next_rotation - role.rotation_period if role.rotation_period else min(now, next_rotation - 1)
    return msgspec.structs.replace(role, rotated=rotated)
