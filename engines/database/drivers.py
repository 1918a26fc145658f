"""The kinds of databases, and the connections to them: as many at once as a configuration allows."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from importlib import import_module
from weakref import WeakValueDictionary

from holdfast.core.plugin.acting import Deadline, NothingDone
from holdfast.core.plugin.forms import matches
from holdfast.engines.database.driver import Driver, Target
from holdfast.engines.database.records import Config
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Overloaded

DRIVERS: Mapping[str, str] = {
    "postgresql-database-plugin": "postgresql",
    "mysql-database-plugin": "mysql",
    "mysql-aurora-database-plugin": "mysql",
    "mysql-rds-database-plugin": "mysql",
    "mysql-legacy-database-plugin": "mysql",
}
"""The module that has the driver of a `plugin_name`: a new kind of database is a line here. A module is loaded when it
is first used, since its library takes long to load, and much memory."""


CONNECTIONS_MAX = 4
"""How many connections are open to a database at once where its configuration does not say; as Vault's."""


class Connections:
    """Runs statements. drivers: those that are loaded already, by `plugin_name`."""

    def __init__(self, drivers: Mapping[str, Driver] | None = None) -> None:
        self._drivers = dict(drivers or {})
        self._turns: WeakValueDictionary[tuple[str, int], asyncio.Semaphore] = WeakValueDictionary()

    async def driver(self, plugin_name: str) -> Driver:
        """The kind that a name means. Raises InvalidArgument, and FailedPrecondition where its library is missing."""
        if plugin_name in self._drivers:
            return self._drivers[plugin_name]
        if plugin_name not in DRIVERS:
            known = ", ".join(sorted(DRIVERS))
            raise InvalidArgument(f"plugin_name must be one of {known}", field="plugin_name")
        try:
            module = await asyncio.to_thread(import_module, f"{__package__}.{DRIVERS[plugin_name]}")
        except ImportError as error:
            raise FailedPrecondition(
                f"{error.name} is not installed on this node: run pip install 'holdfast-secrets[databases]' on"
                " every node"
            ) from None
        driver: Driver = module.DRIVER
        self._drivers[plugin_name] = driver
        return driver

    async def run(self, config: Config, texts: Sequence[str], until: Deadline) -> None:
        """See Driver.run. Waits for a turn."""
        driver = await self.driver(config.plugin_name)
        async with self._turn(config, until):
            await driver.run(config.target, texts, until)

    async def drop(
        self, config: Config, users: Mapping[str, Sequence[str]], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """See Driver.drop. Waits for a turn."""
        driver = await self.driver(config.plugin_name)
        async with self._turn(config, until):
            return await driver.drop(config.target, users, until)

    @contextlib.asynccontextmanager
    async def _turn(self, config: Config, until: Deadline) -> AsyncIterator[None]:
        """Wait while as many connections are open to this database as may be. Raises NothingDone."""
        name = config.connection_url, config.max_open_connections or CONNECTIONS_MAX
        turn = self._turns.get(name)
        if turn is None:
            turn = self._turns[name] = asyncio.Semaphore(name[1])
        try:
            async with asyncio.timeout(until.remaining_s() / 2):
                await turn.acquire()
        except TimeoutError:
            raise NothingDone(
                Overloaded("too many connections are waiting for this database: check that it is healthy")
            ) from None
        try:
            yield
        finally:
            turn.release()

    async def run_as(
        self, plugin_name: str, url: str, user: tuple[str, Sequence[str]], texts: Sequence[str], until: Deadline
    ) -> None:
        """As `run`, for an engine that keeps logins itself. user: a name, and passwords that may be right."""
        username, passwords = user
        driver = await self.driver(plugin_name)
        await driver.run(Target(url, username, tuple(passwords)), texts, until)


def check_allowed(config: Config, role: str) -> None:
    """Raise FailedPrecondition for a role that may not use a connection."""
    for pattern in config.allowed_roles:
        if matches(pattern, role):
            return
    raise FailedPrecondition("the connection does not allow this role: see allowed_roles in config/<name>")
