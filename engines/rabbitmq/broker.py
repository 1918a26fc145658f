"""What the engine asks of RabbitMQ, by the HTTP API of its management plug-in.

Every function blocks, asks its deadline right before anything is sent, and raises NothingDone where surely nothing was
done.
"""

from __future__ import annotations

from base64 import b64encode
from functools import partial
from typing import Any

import msgspec

from holdfast.core.plugin.acting import Deadline, in_order
from holdfast.core.plugin.helpers.http_json import Server, quoted
from holdfast.proto.errors import FailedPrecondition

_ADMINISTRATOR = "administrator"

Permissions = dict[str, str]


class Connection(msgspec.Struct, frozen=True, kw_only=True):
    """Members as Vault's. certificate: whom to trust, in PEM; the system's authorities when empty."""

    format: int = 1
    connection_uri: str
    username: str
    password: str
    certificate: str = ""
    username_template: str = ""
    password_policy: str = ""

    def __repr__(self) -> str:
        return "<Connection>"


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """What users may do. vhosts: what by virtual host. vhost_topics: the same by exchange, for routing keys."""

    format: int = 1
    tags: str = ""
    vhosts: dict[str, Permissions] = {}
    vhost_topics: dict[str, dict[str, Permissions]] = {}


class Broker:
    """A RabbitMQ, as a connection says."""

    def check(self, connection: Connection, until: Deadline) -> None:
        """Raise FailedPrecondition for somebody who may make no users."""
        found = _server(connection).ask("GET", "/api/whoami", until=until).data
        tags = found.get("tags", "") if isinstance(found, dict) else ""
        if _ADMINISTRATOR not in (tags.split(",") if isinstance(tags, str) else tags):
            raise FailedPrecondition(f"the user cannot create other users: give it the RabbitMQ tag {_ADMINISTRATOR}")

    def make_user(self, connection: Connection, role: Role, name: str, password: str, until: Deadline) -> None:
        """A user with what the role gives."""
        ask = partial(_server(connection).ask, "PUT", until=until)
        in_order(
            partial(ask, f"/api/users{quoted(name)}", {"password": password, "tags": role.tags}),
            *(partial(ask, f"/api/permissions{quoted(vhost, name)}", may) for vhost, may in role.vhosts.items()),
            *(
                partial(ask, f"/api/topic-permissions{quoted(vhost, name)}", {"exchange": exchange, **may})
                for vhost, exchanges in role.vhost_topics.items()
                for exchange, may in exchanges.items()
            ),
        )

    def remove_user(self, connection: Connection, name: str, until: Deadline) -> None:
        """Remove a user, if there is one. RabbitMQ ends their connections, too."""
        _server(connection).ask("DELETE", f"/api/users{quoted(name)}", until=until, taken=(404,))


def _server(connection: Connection) -> Server:
    shown = b64encode(f"{connection.username}:{connection.password}".encode()).decode()
    headers: dict[str, Any] = {"Authorization": f"Basic {shown}"}
    return Server("RabbitMQ", connection.connection_uri.rstrip("/"), connection.certificate, headers)
