"""The RabbitMQ engine's routes, compatible with Vault's. The API client is in `client.py`. Stored records:

config/connection   the management API's URL and credentials (`Connection`)
config/lease        the lease TTLs of dynamic users (`LeaseConfig`)
roles/<name>        the tags and permissions of dynamic users (`Role`)
"""

from collections.abc import AsyncIterator, Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import msgspec

from holdfast.common import insecure, json_codec
from holdfast.common.random_text import random_text
from holdfast.core.leases.repointing import Repointing, has_leased_user
from holdfast.core.plugin import (
    Boolean,
    Duration,
    Field,
    HandlerContext,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    SideEffect,
    StorageView,
    Text,
)
from holdfast.core.plugin.declared import updated
from holdfast.core.plugin.diagnostics import Finding, risk_findings
from holdfast.core.plugin.external_state import ExternalState
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import JsonText, Password
from holdfast.core.plugin.helpers import deleted_connections
from holdfast.core.plugin.helpers.credentials import issuing_server, usernames
from holdfast.core.plugin.helpers.http_json import check_http_url, trust_of
from holdfast.core.plugin.helpers.trusted_certificates import check_trusted
from holdfast.core.plugin.internal.layout import Layout, ObjectKind
from holdfast.core.plugin.internal.probes import Probe
from holdfast.core.plugin.leasing import ImportedLease, LeaseContext, RenewalRejected, limit_renewal
from holdfast.core.plugin.presentation import PASSWORD_POLICY, UNCONFIRMED, EnginePresentation, Format, masked, unmasked
from holdfast.core.plugin.records import find, save
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, SideEffectContext, Threads
from holdfast.engines.rabbitmq.client import Connection, RabbitmqClient, Role
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

CONNECTION, LEASE = "config/connection", "config/lease"

TEMPLATE = '{{ printf "%s-%s" (.DisplayName) (uuid) }}'
"""Vault's default username template."""

_PASSWORD_LENGTH = 36

_PERMISSION_NAMES = ("configure", "write", "read")


@dataclass(frozen=True, kw_only=True)
class Permissions(JsonText):
    """A JSON parameter with permissions by virtual host (depth 1), or by virtual host and exchange (depth 2)."""

    depth: int
    kind: ClassVar[str] = "permissions by virtual host"

    def read(self, value: Any, name: str) -> Any:
        """Validate the JSON and return it as a dict, or None for an empty string."""
        text = super().read(value, name)
        if not text:
            return None
        permissions = json_codec.loads(text)
        if not _is_valid_permissions(permissions, self.depth):
            inner = (
                '{"amq.topic": {"write": ".*", "read": ".*"}}' if self.depth > 1 else '{"write": ".*", "read": ".*"}'
            )
            raise InvalidArgument(f'{name} must look like {{"/": {inner}}}', field=name)
        return permissions


def _is_valid_permissions(found: Any, depth: int) -> bool:
    if not isinstance(found, dict):
        return False
    if depth:
        return all(_is_valid_permissions(value, depth - 1) for value in found.values())
    return found.keys() <= set(_PERMISSION_NAMES) and all(isinstance(value, str) for value in found.values())


class LeaseConfig(msgspec.Struct, frozen=True, kw_only=True):
    """The lease configuration, in seconds. 0 selects the mount's value."""

    format: int = 1
    ttl: int
    max_ttl: int


_CONNECTION: Mapping[str, Field] = {
    "connection_uri": Text("The URL of the management API, such as https://rabbitmq.example.com:15671.", required=True),
    "username": Text("The name of a RabbitMQ administrator.", required=True),
    "password": Password("The administrator's password. It is never returned.", required=True),
    "certificate": Text(
        "The CA certificates to trust, in PEM. If empty, the system's CAs are used.",
        bytes_max=64 * 1024,
        value_format=Format.MULTILINE,
    ),
    "verify_connection": Boolean("Verify the connection before storing it.", default=True),
    "username_template": Text("The template for the names of dynamic users.", bytes_max=2048),
    "password_policy": Text("The password policy for generated passwords.", refers_to=PASSWORD_POLICY),
}
_LEASE: Mapping[str, Field] = {
    "ttl": Duration("The initial TTL of a user's lease.", default=0),
    "max_ttl": Duration("The maximum TTL of a user's lease, including renewals.", default=0),
}
_ROLE: Mapping[str, Field] = {
    "tags": Text("Comma-separated RabbitMQ tags for users, such as management."),
    "vhosts": Permissions("The permissions of users by virtual host, in JSON.", depth=1),
    "vhost_topics": Permissions("The topic permissions of users by virtual host and exchange, in JSON.", depth=2),
}


