"""The RabbitMQ engine's paths, with the meanings of Vault's. What is asked of RabbitMQ is in `broker.py`.

config/connection   where it is, and as whom (`Connection`)
config/lease        how long users live (`Lease`)
roles/<name>        what users may do (`Role`)
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any, ClassVar

import msgspec

from holdfast.common import json_codec
from holdfast.core.plugin import (
    Act,
    Boolean,
    Duration,
    Field,
    HandlerContext,
    NewLease,
    Operation,
    OperationSpec,
    PathSpec,
    Response,
    StorageView,
    Text,
)
from holdfast.core.plugin.acting import ActContext, Threads
from holdfast.core.plugin.folder import Folder
from holdfast.core.plugin.forms import JsonText
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.core.plugin.helpers.http_json import check_url, trust_of
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.records import find, save
from holdfast.engines.rabbitmq.broker import Broker, Connection, Role
from holdfast.proto.errors import FailedPrecondition, InvalidArgument, NotFound

CONNECTION, LEASE = "config/connection", "config/lease"

TEMPLATE = '{{ printf "%s-%s" (.DisplayName) (uuid) }}'
"""Vault's."""

_PASSWORD_LENGTH = 36

_MAY = ("configure", "write", "read")


@dataclass(frozen=True, kw_only=True)
class Permissions(JsonText):
    """Regular expressions for what may be done, by virtual host; or by virtual host and exchange. A dict."""

    depth: int
    kind: ClassVar[str] = "permissions by virtual host"

    def read(self, value: Any, name: str) -> Any:
        """See Field."""
        text = super().read(value, name)
        found = json_codec.loads(text) if text else {}
        if not _permissions(found, self.depth):
            inner = (
                '{"amq.topic": {"write": ".*", "read": ".*"}}' if self.depth > 1 else '{"write": ".*", "read": ".*"}'
            )
            raise InvalidArgument(f'{name} must look like {{"/": {inner}}}', field=name)
        return found


def _permissions(found: Any, depth: int) -> bool:
    if not isinstance(found, dict):
        return False
    if depth:
        return all(_permissions(one, depth - 1) for one in found.values())
    return found.keys() <= set(_MAY) and all(isinstance(one, str) for one in found.values())


class Lease(msgspec.Struct, frozen=True, kw_only=True):
    """In seconds; 0 for what the mount says."""

    format: int = 1
    ttl: int
    max_ttl: int


