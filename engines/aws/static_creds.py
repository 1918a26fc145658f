"""Static roles: existing IAM users whose access keys are rotated on a schedule.

The previous key stays valid until the next rotation, so clients that still use it keep working.
"""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Duration,
    Field,
    HandlerContext,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers.credentials import static_roles
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, LoginRejected, SideEffectContext, Threads
from holdfast.engines.aws.client import AwsClient
from holdfast.engines.aws.obligations import search_for_key
from holdfast.engines.aws.records import STATIC, RootConfig, StaticRole, load_root, load_root_for_issuing
from holdfast.proto.errors import FailedPrecondition

_PARAMETERS: Mapping[str, Field] = {
    "username": Text("The name of an existing IAM user. Cannot be changed later.", default=None),
    "rotation_period": Duration("The interval between key rotations: at least a minute."),
}


class StaticRoles(static_roles.StaticRoles[StaticRole, RootConfig]):
    """Handles `static-roles` and `static-creds`."""

    period_s_min = 60
    history_fields = ("before",)

    def __init__(self, cloud: AwsClient, threads: Threads) -> None:
        super().__init__(STATIC, StaticRole)
        self._cloud = cloud
        self._threads = threads

    def paths(self) -> Sequence[PathSpec]:
        """Return the routes for static roles."""
        return (
            *self.record_paths(
                OperationSpec(
                    self.write,
                    "Create the static role, or update its rotation period.",
                    _PARAMETERS,
                    calls_external=True,
                ),
                "A static role: an existing IAM user whose access key is rotated periodically.",
                several="Static roles: existing IAM users whose access keys the engine rotates.",
                deletion="Delete the static role and its access key, but not the IAM user.",
            ),
            PathSpec(
                "static-creds/{name}",
                {Operation.READ: OperationSpec(self.creds, "Read the current access key.")},
                "The credentials of a static role.",
                captures=self.captures,
            ),
            self.import_path({**_PARAMETERS, "id": Text("The unique ID of the IAM user.")}),
        )

    def to_response(self, name: str, record: StaticRole) -> dict[str, Any]:
        no_assumed_role = dict.fromkeys(("assume_role_arn", "assume_role_session_name", "external_id"), "")
        return {
            "name": name,
            "id": record.id,
            "username": record.username,
            "rotation_period": record.rotation_period,
            **no_assumed_role,
        }

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return the role's current access key."""
        role = await self.existing(ctx, view)
        if not role.password:
            raise FailedPrecondition("the access key has not been created yet: check static-roles/<name>")
        return Response(data=self._credentials_response(role, ctx.now.timestamp()))

    def _credentials_response(self, role: StaticRole, now: float) -> dict[str, Any]:  # noqa: ARG002
        key_id, secret = role.key
        expiration = rfc3339_of(role.rotated + role.rotation_period)
        return {"access_key": key_id, "secret_key": secret, "expiration": expiration}

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create a static role and its first access key, or update the rotation period."""
        if ctx.data["username"] and await self.find(ctx, view) is None:
            root = await load_root_for_issuing(view)
            user_id = await ctx.compute(self._cloud.user_id, root, ctx.data["username"], Deadline(SIDE_EFFECT_S / 3))
            ctx = msgspec.structs.replace(ctx, data={**ctx.data, "id": user_id})
        written = await super().write(ctx, view)
        return msgspec.structs.replace(written, data=(await self.read(ctx, view)).data)

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete the role's access keys, then the role."""
        name = ctx.fields["name"]
        role = await self.find(ctx, view)
        if role is None:
            return Response()
        if role.next_password and not role.tries:
            raise FailedPrecondition("a rotation of this key is in progress: retry in a minute")
        root = await load_root(view)
        missing: set[str] = set()

        async def do(context: SideEffectContext) -> None:
            if role.next_password:  # a failed rotation may have left an orphaned key
                known = (role.key[0], role.before)
                await self._threads(
                    self._cloud.delete_unknown_keys, root, role.username, known, role.intended, ctx.now, context.until
                )
            for key_id in filter(None, (role.key[0], role.before)):
                if not await self._threads(self._cloud.remove_key, root, role.username, key_id, context.until):
                    missing.add(key_id)

        async def record(view: StorageView) -> None:
            stored = await find(view, f"{STATIC}/{name}", StaticRole)
            if stored and (stored.password, stored.next_password) != (role.password, role.next_password):
                raise FailedPrecondition("the key was rotated concurrently: retry")
            if stored is not None:
                self._delete_role(view, name, stored)
            for key_id in missing:
                await search_for_key(view, role, key_id, ctx.now.timestamp())

        return Response(act=SideEffect(do=do, record=record))

    async def _system(self, view: StorageView, role: StaticRole) -> RootConfig:  # noqa: ARG002
        return await load_root_for_issuing(view)

    async def _check_connection(self, view: StorageView, role: StaticRole) -> None:
        """The engine needs no configuration."""

    async def _new(self, context: HandlerContext | PeriodicContext, system: RootConfig) -> str:  # noqa: ARG002
        """Return a placeholder for the pending key, since AWS generates the real one."""
        return context.random_bytes(16).hex()

    async def _log_in(self, system: RootConfig, role: StaticRole, until: Deadline) -> None:
        """A key's secret never changes, so its status tells whether it works."""
        if not await self._threads(self._cloud.has_active_key, system, role.username, role.key[0], until):
            raise LoginRejected(FailedPrecondition("the access key was deleted or deactivated"))

    async def _set(
        self, root: RootConfig, role: StaticRole, password: str, until: Deadline, *, again: datetime | None
    ) -> str | None:
        key_id, _ = role.key
        if again:  # an earlier attempt may have left an orphaned key
            since = role.intended or role.rotated
            await self._threads(
                self._cloud.delete_unknown_keys, root, role.username, (key_id, role.before), since, again, until
            )
        if password == role.password:
            return None
        key = await self._threads(self._cloud.change_key, root, role.username, key_id, until)
        return f"{key.key_id}:{key.secret}"
