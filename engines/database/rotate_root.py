"""Root credential rotation: replaces the password that the engine connects with. The new one is never returned."""

from holdfast.core.plugin import HandlerContext, Response, StorageView
from holdfast.core.plugin.helpers.credentials.rotation import RootRotation
from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database.drivers import Connections
from holdfast.engines.database.passwords import new_password
from holdfast.engines.database.records import CONFIG, Config, check_plugin_allowed, connection


class RootPassword:
    """Handles `rotate-root/<name>` and completes interrupted rotations."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections
        self._rotation = RootRotation(CONFIG, Config, self._set, connections.verify, check_plugin_allowed)
        self.run_step = self._rotation.run_step
        self.adopt = self._rotation.adopt
        self.attention = self._rotation.attention()
        self.rotated_records = self._rotation.rotated_records(lambda config: config.username)

    async def rotate(self, ctx: HandlerContext, view: StorageView) -> Response:
        """Rotate the password of a connection."""
        config = await connection(view, ctx.fields["name"])
        (await self._connections.user_driver(config)).check_root_rotation(config)
        return await self._rotation.begin(ctx, view, ctx.fields["name"], config, await new_password(ctx, config))

    async def _set(self, config: Config, password: str, until: Deadline) -> None:
        await self._connections.set_password(config, config.username, password, config.root_rotation_statements, until)
