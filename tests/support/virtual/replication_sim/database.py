"""The model of an external database."""

import asyncio
from collections.abc import Callable, Mapping, Sequence

from support.virtual.replication_sim.environment import CLUSTER_NAME

from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database.driver import Target

PLUGIN = "postgresql-database-plugin"


class Database:
    """A database driver that stores the users itself. on_change: called with the cluster that sets a password."""

    username_template = "{{random 8}}"
    renewal = "RENEW {{name}}"
    rotation = "SET {{name}} {{password}}"

    def __init__(self, on_change: Callable[[str], None]) -> None:
        self._on_change = on_change
        self.passwords: dict[str, str] = {}

    def check(self, target: Target) -> None:
        """Accept every URL."""

    def lacks_tls_mode(self, target: Target) -> bool:
        return False

    def verifies_server(self, target: Target) -> bool:
        return True

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        await asyncio.sleep(0.01)
        for text in texts:
            if text.startswith("SET "):
                _, user, password = text.split(" ", 2)
                self.passwords[user] = password
                self._on_change(CLUSTER_NAME.get())

    async def drop(self, target: Target, users: Mapping[str, Sequence[str]], until: Deadline) -> Mapping[str, None]:
        for user in users:
            self.passwords.pop(user, None)
        return dict.fromkeys(users)
