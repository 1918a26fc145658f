"""Static roles: users that were there before, whose key the engine changes by time.

Until the next change, the key before stays valid. Who knows it goes on with it.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Act,
    Duration,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.acting import ActContext, Deadline, Threads
from holdfast.core.plugin.helpers.credentials import static_roles
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find
from holdfast.core.plugin.times import rfc3339_of
from holdfast.engines.aws.cloud import Cloud
from holdfast.engines.aws.records import CONFIG, ROOT, STATIC, Root, StaticRole
from holdfast.proto.errors import FailedPrecondition

_MEMBERS: Mapping[str, Field] = {
    "username": Text("The name of an existing IAM user. Cannot be changed later.", default=None),
    "rotation_period": Duration("The interval between key rotations: at least a minute."),
}


class StaticRoles(static_roles.StaticRoles[StaticRole, Root]):
    """See the module."""

    period_s_min = 60

    def __init__(self, cloud: Cloud, threads: Threads) -> None:
        super().__init__(STATIC, StaticRole)
        self._cloud = cloud
        self._threads = threads

    def paths(self) -> Sequence[PathSpec]:
        """Their part of the engine's."""
        return (
            *self.record_paths(
                OperationSpec(self.write, "Create the static role, or update its rotation period.", _MEMBERS),
                "A static role: an existing IAM user whose access key is rotated periodically.",
                several="Static roles.",
                deletion="Delete the static role and its access key, but not the IAM user.",
            ),
            PathSpec(
                "static-creds/{name}",
                {Operation.READ: OperationSpec(self.creds, "Read the current access key.")},
                "The credentials of a static role.",
                captures=self.captures,
            ),
        )

    def shown(self, name: str, record: StaticRole) -> dict[str, Any]:
        """See Folder."""
        return {"name": name, "username": record.username, "rotation_period": record.rotation_period}

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """The key."""
        role = await self.existing(ctx, view)
        if not role.password:
            raise FailedPrecondition("the access key has not been created yet: check static-roles/<name>")
        return Response(data=self._given(role, ctx.now.timestamp()))

    def _given(self, role: StaticRole, now: float) -> dict[str, Any]:  # noqa: ARG002
        key_id, secret = role.key
        expiration = rfc3339_of(role.rotated + role.rotation_period)
        return {"access_key": key_id, "secret_key": secret, "expiration": expiration}

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Make a role, which makes a key; or change when that is done."""
        written = await super().write(ctx, view)
        return msgspec.structs.replace(written, data=(await self.read(ctx, view)).data)

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete the key, then forget the role."""
        name = ctx.fields["name"]
        role = await self.find(ctx, view)
        if role is None:
            return Response()
        if role.next_password and not role.tries:
            raise FailedPrecondition("a rotation of this key is in progress: retry in a minute")
        root = await self._system(view, role)

        async def do(context: ActContext) -> None:
            if role.next_password:  # a change failed, and may have made a key that nobody knows
                known = (role.key[0], role.before)
                await self._threads(
                    self._cloud.forget_keys, root, role.username, known, role.intended, ctx.now, context.until
                )
            for key_id in filter(None, (role.key[0], role.before)):
                await self._threads(self._cloud.remove_key, root, role.username, key_id, context.until)

        async def record(view: StorageView) -> None:
            stored = await find(view, f"{STATIC}/{name}", StaticRole)
            if stored and (stored.password, stored.next_password) != (role.password, role.next_password):
                raise FailedPrecondition("the key was rotated concurrently: retry")
            if stored is not None:
                self._forget(view, name, stored)

        return Response(act=Act(do=do, record=record))

    async def _system(self, view: StorageView, role: StaticRole) -> Root:  # noqa: ARG002
        return await find(view, f"{CONFIG}/{ROOT}", Root) or Root()

    async def _new(self, context: HandlerContext | PeriodicContext, system: Root) -> str:  # noqa: ARG002
        """What stands for a key that is being made: AWS makes it up."""
        return context.random_bytes(16).hex()

    async def _set(
        self, root: Root, role: StaticRole, password: str, until: Deadline, *, again: datetime | None
    ) -> str | None:
        key_id, _ = role.key
        if again:  # somebody may have made one that nobody knows
            since = role.intended or role.rotated
            await self._threads(
                self._cloud.forget_keys, root, role.username, (key_id, role.before), since, again, until
            )
        if password == role.password:
            return None
        key = await self._threads(self._cloud.change_key, root, role.username, key_id, until)
        return f"{key.key_id}:{key.secret}"
