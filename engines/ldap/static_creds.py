"""Static roles: existing accounts whose passwords are rotated on a schedule or on request."""

from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import msgspec

from holdfast.core.plugin import (
    Boolean,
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
from holdfast.core.plugin.helpers.credentials import intents, static_roles
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, Threads
from holdfast.engines.ldap.client import LdapClient
from holdfast.engines.ldap.ldif import normalize_dn
from holdfast.engines.ldap.records import (
    STATIC,
    Config,
    StaticRole,
    load_config,
    new_password,
)
from holdfast.proto.errors import FailedPrecondition

_PARAMETERS: Mapping[str, Field] = {
    "username": Text("The name of an existing account. Cannot be changed later.", default=None, restricts=False),
    "dn": Text("The DN of the account. If omitted, the account is searched for by username.", default=None),
    "rotation_period": Duration("The interval between password rotations: at least 5 seconds.", restricts=False),
    "skip_import_rotation": Boolean(
        "Do not rotate the password when the role is created, but only when it is first due.", default=None
    ),
}


class StaticRoles(static_roles.StaticRoles[StaticRole, Config]):
    """Handles `static-role`, `static-cred` and `rotate-role`."""

    history_fields = ("last_password",)

    def __init__(self, directory: LdapClient, threads: Threads, name: str) -> None:
        super().__init__(STATIC, StaticRole, name, tree=True)
        self._directory = directory
        self._threads = threads

    def paths(self) -> Sequence[PathSpec]:
        """Return the routes for static roles."""
        return (
            *self.record_paths(
                OperationSpec(
                    self.write,
                    "Create or update the static role. Omitted parameters keep their values.",
                    _PARAMETERS,
                    calls_external=True,
                ),
                "A static role: an existing account whose password is rotated periodically.",
                deletion="Delete the static role, but not the account.",
            ),
            PathSpec(
                "static-cred/{name...}",
                {Operation.READ: OperationSpec(self.creds, "Read the static role's current username and password.")},
                "The credentials of a static role.",
                captures=self.captures,
            ),
            PathSpec(
                "rotate-role/{name...}",
                {Operation.UPDATE: OperationSpec(self.rotate, "Rotate the static role's password now.")},
                "Rotates the password of a static role.",
                captures=self.captures,
            ),
            self.import_path({**_PARAMETERS, "last_password": Text("The previous password.", secret=True)}),
        )

    def to_response(self, name: str, record: StaticRole) -> dict[str, Any]:  # noqa: ARG002
        return {
            "username": record.username,
            "dn": record.dn,
            "rotation_period": record.rotation_period,
            "last_vault_rotation": rfc3339_of(record.rotated or None),
        }

    def _account(self, role: StaticRole) -> str:
        return role.username.casefold()  # LDAP names are case-insensitive

    def _credentials_response(self, role: StaticRole, now: float) -> dict[str, Any]:
        ttl_s = max(0, int(role.rotated + role.rotation_period - now))
        return {
            **self.to_response("", role),
            "password": role.password,
            "last_password": role.last_password,
            "ttl": ttl_s,
        }

    async def _admit(
        self,
        ctx: HandlerContext,
        view: StorageView,
        before: StaticRole | None,
        after: StaticRole,  # noqa: ARG002
    ) -> bool:
        if before is not None:
            return False
        config, skips = await load_config(view), ctx.data["skip_import_rotation"]
        return config.skip_static_role_import_rotation if skips is None else skips

    async def _system(self, view: StorageView, role: StaticRole) -> Config:  # noqa: ARG002
        return await load_config(view)

    async def _new(self, context: HandlerContext | PeriodicContext, system: Config) -> str:
        return await new_password(context, system)

    async def _set(
        self,
        system: Config,
        role: StaticRole,
        password: str,
        until: Deadline,
        /,
        *,
        again: datetime | None,  # noqa: ARG002
    ) -> None:
        await self._threads(self._directory.set_password, system, role.username, role.dn, password, until)

    async def _test_login(self, ctx: HandlerContext, view: StorageView, role: StaticRole, until: Deadline) -> None:
        await super()._test_login(ctx, view, role, until)
        was_just_set = role.rotated == ctx.now.timestamp()
        if (await self._system(view, role)).schema == "ad" and not was_just_set:
            raise FailedPrecondition("Active Directory also accepts a replaced password for a while")

    async def _log_in(self, system: Config, role: StaticRole, until: Deadline) -> None:
        await self._threads(self._directory.log_in, system, role.username, role.dn, role.password, until)

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a role. A new `dn` causes a rotation, unless the account has only moved."""
        before = await self.find(ctx, view)
        dn = ctx.data["dn"]
        if before is None or dn is None or normalize_dn(dn) == normalize_dn(before.dn):
            return await super().write(ctx, view)
        after = self._changed(before, {key: value for key, value in ctx.data.items() if value is not None})
        if await self._needs_new_password(ctx, view, after):
            return await self._replace_account(ctx, view, before, after)
        return await super().write(ctx, view)

    async def _needs_new_password(self, ctx: HandlerContext, view: StorageView, role: StaticRole) -> bool:
        """Return whether the role has a password that its account does not accept."""
        if not role.password:
            return bool(role.next_password)
        config = await load_config(view)
        until = Deadline(SIDE_EFFECT_S)
        return not await ctx.compute(self._directory.has_password, config, role.username, role.dn, role.password, until)

    async def _replace_account(
        self, ctx: HandlerContext, view: StorageView, before: StaticRole, after: StaticRole
    ) -> Response:
        """Rotate the new account's password. If that certainly has no effect, the role keeps its previous account."""
        name = ctx.fields["name"]
        path = f"{self.path}/{name}"
        was_restored = await intents.is_restored(view, path)
        after = msgspec.structs.replace(
            after, password="", last_password="", next_password="", reapply_at=0, tries=0, problem=""
        )
        rotation = (await self._rotation.begin(ctx, view, name, before, after)).act
        assert rotation is not None
        intended = await self.load(ctx, view)

        async def revert(view: StorageView) -> None:
            stored = await self.find(ctx, view)
            if stored is None or stored.next_password != intended.next_password:
                return
            self._rotation.schedule(view, name, stored, before, ctx.now.timestamp())
            if was_restored:
                intents.mark_restored(view, path)

        return Response(act=msgspec.structs.replace(rotation, forget=revert))

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete a role. Through Vault's API, deleting a missing role is an error, as in Vault."""
        if ctx.vault_api and await self.find(ctx, view) is None:
            raise FailedPrecondition(
                "queue is empty: there is no such static role to delete", details=MISSING_PREREQUISITE
            )
        return await super().delete(ctx, view)
