"""The registry of database drivers, and the limit on concurrent connections to each database."""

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
"""The driver module for each `plugin_name`. Modules are imported on first use, because their client libraries are slow
to load and use a lot of memory.
"""


CONNECTIONS_MAX = 4
"""The default limit on concurrent connections to a database, as in Vault."""


class Connections:
    """Executes statements through the drivers. `drivers` are preloaded drivers, by `plugin_name`."""

    def __init__(self, drivers: Mapping[str, Driver] | None = None) -> None:
        self._drivers = dict(drivers or {})
        self._turns: WeakValueDictionary[tuple[str, int], asyncio.Semaphore] = WeakValueDictionary()

    async def driver(self, plugin_name: str) -> Driver:
        """Return the driver for a plugin name.

        Raises InvalidArgument for an unknown name, and FailedPrecondition if the client library is not installed.
        """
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
        """Wait for a connection slot, then call `Driver.run`."""
        driver = await self.driver(config.plugin_name)
        async with self._turn(config, until):
            await driver.run(config.target, texts, until)

    async def drop(
        self, config: Config, users: Mapping[str, Sequence[str]], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """Wait for a connection slot, then call `Driver.drop`."""
        driver = await self.driver(config.plugin_name)
        async with self._turn(config, until):
            return await driver.drop(config.target, users, until)

    @contextlib.asynccontextmanager
    async def _turn(self, config: Config, until: Deadline) -> AsyncIterator[None]:
        """Hold one of the database's connection slots. Raises NothingDone if none becomes free in time."""
        name = config.connection_url, config.max_open_connections or CONNECTIONS_MAX
        semaphore = self._turns.get(name)
        if semaphore is None:
            semaphore = self._turns[name] = asyncio.Semaphore(name[1])
        try:
            async with asyncio.timeout(until.remaining_s() / 2):
                await semaphore.acquire()
        except TimeoutError:
            raise NothingDone(
                Overloaded("too many connections are waiting for this database: check that it is healthy")
            ) from None
        try:
            yield
        finally:
            semaphore.release()

    async def run_as(
        self, plugin_name: str, url: str, user: tuple[str, Sequence[str]], texts: Sequence[str], until: Deadline
    ) -> None:
        """Execute statements for an engine that stores its own credentials. `user` is a username and the passwords to
        try.
        """
        username, passwords = user
        driver = await self.driver(plugin_name)
        await driver.run(Target(url, username, tuple(passwords)), texts, until)


def check_allowed(config: Config, role: str) -> None:
    """Raise FailedPrecondition if the role is not in the connection's `allowed_roles`."""
    for pattern in config.allowed_roles:
        if matches(pattern, role):
            return
    raise FailedPrecondition("the connection does not allow this role: see allowed_roles in config/<name>")