class _Roles(Folder[Role]):
    def to_response(self, name: str, record: Role) -> dict[str, Any]:  # noqa: ARG002
        return {"tags": record.tags, "vhosts": record.vhosts, "vhost_topics": record.vhost_topics}


_ROLES = _Roles("roles", Role)


async def _find_server(_context: LeaseContext, view: StorageView) -> str | None:
    connection = await find(view, CONNECTION, Connection)
    return None if connection is None else connection.connection_uri


class RabbitmqEngine:
    """The RabbitMQ secrets engine. All persistent state is in the storage view."""

    type = "rabbitmq"
    layout = Layout(ObjectKind("role", "roles/"), ObjectKind("configuration", "config/"))
    help = "Dynamic RabbitMQ credentials, compatible with Vault's RabbitMQ engine."
    presentation = EnginePresentation(response_fields=(*unmasked("username"), *masked("password")))
    external_state = ExternalState(find_server=_find_server)
    attention = (check_trusted(CONNECTION, Connection, lambda stored: stored.certificate, "config/connection"),)
    sole_routes = ("config/connection", "config/lease", "creds/{name}", "roles", "roles/{name}")
    imported_lease_fields: Mapping[str, Field] = {"username": Text("The name of the dynamic user.", required=True)}

    def __init__(self, broker: RabbitmqClient | None = None) -> None:
        self._broker = broker or RabbitmqClient()
        self._threads = Threads()
        self.connection_probe = Probe(_CONNECTION, self._probe)

    def paths(self) -> Sequence[PathSpec]:
        return (
            PathSpec(
                CONNECTION,
                {
                    Operation.UPDATE: OperationSpec(
                        self.write_connection, "Create or replace the connection.", _CONNECTION
                    )
                },
                "The connection to RabbitMQ.",
                null_clears=True,
            ),
            PathSpec(
                LEASE,
                {
                    Operation.READ: OperationSpec(self.read_lease, "Read the lease configuration."),
                    Operation.UPDATE: OperationSpec(self.write_lease, "Write the lease configuration.", _LEASE),
                },
                "The lease TTLs of dynamic users.",
                null_clears=True,
            ),
            *_ROLES.record_paths(
                OperationSpec(self.write_role, "Create or replace the role.", _ROLE),
                "A role: the tags and permissions of dynamic users.",
            ),
            PathSpec(
                "creds/{name}",
                {
                    Operation.READ: OperationSpec(
                        self.creds,
                        "Create a dynamic user.",
                        writes=True,
                        serialize=False,
                        calls_external=True,
                        presentation=UNCONFIRMED,
                    )
                },
                "Generates dynamic RabbitMQ credentials.",
                captures=_ROLES.captures,
            ),
        )

    async def write_connection(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Write the connection, verifying it first unless `verify_connection` is false."""
        parameters = dict(ctx.data)
        verify = parameters.pop("verify_connection")
        connection = Connection(**parameters)
        check_http_url(connection.connection_uri, "connection_uri")
        warnings = insecure.accept(_risks(connection))
        trust_of(connection.certificate, "certificate")
        before = await find(view, CONNECTION, Connection)
        repointing = None
        if before is not None and before.connection_uri != connection.connection_uri:
            repointing = Repointing(previous=before.connection_uri)
            warnings += await repointing.warn(view)

        async def record(view: StorageView) -> None:
            save(view, CONNECTION, connection)
            if repointing:
                await repointing.save(view)

        if not verify:
            await record(view)
            return Response(warnings=warnings)

        async def do(context: SideEffectContext) -> None:
            await self._threads(self._broker.check, connection, context.until)

        return Response(act=SideEffect(do=do, record=record), warnings=warnings)

    async def _probe(self, ctx: HandlerContext, _view: StorageView, until: Deadline) -> None:
        connection = Connection(**{name: value for name, value in ctx.data.items() if name != "verify_connection"})
        check_http_url(connection.connection_uri, "connection_uri")
        await self._threads(self._broker.check, connection, until)

    async def diagnose(self, ctx: HandlerContext, view: StorageView) -> AsyncIterator[Finding]:  # noqa: ARG002
        """Report insecure settings."""
        if (connection := await find(view, CONNECTION, Connection)) is not None:
            for finding in risk_findings("config/connection", _risks(connection)):
                yield finding

    async def read_lease(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """Return the lease configuration, in seconds."""
        lease = await find(view, LEASE, LeaseConfig)
        if lease is None:
            raise NotFound("no lease configuration exists")
        return Response(data={"ttl": lease.ttl, "max_ttl": lease.max_ttl})

    async def write_lease(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Write the lease configuration, which applies to all roles."""
        save(view, LEASE, LeaseConfig(**ctx.data))
        return Response()

    async def write_role(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create or replace a role. Permissions that are omitted are denied."""
        if not ctx.data["tags"] and not ctx.data["vhosts"]:
            raise InvalidArgument("send tags or vhosts: a user without either has no permissions", field="vhosts")
        deny_all = dict.fromkeys(_PERMISSION_NAMES, "")
        vhosts = {vhost: {**deny_all, **permissions} for vhost, permissions in (ctx.data["vhosts"] or {}).items()}
        topics = {
            vhost: {exchange: {"write": "", "read": "", **permissions} for exchange, permissions in exchanges.items()}
            for vhost, exchanges in (ctx.data["vhost_topics"] or {}).items()
        }
        _ROLES.save(ctx, view, updated(Role, ctx.data, tags=ctx.data["tags"], vhosts=vhosts, vhost_topics=topics))
        return Response()

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Create a dynamic user for a role."""
        name = ctx.fields["name"]
        role = await _ROLES.load(ctx, view)
        connection = await _connection(view)
        lease = await find(view, LEASE, LeaseConfig) or LeaseConfig(ttl=0, max_ttl=0)
        template_data = usernames.TemplateData(ctx.caller.display_name or "token", name, ctx.now, ctx.random_bytes)
        user = usernames.generate(connection.username_template or TEMPLATE, template_data)
        if usernames.risks(connection.username_template):
            await self._check_name(ctx, view, connection, user)
        password = (
            await ctx.make_password(connection.password_policy)
            if connection.password_policy
            else random_text(_PASSWORD_LENGTH, ctx.random_bytes)
        )

        async def make(context: SideEffectContext) -> None:
            await self._threads(self._broker.make_user, connection, role, user, password, context.until)

        private = {"username": user} | issuing_server.lease_data(connection.connection_uri)
        private |= await deleted_connections.lease_data(view)
        return Response(
            data={"username": user, "password": password},
            lease=NewLease(ttl_s=lease.ttl, max_ttl_s=lease.max_ttl, private=private),
            act=SideEffect(do=make),
        )

    async def _check_name(self, ctx: HandlerContext, view: StorageView, connection: Connection, user: str) -> None:
        """RabbitMQ would overwrite another owner's user, and the revocation would delete it."""
        exists = await ctx.compute(self._broker.has_user, connection, user, Deadline(SIDE_EFFECT_S))
        if exists and not await has_leased_user(view, user):
            raise FailedPrecondition(
                "RabbitMQ already has a user with the generated name, and it belongs to none of this mount's leases in"
                " this cluster: add {{random 20}} to username_template"
            )

    async def import_lease(self, lease: ImportedLease, view: StorageView) -> Mapping[str, Any]:  # noqa: ARG002
        """Return the private data of an imported lease."""
        return lease.data

    async def renew(self, context: LeaseContext, view: StorageView) -> NewLease:
        """Renew a lease within the current lease configuration, if its role still exists."""
        if await find(view, f"{_ROLES.path}/{context.path.removeprefix('creds/')}", Role) is None:
            raise RenewalRejected("the lease's role no longer exists: request credentials from another role")
        lease = await find(view, LEASE, LeaseConfig) or LeaseConfig(ttl=0, max_ttl=0)
        return limit_renewal(context, lease.ttl, lease.max_ttl)

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Delete the lease's user, if it exists."""
        connection = await _connection(view)
        if not await self._threads.undo(self._broker.remove_user, connection, context.private["username"]):
            issuing_server.check_absence(context.private, connection.connection_uri)


def _risks(connection: Connection) -> list[insecure.Risk]:
    return [
        *insecure.url_risks("connection_uri", connection.connection_uri),
        *usernames.risks(connection.username_template),
    ]


async def _connection(view: StorageView) -> Connection:
    connection = await find(view, CONNECTION, Connection)
    if connection is None:
        raise FailedPrecondition("no connection is configured: write one to config/connection")
    return connection
