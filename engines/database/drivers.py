"""The registry of database drivers, and the limit on concurrent connections to each database."""

from __future__ import annotations

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from importlib import import_module
from weakref import WeakValueDictionary

from holdfast.common import insecure
from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.core.plugin.helpers.http_json import enforce_before_connecting
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.database import unused_details
from holdfast.engines.database.driver import Driver, Revocation, Target
from holdfast.engines.database.records import SCRAM, Config
from holdfast.engines.database.statements import render_statements
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Overloaded

DRIVERS: Mapping[str, tuple[str, str]] = {
    "postgresql-database-plugin": ("postgresql", "DRIVER"),
    "mysql-database-plugin": ("mysql", "DRIVER"),
    "mysql-aurora-database-plugin": ("mysql", "LEGACY_DRIVER"),
    "mysql-rds-database-plugin": ("mysql", "LEGACY_DRIVER"),
    "mysql-legacy-database-plugin": ("mysql", "LEGACY_DRIVER"),
}
"""The module and the name of the driver for each `plugin_name`. Modules are imported on first use, because their client
libraries are slow to load and use a lot of memory.
"""


CONNECTIONS_MAX = 4
"""The default limit on concurrent connections to a database, as in Vault."""

_CONNECTIONS_CEILING = 64
"""The limit that replaces a larger one, and Vault's negative value for "unlimited"."""


class Connections:
    """Executes statements through the drivers. `drivers` are preloaded drivers, by `plugin_name`."""

    def __init__(self, drivers: Mapping[str, Driver] | None = None) -> None:
        self._drivers = dict(drivers or {})
        self._slots: WeakValueDictionary[tuple[str, int, bool], asyncio.Semaphore] = WeakValueDictionary()

    async def driver(self, plugin_name: str) -> Driver:
        """Return the driver for a plugin name.

        Raises InvalidArgument for an unknown name, and FailedPrecondition if the client library is not installed.
        """
        if plugin_name in self._drivers:
            return self._drivers[plugin_name]
        if plugin_name not in DRIVERS:
            known = ", ".join(sorted(DRIVERS))
            raise InvalidArgument(f"plugin_name must be one of {known}", field="plugin_name")
        module_name, driver_name = DRIVERS[plugin_name]
        try:
            module = await asyncio.to_thread(import_module, f"{__package__}.{module_name}")
        except ImportError as error:
            raise FailedPrecondition(
                f"{error.name} is not installed on this node: run pip install 'holdfast-secrets[databases]' on"
                " every node"
            ) from None
        driver: Driver = getattr(module, driver_name)
        self._drivers[plugin_name] = driver
        return driver

    async def risks(self, config: Config) -> list[insecure.Risk]:
        """Return a connection's insecure settings. Raises as `driver` and `Driver.check` do."""
        if (await self.driver(config.plugin_name)).verifies_server(config.target):
            return []
        problem = "the database server's certificate is not verified, so a man-in-the-middle could read passwords"
        remedy = "set tls_ca, even if you did so before: Holdfast 0.2 and earlier did not store that parameter"
        return [insecure.Risk("tls_ca", problem, remedy)]

    async def all_risks(self, config: Config) -> list[insecure.Risk]:
        """Like `risks`, with those that do not prevent connecting under `insecure_settings: forbid`."""
        others = [*usernames.risks(config.username_template), *unused_details.risks(config.details)]
        return [*await self.risks(config), *others]

    async def encode_password(self, config: Config, password: str) -> str:
        """Return the value of {{password}} in statements. Raises InvalidArgument."""
        if config.password_authentication != SCRAM:
            return password
        return await asyncio.to_thread((await self.driver(config.plugin_name)).hash_password, password)

    async def run(self, config: Config, texts: Sequence[str], until: Deadline) -> None:
        """Wait for a connection slot, then call `Driver.run`."""
        driver = await self.driver(config.plugin_name)
        async with self._slot(config, until, reserve=True), self._slot(config, until):
            await driver.run(config.target, texts, until)

    async def set_password(
        self, config: Config, username: str, password: str, texts: Sequence[str], until: Deadline
    ) -> None:
        """Set a user's password with these statements or, if there are none, with the driver's default."""
        default = (await self.driver(config.plugin_name)).rotation
        values = {"name": username, "username": username, "password": await self.encode_password(config, password)}
        await self.run(config, render_statements(texts, values, default=default), until)

    async def drop(
        self, config: Config, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """Wait for a connection slot, then call `Driver.drop`."""
        driver = await self.driver(config.plugin_name)
        async with self._slot(config, until):
            return await driver.drop(config.target, users, until)

    @contextlib.asynccontextmanager
    async def _slot(self, config: Config, until: Deadline, *, reserve: bool = False) -> AsyncIterator[None]:
        """Hold one of the database's connection slots. Raises NothingDone if it is forbidden or none becomes free.

        reserve: use a limit that is one below the configured limit, so that one connection remains for revocations.
        """
        if insecure.is_forbidden():
            enforce_before_connecting(await self.risks(config))
        limit = config.max_open_connections or CONNECTIONS_MAX
        limit = limit if 0 < limit < _CONNECTIONS_CEILING else _CONNECTIONS_CEILING
        semaphore = self._slots.setdefault(
            (config.connection_url, limit, reserve), asyncio.Semaphore(max(1, limit - 1) if reserve else limit)
        )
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


def is_allowed(config: Config, role: str) -> bool:
    """Return whether the role is in the connection's `allowed_roles`."""
    return any(matches(pattern, role) for pattern in config.allowed_roles)


def check_allowed(config: Config, role: str) -> None:
    """Raise FailedPrecondition if the role is not in the connection's `allowed_roles`."""
    if not is_allowed(config, role):
        raise FailedPrecondition(
            "not an allowed role: the connection does not allow this role; see allowed_roles in config/<name>"
        )
