"""The database engine's routes, compatible with Vault's. Storage is in `records.py` and static roles in
`static_creds.py`."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import datetime, timedelta
from functools import partial
from typing import Any

import msgspec
import structlog

from holdfast.common import insecure
from holdfast.common.database_drivers import DRIVERS
from holdfast.core.leases.repointing import Repointing
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    IfEmpty,
    Integer,
    NewLease,
    Object,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
    Text,
    Texts,
)
from holdfast.core.plugin.declared import no_effect, parameters
from holdfast.core.plugin.diagnostics import Finding
from holdfast.core.plugin.external_state import ExternalState
from holdfast.core.plugin.fields import INTEGER_MAX, OtherParameters
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import Password
from holdfast.core.plugin.helpers import deleted_connections
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.core.plugin.helpers.credentials.root_settings import NO_SCHEDULED_ROTATION
from holdfast.core.plugin.helpers.destination_turns import do_next_due
from holdfast.core.plugin.helpers.due_index import DUE
from holdfast.core.plugin.helpers.import_paths import import_path
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.internal.probes import Probe
from holdfast.core.plugin.leasing import LEASE_CALL_S, ImportedLease, LeaseContext, RenewalRejected, limit_renewal
from holdfast.core.plugin.names import all_names, paced
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import (
    PASSWORD_POLICY,
    ROTATION_FIELDS,
    UNCONFIRMED,
    EnginePresentation,
    Format,
    Reference,
    masked,
    unmasked,
)
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, NothingDone, SideEffectContext
from holdfast.engines.database import credentials, unused_details
from holdfast.engines.database.binary import configs as binary_configs
from holdfast.engines.database.binary.details import readable
from holdfast.engines.database.credential_types import (
    CERTIFICATE,
    CREDENTIAL_CONFIG,
    CREDENTIAL_TYPE,
    check_issuable,
    key_config,
)
from holdfast.engines.database.diagnostics import INVENTORY, diagnose_mount
from holdfast.engines.database.driver import UNSEEN_SESSIONS, Revocation, Tls, name_servers, redact_url
from holdfast.engines.database.driver_parameters import DRIVER_PARAMETERS, pop_driver_parameters
from holdfast.engines.database.drivers import Connections, check_allowed, is_allowed
from holdfast.engines.database.records import (
    CONFIG,
    DELETED_ROLES,
    ROLES,
    SCRAM,
    STATIC,
    Config,
    Role,
    Statements,
    StaticRole,
    check_plugin_allowed,
    connection,
    credential_config,
    find,
    fits_in_lease,
    save,
    with_credential_config,
)
from holdfast.engines.database.rotate_root import RootPassword
from holdfast.engines.database.statements import find_account_hosts, is_sql_safe
from holdfast.engines.database.static_creds import StaticRoles
from holdfast.engines.database.tls import check_tls
from holdfast.engines.database.users import NewUser
from holdfast.proto.errors import (
    Conflict,
    FailedPrecondition,
    HoldfastError,
    InvalidArgument,
    Unavailable,
)

log = structlog.stdlib.get_logger(__name__)

_EXPIRATION_MARGIN_S = 5
"""How long a database user remains valid after its lease expires, to allow for clock skew."""

_PEM_BYTES_MAX = 256 * 1024
"""The size limit of a PEM parameter, large enough for the CA bundles of cloud providers."""

_CONFIG: Mapping[str, Field] = {
    "plugin_name": Text(
        "The database plugin, such as postgresql-database-plugin.",
        default=None,
        refers_to=Reference("database plugin", "/sys/plugins/catalog/database", built_in=tuple(DRIVERS)),
    ),
    "plugin_version": Text("The version of a binary plugin in the catalog.", default=None),
    "connection_url": Text(
        "The connection URL, with the placeholders {{username}} and {{password}}.", bytes_max=4096, default=None
    ),
    "username": Text("The database user that the engine connects as.", default=None),
    "password": Password("The password of the database user in `username`. It is never returned.", default=None),
    "allowed_roles": Texts(
        "The roles that may use this connection. * matches any characters.", default=None, if_empty=IfEmpty.NOTHING
    ),
    "verify_connection": Boolean("Verify the connection before storing it.", default=None),
    "root_rotation_statements": Statements(
        "The SQL statements that change the password of the engine's own user.", if_empty=IfEmpty.NOTHING
    ),
    "username_template": Text("The template for the names of dynamic users.", bytes_max=2048, default=None),
    "password_policy": Text(
        "The password policy for all passwords generated for this connection.", default=None, refers_to=PASSWORD_POLICY
    ),
    "max_open_connections": Integer(
        "The maximum number of open connections. 0 selects the default of 4. A value below 0 or above 64 means 64.",
        minimum=-INTEGER_MAX,
    ),
    "max_idle_connections": Integer(
        "Accepted for compatibility with Vault: idle connections are closed soon.", minimum=-INTEGER_MAX
    ),
    "max_connection_lifetime": Text(
        "How long a connection may be reused. The default and the maximum are 30 seconds.", default=None
    ),
    "password_authentication": Text(
        "How new passwords are sent to PostgreSQL. With scram-sha-256 they are hashed first, so that they cannot"
        " appear in the server's log.",
        choices=("password", SCRAM),
        default=None,
    ),
    "skip_static_role_import_rotation": Boolean(
        "The default of skip_import_rotation for new static roles of this connection.", default=None
    ),
    "auth_type": Text(
        "How the engine logs in. The built-in drivers support only usernamepassword, and no cloud IAM.", default=None
    ),
    "self_managed": Boolean("Must be false: static roles are rotated by the engine's own user.", default=None),
    "tls_ca": Text(
        "The CA certificates that verify the server, in PEM. Makes TLS mandatory.",
        bytes_max=_PEM_BYTES_MAX,
        default=None,
        value_format=Format.MULTILINE,
    ),
    "tls_certificate_key": Text(
        "A client certificate and its private key, in PEM. It is never returned.",
        bytes_max=_PEM_BYTES_MAX,
        secret=True,
        default=None,
        value_format=Format.MULTILINE,
    ),
    "tls_certificate": Text(
        "A client certificate in PEM, whose key is in private_key.",
        bytes_max=_PEM_BYTES_MAX,
        default=None,
        value_format=Format.MULTILINE,
    ),
    "private_key": Text(
        "The private key of tls_certificate, in PEM. It is never returned.",
        bytes_max=_PEM_BYTES_MAX,
        secret=True,
        default=None,
        value_format=Format.MULTILINE,
    ),
    "tls_server_name": Text(
        "For MySQL: the name in the server's certificate, if it differs from the host in the URL.",
        pattern=r"[\w:-]{1,63}(\.[\w-]{1,63})*",
        rule="a host name or an IP address",
        default=None,
    ),
    "tls_skip_verify": Boolean(
        "For MySQL: do not verify the server's certificate against tls_ca.", default=None, null_value=False
    ),
    "disable_escaping": Boolean(no_effect("the username and the password are never inserted into the URL")),
    "use_private_ip": Boolean(no_effect("it applies only to cloud IAM authentication")),
    **DRIVER_PARAMETERS,
    "other_details": OtherParameters(
        "The parameters of a binary plugin, which the HTTP API and `holdfast write` also accept at the top level."
        " Built-in drivers ignore them. A read omits those that look like credentials."
    ),
    **parameters(Config),
}
_UNUSED_DETAILS = ("auth_type", "self_managed", "disable_escaping", "use_private_ip")
_DETAILS = (
    "username_template",
    "max_open_connections",
    "max_idle_connections",
    "max_connection_lifetime",
    "password_authentication",
    "tls_ca",
    "tls_certificate",
    "tls_server_name",
    "tls_skip_verify",
)
"""The parameters that a read returns in `connection_details` if they have been written."""

_ROLE: Mapping[str, Field] = {
    "db_name": Text(
        "The name of the connection under config/.",
        default=None,
        refers_to=Reference("connection", "config"),
        label="DB name",
    ),
    "creation_statements": Statements(
        "The SQL statements that create a user from {{name}}, {{password}} and {{expiration}}.",
        if_empty=IfEmpty.EVERYTHING,
    ),
    "revocation_statements": Statements(
        "The SQL statements that drop the user {{name}}. If omitted, built-in statements are used.",
        if_empty=IfEmpty.NOTHING,
        null_value=None,
    ),
    "rollback_statements": Statements(
        "The SQL statements that clean up if the creation of {{name}} fails partway.", if_empty=IfEmpty.NOTHING
    ),
    "renew_statements": Statements(
        "The SQL statements that extend the validity of {{name}} until {{expiration}}.", if_empty=IfEmpty.NOTHING
    ),
    "default_ttl": Duration("The default TTL of a user's lease."),
    "max_ttl": Duration("The maximum TTL of a user's lease, including renewals.", prominent=True),
    "credential_type": CREDENTIAL_TYPE,
    "credential_config": CREDENTIAL_CONFIG,
}
_IMPORTED_CONFIG: Mapping[str, Field] = {
    **_CONFIG,
    "password": Text("The password of the database user in `username`, exactly as stored.", secret=True, default=None),
    "next_password": Text("The password of an unfinished root rotation, if any.", secret=True),
    "details": Object("The connection details that no database plug-in uses."),
}
_IMPORTED_LEASE: Mapping[str, Field] = {
    "username": Text("The name of the dynamic user.", required=True),
    "role": Text("The name of the role.", required=True),
    "db_name": Text("The name of the connection under config/.", required=True, label="DB name"),
    "revocation_statements": Statements(
        "The statements that drop the user once the role is deleted.", default=(), if_empty=IfEmpty.NOTHING
    ),
}


class _Connections(Folder[Config]):
    label = "Connections"

    def __init__(self, connections: Connections) -> None:
        super().__init__(CONFIG, Config, "connection", "The connection's name.")
        self._connections = connections

    async def read(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Read a connection, with a warning for each insecure setting."""
        config, warnings = await self.existing(ctx, view), tuple[str, ...]()
        data = self.to_response(ctx.fields["name"], config)
        with contextlib.suppress(FailedPrecondition, InvalidArgument):  # an unusable connection remains readable
            declared = (await self._connections.user_driver(config)).parameters
            public = {name for name, field in declared.items() if not field.secret}
            data["connection_details"] |= {name: value for name, value in config.settings.items() if name in public}
            warnings = tuple(map(str, await self._connections.all_risks(config)))
        return Response(data=data, warnings=warnings)

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete a connection, and close its sessions. Its leases can still be revoked."""
        name = ctx.fields["name"]
        await deleted_connections.retain(view, f"{CONFIG}/{name}", db_name=name)
        self._connections.close(await self.find(ctx, view))
        return await super().delete(ctx, view)

    def to_response(self, name: str, record: Config) -> dict[str, Any]:  # noqa: ARG002
        """Describe a connection in Vault's format, without the password."""
        details = {**record.details, "username": record.username}
        if record.connection_url:
            details["connection_url"] = redact_url(record.connection_url)
        details |= {name: value for name in _DETAILS if (value := getattr(record, name))}
        return {
            "plugin_name": record.plugin_name,
            "plugin_version": record.binary.version if record.binary else "",
            "connection_details": readable(record) if record.binary else details,
            "allowed_roles": list(record.allowed_roles),
            "verify_connection": record.verify_connection,
            "root_credentials_rotate_statements": list(record.root_rotation_statements),
            "password_policy": record.password_policy,
            "skip_static_role_import_rotation": record.skip_static_role_import_rotation,
            **NO_SCHEDULED_ROTATION,
            "disable_automated_rotation": record.disable_automated_rotation,
        }


