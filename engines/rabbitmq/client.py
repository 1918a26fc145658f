"""The client for RabbitMQ's management HTTP API.

Every call blocks, checks its deadline immediately before sending, and raises NothingDone if it certainly had no effect.
"""

from base64 import b64encode
from functools import partial
from typing import Annotated, Any

import msgspec

from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Written
from holdfast.core.plugin.helpers.http_json import Server, quoted
from holdfast.core.plugin.side_effects import Deadline, NothingDone, in_order
from holdfast.proto.errors import FailedPrecondition

_ADMINISTRATOR = "administrator"

Permissions = dict[str, str]


class Connection(msgspec.Struct, frozen=True, kw_only=True):
    """The connection, with Vault's fields. `certificate` has the CAs to trust in PEM; empty uses the system's CAs."""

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
    """A role: user tags, permissions by virtual host, and topic permissions by virtual host and exchange."""

    format: int = 1
    tags: str = ""
    vhosts: dict[str, Permissions] = {}
    vhost_topics: Annotated[dict[str, dict[str, Permissions]], NULL_UNTIL_WRITTEN] = {}
    written: Written = ()


class RabbitmqClient:
    """The RabbitMQ operations that the engine uses."""

    def check(self, connection: Connection, until: Deadline) -> None:
        """Raise FailedPrecondition unless the configured user is an administrator, which creating users requires."""
        identity = _server(connection).ask("GET", "/api/whoami", until=until).data
        tags = identity.get("tags", "") if isinstance(identity, dict) else ""
        if _ADMINISTRATOR not in (tags.split(",") if isinstance(tags, str) else tags):
            raise FailedPrecondition(f"the user cannot create other users: give it the RabbitMQ tag {_ADMINISTRATOR}")

    def has_user(self, connection: Connection, name: str, until: Deadline) -> bool:
        """Return whether a user exists. For a handler, so it raises only a HoldfastError."""
        try:
            return _server(connection).ask("GET", f"/api/users{quoted(name)}", until=until, taken=(404,)).status != 404
        except NothingDone as nothing:
            raise nothing.error from None

    def make_user(self, connection: Connection, role: Role, name: str, password: str, until: Deadline) -> None:
        """Create a user with the role's tags and permissions."""
        put = partial(_server(connection).ask, "PUT", until=until)
        in_order(
            partial(put, f"/api/users{quoted(name)}", {"password": password, "tags": role.tags}),
            *(
                partial(put, f"/api/permissions{quoted(vhost, name)}", permissions)
                for vhost, permissions in role.vhosts.items()
            ),
            *(
                partial(put, f"/api/topic-permissions{quoted(vhost, name)}", {"exchange": exchange, **permissions})
                for vhost, exchanges in role.vhost_topics.items()
                for exchange, permissions in exchanges.items()
            ),
        )

    def remove_user(self, connection: Connection, name: str, until: Deadline) -> bool:
        """Delete a user, and return whether it was found. RabbitMQ also closes the user's connections."""
        return _server(connection).ask("DELETE", f"/api/users{quoted(name)}", until=until, taken=(404,)).status != 404


def _server(connection: Connection) -> Server:
    credentials = b64encode(f"{connection.username}:{connection.password}".encode()).decode()
    headers: dict[str, Any] = {"Authorization": f"Basic {credentials}"}
    return Server(
        "RabbitMQ", connection.connection_uri.rstrip("/"), connection.certificate, headers, quotes_reasons=True
    )
