"""Calls the database drivers, within the limit on concurrent connections to each database."""

import asyncio
import contextlib
from collections.abc import AsyncIterator, Mapping, Sequence
from datetime import datetime
from importlib import import_module
from typing import Any
from weakref import WeakValueDictionary

import msgspec

from holdfast.common import insecure
from holdfast.common.database_drivers import DRIVERS, BuiltInDriver
from holdfast.core.outbound.caller import current_caller, in_lane
from holdfast.core.outbound.resources import resources
from holdfast.core.plugin.forms import matches
from holdfast.core.plugin.helpers.credentials import usernames
from holdfast.core.plugin.helpers.http_json import enforce_before_connecting
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.internal.needs import Library
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.core.plugin_host.plugin_host import PluginHost
from holdfast.engines.database import unused_details
from holdfast.engines.database.binary.driver import PluginUsers
from holdfast.engines.database.driver import Driver, Revocation, Target
from holdfast.engines.database.records import Config
from holdfast.engines.database.sql_users import SqlUsers
from holdfast.engines.database.users import NewUser, UserDriver
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Overloaded

CONNECTIONS_MAX = 4
"""The default limit on concurrent connections to a database, as in Vault."""

_CONNECTIONS_CEILING = 64
"""The limit that replaces a larger one, and Vault's negative value for "unlimited"."""


