"""The operations on users of an SQL database: each renders statements and passes them to an SQL driver."""

import asyncio
import contextlib
from collections.abc import Mapping, Sequence
from datetime import UTC, datetime

from holdfast.common.insecure import Risk
from holdfast.core.plugin import Field
from holdfast.core.plugin.side_effects import Deadline, NothingDone
from holdfast.engines.database.driver import PASSWORD, Driver, Revocation
from holdfast.engines.database.records import SCRAM, Config
from holdfast.engines.database.statements import SQL_QUOTE_CHARACTERS, decode_statements, is_sql_safe, render_statements
from holdfast.engines.database.users import NewUser, require_login_placeholders
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument


class SqlUsers:
    """Implements `UserDriver`, which documents the methods, on an SQL driver."""

    def __init__(self, driver: Driver) -> None:
        self._driver = driver

    @property
    def username_template(self) -> str:
        return self._driver.username_template

    @property
    def parameters(self) -> Mapping[str, Field]:
        return {}

    def check(self, config: Config) -> None:
        if not config.connection_url:
            raise InvalidArgument("connection_url is missing", field="connection_url")
        self._driver.check(config.target)

    def check_root_rotation(self, config: Config) -> None:
        if not config.username or not config.password or PASSWORD not in config.connection_url:
            raise FailedPrecondition(
                "a password that is written directly in the URL cannot be rotated: write username and"
                " password to config/<name>, and use {{username}}:{{password}} in its connection_url"
            )
        if not is_sql_safe(config.username):
            raise FailedPrecondition(
                f"the username contains one of {' '.join(SQL_QUOTE_CHARACTERS)}, which would need quoting in SQL"
            )

    def check_creation(self, statements: Sequence[str]) -> None:
        if not decode_statements(statements):
            raise FailedPrecondition("the role has no creation_statements: write them to roles/<name>")

    def build_login_url(self, config: Config) -> str:
        require_login_placeholders(config.connection_url)
        return config.connection_url

    def lacks_tls_mode(self, config: Config) -> bool:
        return self._driver.lacks_tls_mode(config.target)

    def risks(self, config: Config) -> list[Risk]:
        if self._driver.verifies_server(config.target):
            return []
        problem = "the database server's certificate is not verified, so a man-in-the-middle could read passwords"
        remedy = "set tls_ca, even if you did so before: Holdfast 0.2 and earlier did not store that parameter"
        return [Risk("tls_ca", problem, remedy)]

    def sets_expiration(self, statements: Sequence[str]) -> bool:
        return bool(decode_statements(statements) or self._driver.renewal)

    async def verify(self, config: Config, until: Deadline) -> None:
        await self._driver.run(config.target, (), until)

    async def create(self, config: Config, user: NewUser, until: Deadline) -> None:
        password = await self.encode_password(config, user.password)
        values = _values(user.name, password=password, expiration=_timestamp(user.expires))
        try:
            await self._driver.run(config.target, render_statements(user.statements, values), until)
        except NothingDone:
            raise
        except HoldfastError:
            if user.rollback_statements:
                with contextlib.suppress(HoldfastError, NothingDone):
                    await self._driver.run(config.target, render_statements(user.rollback_statements, values), until)
            raise

    async def set_password(
        self, config: Config, username: str, password: str, statements: Sequence[str], until: Deadline
    ) -> None:
        values = _values(username, password=await self.encode_password(config, password))
        texts = render_statements(statements, values, default=self._driver.rotation)
        await self._driver.run(config.target, texts, until)

    async def set_expiration(
        self, config: Config, username: str, expires: datetime, statements: Sequence[str], until: Deadline
    ) -> None:
        values = _values(username, expiration=_timestamp(expires))
        texts = render_statements(statements, values, default=self._driver.renewal)
        await self._driver.run(config.target, texts, until)

    async def delete(
        self, config: Config, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        rendered = {
            name: user._replace(statements=render_statements(user.statements, _values(name)))
            for name, user in users.items()
        }
        return await self._driver.drop(config.target, rendered, until)

    async def encode_password(self, config: Config, password: str) -> str:
        """Return the value of {{password}} in statements. Raises InvalidArgument."""
        if config.password_authentication != SCRAM:
            return password
        return await asyncio.to_thread(self._driver.hash_password, password)


def _values(username: str, **others: str) -> dict[str, str]:
    return {"name": username, "username": username, **others}


def _timestamp(moment: datetime) -> str:
    return moment.astimezone(UTC).strftime("%Y-%m-%d %H:%M:%S+0000")