class _Roles(Folder[Role]):
    def to_response(self, name: str, record: Role) -> dict[str, Any]:
        """Describe a role in Vault's format."""
        data = super().to_response(name, record)
        del data["password_policy"], data["key_config"], data["ca_private_key"]
        return data | credential_config(record)

    async def delete(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Delete a role, but keep revocation statements that its leases do not have."""
        role = await self.find(ctx, view)
        if role is not None and not fits_in_lease(role.revocation_statements):
            save(view, DELETED_ROLES, ctx.fields["name"], role)
        return await super().delete(ctx, view)


_ROLES = _Roles(ROLES, Role)


class DatabaseEngine:
    """The database secrets engine. All persistent state is in the storage view."""

    type = "database"
    layout = Layout(
        ObjectKind("role", "roles/", parts=("deleted-roles/",)),
        ObjectKind("role", "static-roles/"),
        ObjectKind("connection", "config/"),
    )
    inventory = INVENTORY
    help = "Dynamic database credentials, compatible with Vault's database engine."
    presentation = EnginePresentation(
        response_fields=(
            *unmasked("username"),
            *masked("password rsa_private_key private_key connection_details"),
            *unmasked("ttl", Format.DURATION),
            *unmasked("client_certificate private_key_type connections count"),
            *unmasked("root_credentials_rotate_statements", label="Root rotation statements"),
            *ROTATION_FIELDS,
        ),
        main_list="roles",
    )
    sole_routes = (
        "config",
        "config/{name}",
        "creds/{name}",
        "reload/{plugin}",
        "reset/{name}",
        "roles",
        "roles/{name}",
        "rotate-role/{name}",
        "rotate-root/{name}",
        "static-creds/{name}",
        "static-roles",
        "static-roles/{name}",
    )
    period_s = 10
    work_folders = (DUE,)
    imported_lease_fields = _IMPORTED_LEASE

    def __init__(self, connections: Connections | None = None) -> None:
        self._connections = connections or Connections()
        self._configs = _Connections(self._connections)
        self._root = RootPassword(self._connections)
        self._static = StaticRoles(self._connections)
        self.connection_probe = Probe(_IMPORTED_CONFIG, self._probe)
        self.external_state = ExternalState(
            rotated=(self._root.rotated_records, self._static.rotated_records), find_server=_find_server
        )
        self.attention = (
            self._static.attention,
            self._root.attention,
            check_trusted(
                f"{CONFIG}/", Config, lambda config: config.tls_ca or str(config.settings.get("ca_cert", ""))
            ),
        )

    def paths(self) -> Sequence[PathSpec]:
        return (
            *self._configs.record_paths(
                OperationSpec(
                    self.write_config, "Create or update the connection. Omitted parameters keep their values.", _CONFIG
                ),
                "A connection to a database.",
                several="The configured database connections.",
                reading="Read the connection, without its password.",
            ),
            PathSpec(
                "reset/{name}",
                {Operation.UPDATE: OperationSpec(self.reset, "Reconnect to the database.")},
                "Resets and verifies a connection.",
                captures=self._configs.captures,
            ),
            PathSpec(
                "reload/{plugin}",
                {Operation.UPDATE: OperationSpec(self.reload, "Reconnect to each database that uses the plugin.")},
                "Resets and verifies all connections of a database plugin.",
                captures={"plugin": "The plugin_name of the connections, such as postgresql-database-plugin."},
            ),
            PathSpec(
                "rotate-root/{name}",
                {
                    Operation.UPDATE: OperationSpec(
                        self._root.rotate, "Rotate the password. The new password is never returned."
                    )
                },
                "Rotates the password of the user that the engine connects as.",
                captures=self._configs.captures,
            ),
            *_ROLES.record_paths(
                OperationSpec(
                    self.write_role, "Create or update the role. Omitted parameters keep their values.", _ROLE
                ),
                "A role: how dynamic users are created.",
            ),
            PathSpec(
                "creds/{name}",
                {
                    Operation.READ: OperationSpec(
                        self.creds, "Create a dynamic user.", writes=True, serialize=False, presentation=UNCONFIRMED
                    )
                },
                "Generates dynamic database credentials.",
                captures=_ROLES.captures,
            ),
            *self._static.paths(),
            import_path("config/{name}", self.import_config, "Import a connection.", _IMPORTED_CONFIG),
        )

    # --- connections

    async def write_config(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a connection, verifying it first unless `verify_connection` is false."""
        name = ctx.fields["name"]
        before = await find(view, CONFIG, name, Config)
        after = await self._build_config(ctx, before, checks_unused=True)
        await check_plugin_allowed(view, after)
        await self._check_tls_mode(before, after)
        repointing = _find_repointing(name, before, after)
        warnings = await repointing.warn(view) if repointing else ()

        async def store(view: StorageView) -> None:
            save(view, CONFIG, name, after)
            if repointing:
                await repointing.save(view)

        if not after.verify_connection and after.binary is None:
            await store(view)
            return Response(warnings=warnings)

        async def verify(context: SideEffectContext) -> None:
            nonlocal after
            if after.binary is None:
                await self._connections.verify(after, context.until)
                return
            processes = self._connections.plugins.processes
            returned = await processes.initialize(after, context.until, verify=after.verify_connection)
            after = binary_configs.with_details(after, returned or after.settings)
            self._connections.close(before)

        async def record(view: StorageView) -> None:
            if await find(view, CONFIG, name, Config) != before:
                raise Conflict("the connection was changed concurrently: read it, then retry")
            await store(view)

        side_effect = SideEffect(do=verify, record=record, destination=ctx.fields["name"])
        return Response(act=side_effect, warnings=warnings, used_undeclared=after.binary is not None)

    async def _check_tls_mode(self, before: Config | None, after: Config) -> None:
        """Raise InvalidArgument if a new address leaves TLS to the driver's default, which verifies no server."""
        driver = await self._connections.user_driver(after)
        if not driver.lacks_tls_mode(after):
            return
        is_same_server = before and (before.plugin_name, _name_servers(before)) == (
            after.plugin_name,
            _name_servers(after),
        )
        if before and is_same_server:
            try:
                if driver.lacks_tls_mode(before):
                    return
            except InvalidArgument:
                pass  # the stored URL never worked, so it sets no precedent
        if "tls" in driver.parameters:
            raise InvalidArgument(
                "the connection names no TLS mode, so passwords would be sent unencrypted: set tls=true and ca_cert. To"
                " connect without TLS, set tls=false, or only insecure_tls=true in Terraform, which omits tls=false",
                field="tls",
            )
        raise InvalidArgument(
            "connection_url names no TLS mode, so the server would not be verified and passwords could be read: add"
            " sslmode=verify-full for PostgreSQL, tls=true for MySQL or MongoDB, or set tls_ca. To connect without"
            " TLS, add sslmode=disable or tls=false",
            field="connection_url",
        )

    async def import_config(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Store a connection from a Vault snapshot without connecting, even if `verify_connection` is true."""
        self._root.adopt(view, ctx.fields["name"], await self._build_config(ctx, None), ctx.now.timestamp())
        return Response()

    async def _probe(self, ctx: HandlerContext, view: StorageView, until: Deadline) -> None:  # noqa: ARG002
        """Log in with the current password only, because a second one would be a second attempt."""
        config = await self._build_config(ctx, None)
        if config.binary is not None:
            raise InvalidArgument("a preflight initializes no binary plugin: try its handshake", field="plugin_name")
        if config.plugin_name == "postgresql-database-plugin":
            from holdfast.engines.database.postgresql_probe import try_login  # its library is optional

            await try_login(config.target, until)
        else:
            await self._connections.verify(msgspec.structs.replace(config, next_password=""), until)

    async def _build_config(self, ctx: HandlerContext, before: Config | None, *, checks_unused: bool = False) -> Config:
        """Apply the request's parameters to a stored connection, if any, and validate the result.

        checks_unused: reject a misspelled or misplaced parameter. An import accepts it, for the sake of the leases.
        """
        sent = {key: value for key, value in ctx.data.items() if value is not None}
        other = sent.pop("other_details", {})
        if other.keys() & _CONFIG.keys():
            raise InvalidArgument("other_details has a known parameter: send it by itself", field="other_details")
        other = other | pop_driver_parameters(sent)
        plugin_name = sent.get("plugin_name", before.plugin_name if before else "")
        if not plugin_name:
            raise InvalidArgument("plugin_name is missing", field="plugin_name")
        if sent.get("self_managed"):
            raise InvalidArgument(
                "self_managed is not supported: send the username and password of an administrator",
                field="self_managed",
            )
        sent.pop("plugin_version", None)
        if binary := binary_configs.select_plugin(self._connections.plugins, ctx, plugin_name, before):
            after = binary_configs.build(binary, sent, other, before)
        else:
            if checks_unused:
                driver = await self._connections.user_driver(Config(plugin_name=plugin_name))
                unused_details.check_unused(
                    {name: other[name] for name in other if name not in driver.parameters}, _CONFIG
                )
            after = await self._build_built_in(sent | {"plugin_name": plugin_name}, other, before)
        # A warning in the response would turn 204 into 200, for which clients such as hvac return another type.
        for warning in insecure.accept(await self._connections.all_risks(after)):
            log.warning("insecure_database_connection", connection=ctx.fields["name"], message=warning)
        return after

    async def _build_built_in(self, sent: dict[str, Any], other: Mapping[str, Any], before: Config | None) -> Config:
        plugin_name = sent["plugin_name"]
        driver = await self._connections.user_driver(Config(plugin_name=plugin_name))
        if before is not None and before.binary is not None:  # its TLS details would be lost
            raise InvalidArgument(
                "the connection uses a binary plug-in: delete it, and write all its details again", field="plugin_name"
            )
        given = sent.get("details", {}) | other
        settings = before.settings if before and before.plugin_name == plugin_name else {}
        sent["settings"] = settings | {
            name: field.read(value, name)
            for name, field in driver.parameters.items()
            if (value := given.pop(name, None)) is not None
        }
        # This includes the parameters that are not stored.
        insecure.accept(unused_details.risks({name: other[name] for name in other.keys() & given.keys()}))
        details = (before.details if before else {}) | unused_details.storable(given)
        unused_details.check_size(details)
        details |= {name: sent.pop(name) for name in _UNUSED_DETAILS if name in sent}
        sent["details"] = details | {name: type(sent[name])() for name in _DETAILS if name in sent}
        if details.get("auth_type", "") not in ("", "usernamepassword"):
            raise InvalidArgument("auth_type must be usernamepassword: cloud IAM is not supported", field="auth_type")
        after = Config(**sent) if before is None else msgspec.structs.replace(before, **sent)
        if before and (before.address, before.username) != (after.address, after.username):
            after = msgspec.structs.replace(
                after, next_password=""
            )  # a pending password applies only to the same login
        driver.check(after)
        if after.target.tls != Tls() or after.password_authentication == SCRAM:
            await asyncio.to_thread(check_tls, after.target.tls)
        if after.password_authentication == SCRAM:
            await self._connections.encode_password(after, "example")  # raises if the driver cannot hash passwords
        return after

    async def reset(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Restart a binary plugin, and verify the configuration with a new connection."""
        config = await connection(view, ctx.fields["name"])

        async def verify(context: SideEffectContext) -> None:
            self._connections.close(config)
            await self._connections.verify(config, context.until)

        return Response(act=SideEffect(do=verify, destination=ctx.fields["name"]))

    async def reload(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Reset each connection of a plugin, and return the connections' names."""
        configs = {}
        async for name in paced(await all_names(view, CONFIG)):
            config = await find(view, CONFIG, name, Config)
            if config is not None and config.plugin_name == ctx.fields["plugin"]:
                await check_plugin_allowed(view, config)
                configs[name] = config

        async def verify(context: SideEffectContext) -> None:
            for config in configs.values():
                self._connections.close(config)
            for config in configs.values():
                if config.verify_connection:
                    await self._connections.verify(config, context.until)

        return Response(data={"connections": sorted(configs), "count": len(configs)}, act=SideEffect(do=verify))

    # --- roles

    async def write_role(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or update a role."""
        name = ctx.fields["name"]
        before = await find(view, ROLES, name, Role)
        data = with_credential_config(ctx).data
        sent = {key: value for key, value in data.items() if value is not None}
        credential_type = sent.get("credential_type", before.credential_type if before else "")
        if credential_type not in ("", "password"):
            sent["key_config"] = key_config(credential_type, ctx.data["credential_config"] or {})
            sent["ca_private_key"] = (ctx.data["credential_config"] or {}).get("ca_private_key", "")
        if not sent.get("db_name", before is not None and "db_name" not in sent):
            raise InvalidArgument("db_name is missing: send the name of a connection under config/", field="db_name")
        save(view, ROLES, name, Role(**sent) if before is None else msgspec.structs.replace(before, **sent))
        return Response()

    # --- users

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create a dynamic user for a role."""
        role_name = ctx.fields["name"]
        role = await _ROLES.load(ctx, view)
        config = await connection(view, role.db_name)
        check_allowed(config, role_name)
        check_issuable(config, role.credential_type)
        driver = await self._connections.user_driver(config)
        driver.check_creation(role.creation_statements)
        template = config.username_template or driver.username_template
        template_data = usernames.TemplateData(ctx.caller.display_name or "token", role_name, ctx.now, ctx.random_bytes)
        name = usernames.generate(template, template_data)
        credential = await credentials.generate(ctx, config, role, template_data)
        private = {"username": "", "ticket": name} if config.binary else {"username": name}
        private |= {"role": role_name, "db_name": role.db_name} | await deleted_connections.lease_data(view)
        revocation = _lease_statements(role.revocation_statements) | {
            "hosts": find_account_hosts(role.creation_statements)
        }

        async def make(context: SideEffectContext) -> Mapping[str, str]:
            user = NewUser(
                name=name,
                password=credential.password,
                expires=_expiration(context.lease_expires_at or ctx.now),
                statements=role.creation_statements,
                rollback_statements=role.rollback_statements,
                display_name=usernames.plain(template_data.display_name),
                role_name=usernames.plain(role_name),
                credential_type=role.credential_type or "password",
                public_key=credential.public_key,
                subject=credential.common_name and f"CN={credential.common_name}",
            )
            if issuer := await self._connections.create(config, user, context.until):
                private["issuer"] = issuer
            if config.binary is None:
                return {}
            private["username"] = self._connections.plugins.created_name(name)
            added = {"username": private["username"]}
            if user.subject:
                added[CERTIFICATE] = await asyncio.to_thread(
                    credentials.certify, role, credential, ctx.now, user.expires
                )
            return added

        ttl_s = min(role.default_ttl, role.max_ttl or role.default_ttl)
        return Response(
            data={"username": name, **credential.data},
            lease=NewLease(ttl_s=ttl_s, max_ttl_s=role.max_ttl, private=private | revocation),
            act=SideEffect(
                do=make,
                lease_private=lambda: private | revocation,
                destination=role.db_name,
            ),
        )

    async def import_lease(self, lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:
        """Return the private data of an imported user's lease."""
        config = await find(view, CONFIG, lease.data["db_name"], Config)
        if not ((config and config.binary) or is_sql_safe(lease.data["username"])):  # it would fail a whole batch
            raise InvalidArgument("username contains a character that would need quoting in SQL", field="username")
        role = await find(view, ROLES, lease.data["role"], Role)
        statements = lease.data["revocation_statements"]
        if role is None and not fits_in_lease(statements):
            deleted = Role(db_name=lease.data["db_name"], revocation_statements=statements)
            save(view, DELETED_ROLES, lease.data["role"], deleted)
        hosts = find_account_hosts(role.creation_statements if role else ())
        return {**lease.data, **_lease_statements(statements), "hosts": hosts}

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Drop the lease's user, if it exists."""
        outcomes = await self.revoke_many([context], view)
        error = outcomes.get(context.lease_id, Unavailable("the database timed out: check that it is responding"))
        if error is not None:
            raise error

    async def revoke_many(
        self, contexts: Sequence[LeaseContext], view: StorageView
    ) -> Mapping[str, HoldfastError | None]:
        """Drop the users of several leases, in one batch per database."""
        outcomes: dict[str, HoldfastError | None] = {}
        databases: dict[bytes, tuple[Config, dict[str, Revocation]]] = {}
        leases: dict[tuple[bytes, str], list[str]] = {}
        for context in contexts:
            private = context.private
            try:
                name = self._connections.plugins.name_to_revoke(context)
            except Unavailable as error:
                outcomes[context.lease_id] = error
                continue
            if not name:
                outcomes[context.lease_id] = None
                continue
            role = await find(view, ROLES, private["role"], Role)
            if role is None and private.get("has_long_statements"):
                role = await find(view, DELETED_ROLES, private["role"], Role)
            if role is not None and role.db_name != private["db_name"] and not private.get("has_long_statements"):
                role = None  # its statements are now meant for another database
            revocation = role.revocation_statements if role is not None else private["revocation_statements"]
            config = await deleted_connections.find_for_revocation(
                context, view, f"{CONFIG}/{private['db_name']}", Config, lambda config: config.address
            )
            if config is None:
                outcomes[context.lease_id] = FailedPrecondition(
                    "this user's connection no longer exists: create it again"
                )
            else:
                # Leases of earlier versions have no hosts.
                hosts = private.get("hosts") or find_account_hosts(role.creation_statements if role else ())
                key = msgspec.msgpack.encode(config)  # a deleted connection shares its name with its successor
                leases.setdefault((key, name), []).append(context.lease_id)
                age_s = (context.now - context.issued).total_seconds()
                _, users = databases.setdefault(key, (config, {}))
                users[name] = Revocation(
                    revocation,
                    hosts,
                    issuer=private.get("issuer", ""),
                    age_s=age_s,
                    report_unseen_sessions=partial(context.report_remnant, *UNSEEN_SESSIONS, None),
                )

        async def drop(key: bytes, config: Config, users: Mapping[str, Revocation]) -> None:
            results: Mapping[str, HoldfastError | None]
            # A late revocation does no harm, so a role's own statements get nearly all of the hook's time.
            timeout_s = 0.9 * LEASE_CALL_S if any(user.statements for user in users.values()) else SIDE_EFFECT_S
            try:
                results = await self._connections.delete(config, users, Deadline(timeout_s))
            except NothingDone as nothing:
                results = dict.fromkeys(users, nothing.error)
            except HoldfastError as error:
                results = dict.fromkeys(users, error)
            outcomes.update({lease: outcome for name, outcome in results.items() for lease in leases[key, name]})

        await asyncio.gather(*(drop(key, *database) for key, database in databases.items()))
        for context in contexts:
            if outcomes.get(context.lease_id, True) is None:
                self._connections.plugins.mark_deleted(context.private.get("ticket", ""))
        return outcomes

    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease:
        """Extend a user's validity, within the current limits of its role."""
        private = context.private
        role = await find(view, ROLES, private["role"], Role)
        if role is None:
            raise RenewalRejected("the lease's role no longer exists: request credentials from another role")
        config = await find(view, CONFIG, private["db_name"], Config)
        if config is None or not is_allowed(config, private["role"]):
            raise RenewalRejected(
                "the lease's connection no longer exists or no longer allows its role: see allowed_roles in"
                " config/<name>"
            )
        try:
            await check_plugin_allowed(view, config)
        except FailedPrecondition as error:
            raise RenewalRejected(error.message) from None
        terms = limit_renewal(context, role.default_ttl, role.max_ttl)
        expires = context.expires_at or context.now
        if terms.ttl_s:
            expires = min(expires, context.now + timedelta(seconds=terms.ttl_s))
        if terms.max_ttl_s:
            expires = min(expires, context.issued + timedelta(seconds=terms.max_ttl_s))
        try:
            await self._connections.set_expiration(
                config, private["username"], _expiration(expires), role.renew_statements, Deadline(SIDE_EFFECT_S)
            )
        except NothingDone as nothing:
            raise nothing.error from None
        # The lease must not outlast the user's validity, even if the role's default TTL was raised.
        return msgspec.structs.replace(terms, ttl_s=max(1, int((expires - context.now).total_seconds())))

    def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report unverified connections, and static roles that their connection does not allow."""
        return diagnose_mount(self._connections, view)

    async def periodic(self, context: PeriodicContext, view: StorageView) -> bool:
        """Perform the next due rotation of a static role's password or a root password."""
        steps = {STATIC: self._static.rotate_if_due, CONFIG: self._root.run_step}
        worked = await do_next_due(context, view, steps, _find_connection_name)
        return worked or await self._static.expedite(context, view)


async def _find_server(context: LeaseContext, view: StorageView) -> str | None:
    """Return the lease's server. Statements that are too long for a lease count too, because only its role has them."""
    private = context.private
    path = f"{CONFIG}/{private['db_name']}"
    address = await deleted_connections.find_address(context, view, path, Config, lambda config: config.address)
    if address is None or not private.get("has_long_statements"):
        return address
    role = await find(view, ROLES, private["role"], Role) or await find(view, DELETED_ROLES, private["role"], Role)
    return "\n".join((address, *(role.revocation_statements if role else ())))


def _find_repointing(name: str, before: Config | None, after: Config) -> Repointing | None:
    if before is None or _name_servers(before) == _name_servers(after):
        return None
    previous = "its server" if before.binary else _name_servers(before)  # a plugin's URL may have any form
    return Repointing(previous=previous, selector={"db_name": name})


def _name_servers(config: Config) -> str:
    return name_servers(str(config.settings.get("connection_url") or config.settings.get("url") or config.address))


async def _find_connection_name(view: StorageView, folder: str, name: str) -> str:
    if folder == CONFIG:
        return name
    role = await find(view, STATIC, name, StaticRole)
    return "" if role is None else role.db_name


def _lease_statements(statements: Sequence[str]) -> dict[str, Any]:
    """Return the private data from which a lease finds its revocation statements once its role is deleted."""
    if fits_in_lease(statements):
        return {"revocation_statements": statements}
    return {"revocation_statements": (), "has_long_statements": True}


def _expiration(expires_at: datetime) -> datetime:
    return expires_at + timedelta(seconds=_EXPIRATION_MARGIN_S)