class Connections:
    """Manages database users through the drivers. `drivers` are preloaded SQL drivers, by `plugin_name`."""

    def __init__(self, drivers: Mapping[str, Driver] | None = None, host: PluginHost | None = None) -> None:
        self.plugins = PluginUsers(host)
        self._drivers = dict(drivers or {})
        self._user_drivers: dict[str, UserDriver] = {}
        self._slots: WeakValueDictionary[tuple[str, str, int, bool], asyncio.Semaphore] = WeakValueDictionary()

    async def driver(self, plugin_name: str) -> Driver:
        """Return the SQL driver for a plugin name.

        Raises InvalidArgument for an unknown name, and FailedPrecondition if the client library is not installed.
        """
        if plugin_name in self._drivers:
            return self._drivers[plugin_name]
        if plugin_name not in DRIVERS or not DRIVERS[plugin_name].is_sql:
            known = ", ".join(sorted(DRIVERS))
            raise InvalidArgument(
                f"plugin_name must be a database plug-in in the catalog, or one of {known}", field="plugin_name"
            )
        driver: Driver = await _load(DRIVERS[plugin_name])
        self._drivers[plugin_name] = driver
        return driver

    async def user_driver(self, config: Config) -> UserDriver:
        """Return the driver that manages a connection's users. Raises as `driver` does."""
        if config.binary is not None:
            return self.plugins
        name = config.plugin_name
        if not is_nosql(name):
            return SqlUsers(await self.driver(name))
        if name not in self._user_drivers:
            self._user_drivers[name] = await _load(DRIVERS[name])
        return self._user_drivers[name]

    async def risks(self, config: Config) -> list[insecure.Risk]:
        """Return a connection's insecure settings. Raises as `driver` and `Driver.check` do."""
        return (await self.user_driver(config)).risks(config)

    async def all_risks(self, config: Config) -> list[insecure.Risk]:
        """Like `risks`, with those that do not prevent connecting under `insecure_settings: forbid`."""
        others = [*usernames.risks(config.username_template), *unused_details.risks(config.details)]
        return [*await self.risks(config), *others]

    async def encode_password(self, config: Config, password: str) -> str:
        """Return the value of {{password}} in statements. Raises InvalidArgument."""
        return await SqlUsers(await self.driver(config.plugin_name)).encode_password(config, password)

    async def verify(self, config: Config, until: Deadline) -> None:
        """Wait for a connection slot, then call `UserDriver.verify`."""
        driver = await self.user_driver(config)
        async with self._unreserved_slot(config, until):
            await driver.verify(config, until)

    async def log_in_as(self, config: Config, username: str, password: str, until: Deadline) -> None:
        """Log in as another user. Raises FailedPrecondition if the outcome would not depend on the password."""
        url = (await self.user_driver(config)).build_login_url(config)
        login = {"username": username, "password": password, "next_password": ""}
        await self.verify(msgspec.structs.replace(config, connection_url=url, **login), until)

    async def create(self, config: Config, user: NewUser, until: Deadline) -> str | None:
        """Wait for a connection slot, then call `UserDriver.create`."""
        driver = await self.user_driver(config)
        async with self._unreserved_slot(config, until):
            return await driver.create(config, user, until)

    async def set_password(
        self, config: Config, username: str, password: str, texts: Sequence[str], until: Deadline
    ) -> None:
        """Wait for a connection slot, then call `UserDriver.set_password`."""
        driver = await self.user_driver(config)
        async with self._unreserved_slot(config, until):
            await driver.set_password(config, username, password, texts, until)

    async def set_public_key(
        self, config: Config, username: str, key: str, statements: Sequence[str], until: Deadline
    ) -> None:
        """Wait for a connection slot, then let a binary plugin change a user's public key."""
        async with self._unreserved_slot(config, until):
            await self.plugins.set_public_key(config, username, key, statements, until)

    def close(self, config: Config | None) -> None:
        """End the process of a connection's binary plugin, if there is one. The next use starts another."""
        if config is not None and config.binary is not None:
            self.plugins.processes.restart(config.binary.mount_uuid, config.binary.connection)

    async def set_expiration(
        self, config: Config, username: str, expires: datetime, statements: Sequence[str], until: Deadline
    ) -> None:
        """Call `UserDriver.set_expiration` in a connection slot, unless there is nothing to change."""
        driver = await self.user_driver(config)
        if driver.sets_expiration(statements):
            async with self._unreserved_slot(config, until):
                await driver.set_expiration(config, username, expires, statements, until)

    async def delete(
        self, config: Config, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """Wait for any connection slot, including the reserved one, then call `UserDriver.delete`."""
        driver = await self.user_driver(config)
        async with self._slot(config, until):
            return await driver.delete(config, users, until)

    async def run(self, config: Config, texts: Sequence[str], until: Deadline) -> None:
        """Wait for a connection slot, then call `Driver.run`."""
        driver = await self.driver(config.plugin_name)
        async with self._unreserved_slot(config, until):
            await driver.run(config.target, texts, until)

    async def drop(
        self, config: Config, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """Wait for a connection slot, then call `Driver.drop`."""
        driver = await self.driver(config.plugin_name)
        async with self._slot(config, until):
            return await driver.drop(config.target, users, until)

    @contextlib.asynccontextmanager
    async def _unreserved_slot(self, config: Config, until: Deadline) -> AsyncIterator[None]:
        """Hold a connection slot other than the one that is reserved for revocations."""
        async with self._slot(config, until, reserve=True), self._slot(config, until):
            yield

    @contextlib.asynccontextmanager
    async def _slot(self, config: Config, until: Deadline, *, reserve: bool = False) -> AsyncIterator[None]:
        """Hold one of the database's connection slots. Raises NothingDone if it is forbidden or none becomes free.

        reserve: use a limit that is one below the configured limit, so that one connection remains for revocations.
        """
        if insecure.is_forbidden():
            enforce_before_connecting(await self.risks(config))
        limit = config.max_open_connections or CONNECTIONS_MAX
        limit = limit if 0 < limit < _CONNECTIONS_CEILING else _CONNECTIONS_CEILING
        address = config.connection_url or f"{config.settings.get('host')}:{config.settings.get('port')}"
        address = address if config.binary is None else f"{config.binary.mount_uuid}/{config.binary.connection}"
        semaphore = self._slots.setdefault(
            (current_caller().mount_uuid, address, limit, reserve),
            asyncio.Semaphore(max(1, limit - 1) if reserve else limit),
        )
        try:
            async with asyncio.timeout(until.remaining_s() / 2):
                await semaphore.acquire()
        except TimeoutError:
            resources().lanes.note_reached()
            raise NothingDone(
                Overloaded("too many connections are waiting for this database: check that it is healthy")
            ) from None
        try:
            with in_lane(address):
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
        with in_lane(url):
            await driver.run(Target(url, username, tuple(passwords)), texts, until)


async def _load(driver: BuiltInDriver) -> Any:
    try:
        module = await asyncio.to_thread(import_module, f"{__package__}.{driver.module}")
    except ImportError as error:
        raise FailedPrecondition(
            f"{error.name} is not installed on this node:"
            f" run pip install 'holdfast-secrets[{driver.extra}]' on every node"
        ) from None
    return getattr(module, driver.attribute)


def is_nosql(plugin_name: str) -> bool:
    """Return whether the name is that of a built-in driver for a database without SQL."""
    return plugin_name in DRIVERS and not DRIVERS[plugin_name].is_sql


def find_libraries(config: Config) -> list[Library]:
    """Return the client library of a connection. A binary plugin has none."""
    driver = DRIVERS.get(config.plugin_name)
    return [] if driver is None or config.binary is not None else [Library(driver.library, driver.extra)]


def is_allowed(config: Config, role: str) -> bool:
    """Return whether the role is in the connection's `allowed_roles`."""
    return any(matches(pattern, role) for pattern in config.allowed_roles)


def check_allowed(config: Config, role: str) -> None:
    """Raise FailedPrecondition if the role is not in the connection's `allowed_roles`."""
    if not is_allowed(config, role):
        raise FailedPrecondition(
            "not an allowed role: the connection does not allow this role; see allowed_roles in config/<name>",
            details=MISSING_PREREQUISITE,
        )
