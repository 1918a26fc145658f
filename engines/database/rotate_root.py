"""Root credential rotation: replaces the password that the engine connects with. The new one is never returned."""

from __future__ import annotations

from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.credentials.rotation import RootRotation
from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database.driver import PASSWORD
from holdfast.engines.database.drivers import Connections
from holdfast.engines.database.passwords import new_password
from holdfast.engines.database.records import CONFIG, Config, connection
from holdfast.engines.database.statements import SQL_QUOTE_CHARACTERS, is_sql_safe
from holdfast.proto.errors import FailedPrecondition


class RootPassword:
    """Handles `rotate-root/<name>` and completes interrupted rotations."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._rotation = RootRotation(CONFIG, Config, self._set)
        self.run_step = self._rotation.run_step
        self.adopt = self._rotation.adopt
        self.usage = self._rotation.usage

    async def rotate(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Rotate the password of a connection."""
        config = await connection(view, ctx.fields["name"])
        if not config.username or not config.password or PASSWORD not in config.connection_url:
            raise FailedPrecondition(
                "a password that is written directly in the URL cannot be rotated: write username and"
                " password to config/<name>, and use {{username}}:{{password}} in its connection_url"
            )
        if not is_sql_safe(config.username):
            raise FailedPrecondition(
                f"the username contains one of {' '.join(SQL_QUOTE_CHARACTERS)}, which would need quoting in SQL"
            )
        return self._rotation.begin(ctx, view, ctx.fields["name"], config, await new_password(ctx, config))

    async def _set(self, config: Config, password: str, until: Deadline) -> None:
        await self._connections.set_password(config, config.username, password, config.root_rotation_statements, until)
