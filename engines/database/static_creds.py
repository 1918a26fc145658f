"""Static roles: existing database users whose passwords are rotated on a schedule or on request."""

import dataclasses
from collections.abc import Mapping, Sequence
from datetime import datetime
from functools import partial
from typing import Any, NamedTuple

import msgspec

from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.helpers.credentials import schedule, static_roles
from holdfast.core.plugin.helpers.times import rfc3339_of
from holdfast.core.plugin.names import names_in, paced
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import Reference
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.database.credential_types import (
    CERTIFICATE,
    CREDENTIAL_CONFIG,
    CREDENTIAL_TYPE,
    RSA_KEY,
    check_issuable,
    key_config,
)
from holdfast.engines.database.credentials import new_key, public_key
from holdfast.engines.database.drivers import Connections, check_allowed
from holdfast.engines.database.passwords import new_password
from holdfast.engines.database.records import (
    CONFIG,
    STATIC,
    Config,
    Statements,
    StaticRole,
    check_plugin_allowed,
    connection,
    credential_config,
    find,
    for_role,
    with_credential_config,
)
from holdfast.engines.database.statements import SQL_QUOTE_CHARACTERS, is_sql_safe
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

_PERIOD_S_MIN, _WINDOW_S_MIN = 5, 3600

_PARAMETERS: Mapping[str, Field] = {
    "db_name": Text(
        "The name of the connection under config/.",
        default=None,
        refers_to=Reference("connection", "config"),
        label="DB name",
    ),
    "username": Text("The name of an existing database user. Cannot be changed later.", default=None),
    "rotation_period": Duration("The interval between password rotations: at least 5 seconds."),
    "rotation_schedule": Text(
        'The rotation schedule, as a cron expression in UTC, such as "0 3 * * SAT".', default=None
    ),
    "rotation_window": Duration("How long after the scheduled time a rotation may still start: at least an hour."),
    "rotation_statements": Statements(
        "The SQL statements that set the password of {{name}} to {{password}}. If omitted, built-in statements"
        " are used.",
        if_empty=IfEmpty.NOTHING,
    ),
    "credential_type": CREDENTIAL_TYPE,
    "credential_config": CREDENTIAL_CONFIG,
    "skip_import_rotation": Boolean(
        "Do not rotate the password when the role is created, but only when it is first due.", default=None
    ),
}


class _System(NamedTuple):
    config: Config
    key_bits: int
    """The size of a role's RSA key; 0 for a password."""