_CONNECTION: Mapping[str, Field] = {
    "connection_uri": Text("The URL of the management API, such as https://rabbitmq.example.com:15671.", required=True),
    "username": Text("The name of a RabbitMQ administrator.", required=True),
    "password": Text("The administrator's password. It is never returned.", required=True, secret=True),
    "certificate": Text(
        "The CA certificates to trust, in PEM. If empty, the system's CAs are used.", bytes_max=64 * 1024
    ),
    "verify_connection": Boolean("Verify the connection before storing it.", default=True),
    "username_template": Text("The template for the names of dynamic users.", bytes_max=2048),
    "password_policy": Text("The password policy for generated passwords."),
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


_ROLES = Folder("roles", Role)


class RabbitmqEngine:
    """Stateless: everything is in the view. broker: RabbitMQ."""

    type = "rabbitmq"
    help = "Dynamic RabbitMQ credentials, compatible with Vault's RabbitMQ engine."

    def __init__(self, broker: Broker | None = None) -> None:
        self._broker = broker or Broker()
        self._threads = Threads("rabbitmq")

    def paths(self) -> Sequence[PathSpec]:
        """See Engine."""
        return (
            PathSpec(
                CONNECTION,
                {
                    Operation.UPDATE: OperationSpec(
                        self.write_connection, "Create or replace the connection.", _CONNECTION
                    )
                },
                "The connection to RabbitMQ.",
            ),
            PathSpec(
                LEASE,
                {
                    Operation.READ: OperationSpec(self.read_lease, "Read the lease configuration."),
                    Operation.UPDATE: OperationSpec(self.write_lease, "Write the lease configuration.", _LEASE),
                },
                "The lease TTLs of dynamic users.",
            ),
            *_ROLES.record_paths(
                OperationSpec(self.write_role, "Create or replace the role.", _ROLE),
                "A role: the tags and permissions of dynamic users.",
            ),
            PathSpec(
                "creds/{name}",
                {Operation.READ: OperationSpec(self.creds, "Create a dynamic user.", writes=True, in_turn=False)},
                "Generates dynamic RabbitMQ credentials.",
                captures=_ROLES.captures,
            ),
        )

    async def write_connection(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Write it; it is tried first, unless that is not wanted."""
        sent = dict(ctx.data)
        verified = sent.pop("verify_connection")
        connection = Connection(**sent)
        check_url(connection.connection_uri, "connection_uri")
        trust_of(connection.certificate, "certificate")
        if connection.username_template:
            usernames.check(connection.username_template)
        if not verified:
            save(view, CONNECTION, connection)
            return Response()

        async def do(context: ActContext) -> None:
            await self._threads(self._broker.check, connection, context.until)

        async def record(view: StorageView) -> None:
            save(view, CONNECTION, connection)

        return Response(act=Act(do=do, record=record))

    async def read_lease(self, ctx: HandlerContext, view: StorageView) -> Response:  # noqa: ARG002
        """In seconds."""
        lease = await find(view, LEASE, Lease)
        if lease is None:
            raise NotFound("no lease configuration exists")
        return Response(data={"ttl": lease.ttl, "max_ttl": lease.max_ttl})

    async def write_lease(self, ctx: HandlerContext, view: StorageView) -> Response:
        """For all roles."""
        save(view, LEASE, Lease(**ctx.data))
        return Response()

    async def write_role(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Write a role anew. What is not said may not be done."""
        if not ctx.data["tags"] and not ctx.data["vhosts"]:
            raise InvalidArgument("send tags or vhosts: a user without either has no permissions", field="vhosts")
        nothing = dict.fromkeys(_MAY, "")
        vhosts = {vhost: {**nothing, **may} for vhost, may in (ctx.data["vhosts"] or {}).items()}
        topics = {
            vhost: {exchange: {"write": "", "read": "", **may} for exchange, may in exchanges.items()}
            for vhost, exchanges in (ctx.data["vhost_topics"] or {}).items()
        }
        _ROLES.save(ctx, view, Role(tags=ctx.data["tags"], vhosts=vhosts, vhost_topics=topics))
        return Response()

    async def creds(self, ctx: HandlerContext, view: StorageView) -> Response:
        """A user of a role's."""
        name = ctx.fields["name"]
        role = await _ROLES.load(ctx, view)
        connection = await _connection(view)
        lease = await find(view, LEASE, Lease) or Lease(ttl=0, max_ttl=0)
        facts = usernames.TemplateData(ctx.caller.display_name or "token", name, ctx.now, ctx.random_bytes)
        user = usernames.generate(connection.username_template or TEMPLATE, facts)
        password = (
            await ctx.make_password(connection.password_policy)
            if connection.password_policy
            else usernames.random_text(_PASSWORD_LENGTH, ctx.random_bytes)
        )

        async def make(context: ActContext) -> None:
            await self._threads(self._broker.make_user, connection, role, user, password, context.until)

        return Response(
            data={"username": user, "password": password},
            lease=NewLease(ttl_s=lease.ttl, max_ttl_s=lease.max_ttl, private={"username": user}),
            act=Act(do=make),
        )

    async def revoke(self, context: LeaseContext, view: StorageView) -> None:
        """Remove a user, if there is one."""
        connection = await _connection(view)
        await self._threads.undo(self._broker.remove_user, connection, context.private["username"])


async def _connection(view: StorageView) -> Connection:
    connection = await find(view, CONNECTION, Connection)
    if connection is None:
        raise FailedPrecondition("no connection is configured: write one to config/connection")
    return connection