class StaticRoles(static_roles.StaticRoles[StaticRole, _System]):
    """Handles `static-roles`, `static-creds` and `rotate-role`."""

    def __init__(self, connections: Connections) -> None:
        super().__init__(STATIC, StaticRole)
        self._connections = connections

    def paths(self) -> Sequence[PathSpec]:
        """Return the routes for static roles."""
        return (
            *self.record_paths(
                OperationSpec(
                    self.write, "Create or update the static role. Omitted parameters keep their values.", _PARAMETERS
                ),
                "A static role: an existing user whose password is rotated periodically.",
                several="Static roles: existing database users whose passwords the engine rotates.",
                deletion="Delete the static role, but not the database user.",
            ),
            PathSpec(
                "static-creds/{name}",
                {Operation.READ: OperationSpec(self.creds, "Read the static role's current username and password.")},
                "The credentials of a static role.",
                captures=self.captures,
            ),
            PathSpec(
                "rotate-role/{name}",
                {Operation.UPDATE: OperationSpec(self.rotate, "Rotate the static role's password now.")},
                "Rotates the password of a static role.",
                captures=self.captures,
            ),
            self.import_path(_PARAMETERS),
        )

    async def write(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a static role."""
        return await super().write(await self._with_credentials(ctx, view), view)

    async def _import(self, ctx: HandlerContext, view: StorageView) -> Response:
        return await super()._import(await self._with_credentials(ctx, view), view)

    async def _with_credentials(self, ctx: HandlerContext, view: StorageView) -> HandlerContext:
        """Return the context of a write with `credential_config` replaced by the role's fields."""
        before, data = await self.find(ctx, view), dict(with_credential_config(ctx).data)
        stored_type = (before.credential_type if before else "") or "password"
        credential_type = data["credential_type"] or stored_type
        if credential_type == CERTIFICATE or (before and credential_type != stored_type):
            raise InvalidArgument(
                f'unsupported credential_type: "{credential_type}": a static role has a password or an RSA key, and'
                " keeps its type",
                field="credential_type",
            )
        if credential_type == RSA_KEY:
            options = ctx.data["credential_config"] or (before.key_config if before else {})
            data |= {"credential_type": RSA_KEY, "key_config": key_config(RSA_KEY, options)}
        return msgspec.structs.replace(ctx, data=data)

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Return the user's current credentials, if the connection still allows the role."""
        check_allowed(await self._load_config(view, await self.load(ctx, view)), ctx.fields["name"])
        return await super().creds(ctx, view)

    async def rotate(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Rotate the password now, if the connection still allows the role."""
        await self._allowed_connection(ctx.fields["name"], view, await self.load(ctx, view))
        return await super().rotate(ctx, view)

    async def rotate_if_due(self, context: PeriodicContext, view: StorageView, name: str) -> None:
        """Run one due step of a scheduled rotation. It fails while the connection does not allow the role."""
        rotation = dataclasses.replace(self._rotation, system=partial(self._allowed_connection, name))
        await rotation.run_step(context, view, name)

    async def _allowed_connection(self, name: str, view: StorageView, role: StaticRole) -> _System:
        system = await self._system(view, role)
        check_allowed(system.config, name)
        return system

    async def names(self, ctx: HandlerContext, view: StorageView) -> Response:
        """List the static roles, with the error of each role whose rotation is failing."""
        names, warnings = await names_in(ctx, view, STATIC)
        roles = {name: await find(view, STATIC, name, StaticRole) async for name in paced(names)}
        failing = {name: {"rotation_problem": role.problem} for name, role in roles.items() if role and role.tries}
        return Response(data={"keys": names, **({"key_info": failing} if failing else {})}, warnings=warnings)

    def to_response(self, name: str, record: StaticRole) -> dict[str, Any]:  # noqa: ARG002
        """Describe a static role in Vault's format."""
        return {
            "db_name": record.db_name,
            "username": record.username,
            "credential_type": record.credential_type,
            "rotation_statements": list(record.rotation_statements),
            "skip_import_rotation": record.skip_import_rotation,
            "last_vault_rotation": rfc3339_of(record.rotated or None),
            **credential_config(record),
            **_schedule_fields(record),
        }

    def _credentials_response(self, role: StaticRole, now: float) -> dict[str, Any]:
        return {
            "username": role.username,
            role.credential_type or "password": role.password,
            "last_vault_rotation": rfc3339_of(role.rotated),
            "ttl": max(0, int(schedule.change_at(role, now) - now)),
            **_schedule_fields(role),
        }

    def _changed(self, before: StaticRole | None, sent: Mapping[str, Any]) -> StaticRole:
        return _new_role(sent) if before is None else _changed(before, sent)

    async def _admit(
        self,
        ctx: HandlerContext,
        view: StorageView,
        before: StaticRole | None,  # noqa: ARG002
        after: StaticRole,
    ) -> bool:
        config = await connection(view, after.db_name)
        check_allowed(config, ctx.fields["name"])
        check_issuable(config, after.credential_type)
        if after.username == config.username:
            raise InvalidArgument(
                "the engine itself connects as this user: use rotate-root/<name> instead", field="username"
            )
        if ctx.data["skip_import_rotation"] is None:
            return config.skip_static_role_import_rotation
        return after.skip_import_rotation

    def _destination(self, role: StaticRole) -> str:
        return role.db_name

    def _account(self, role: StaticRole) -> str:
        return f"{role.db_name}/{role.username}"

    async def _load_config(self, view: StorageView, role: StaticRole) -> Config:
        config = await find(view, CONFIG, role.db_name, Config)
        if config is None:
            raise FailedPrecondition("the role's connection no longer exists")
        check_issuable(config, role.credential_type)
        return config

    async def _check_connection(self, view: StorageView, role: StaticRole) -> None:
        """An import or a restore keeps the role's password, even if the namespace may not use the plugin."""
        await self._load_config(view, role)

    async def _system(self, view: StorageView, role: StaticRole) -> _System:
        config = await self._load_config(view, role)
        await check_plugin_allowed(view, config)
        return _System(for_role(config, role), role.key_config.get("key_bits", 0))

    async def _new(self, context: HandlerContext | PeriodicContext, system: _System) -> str:
        if system.key_bits:
            return await context.generate(new_key, "rsa", system.key_bits)
        return await new_password(context, system.config)

    async def _log_in(self, system: _System, role: StaticRole, until: Deadline) -> None:
        await self._connections.log_in_as(system.config, role.username, role.password, until)

    async def _set(
        self,
        system: _System,
        role: StaticRole,
        password: str,
        until: Deadline,
        /,
        *,
        again: datetime | None,
    ) -> None:
        change = self._connections.set_public_key if system.key_bits else self._connections.set_password
        credential = public_key(password) if system.key_bits else password
        try:
            await change(system.config, role.username, credential, role.rotation_statements, until)
        except FailedPrecondition as error:
            if system.config.binary and not role.rotated and again is None:  # as in Vault, the role is not created
                raise NothingDone(error) from None
            raise


def _new_role(sent: Mapping[str, Any]) -> StaticRole:
    for needed in ("db_name", "username"):
        if not sent.get(needed):
            raise InvalidArgument(f"{needed} is missing", field=needed)
    if not is_sql_safe(sent["username"]):
        raise InvalidArgument(f"username must not contain any of {' '.join(SQL_QUOTE_CHARACTERS)}", field="username")
    if not sent.get("rotation_period") and not sent.get("rotation_schedule"):
        raise InvalidArgument("send rotation_period or rotation_schedule", field="rotation_period")
    return _changed(StaticRole(username=sent["username"], db_name=sent["db_name"]), sent)


def _changed(role: StaticRole, sent: Mapping[str, Any]) -> StaticRole:
    """Return the role with the request's parameters applied. Raises InvalidArgument."""
    if sent.get("username", role.username) != role.username:
        raise InvalidArgument("the username of a static role cannot be changed: create another role", field="username")
    if sent.get("rotation_period") and sent.get("rotation_schedule"):
        raise InvalidArgument("send rotation_period or rotation_schedule, not both", field="rotation_period")
    if "rotation_period" in sent and sent["rotation_period"] < _PERIOD_S_MIN:
        raise InvalidArgument(f"rotation_period must be {_PERIOD_S_MIN} seconds or more", field="rotation_period")
    if sent.get("rotation_window") and sent["rotation_window"] < _WINDOW_S_MIN:
        raise InvalidArgument(f"rotation_window must be {_WINDOW_S_MIN} seconds or more", field="rotation_window")
    if sent.get("rotation_schedule"):
        schedule.check(sent["rotation_schedule"])
        sent = {**sent, "rotation_period": 0}
    elif sent.get("rotation_period"):
        sent = {**sent, "rotation_schedule": "", "rotation_window": 0}
    if sent.get("rotation_window") and not sent.get("rotation_schedule", role.rotation_schedule):
        raise InvalidArgument("rotation_window requires rotation_schedule", field="rotation_window")
    return msgspec.structs.replace(role, **sent)


def _schedule_fields(role: StaticRole) -> dict[str, Any]:
    if role.rotation_period:
        return {"rotation_period": role.rotation_period}
    window = {"rotation_window": role.rotation_window} if role.rotation_window else {}
    return {"rotation_schedule": role.rotation_schedule, **window}
