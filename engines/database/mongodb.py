"""The MongoDB driver. It runs PyMongo in threads, with one client for each operation."""

import contextlib
import hashlib
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any
from urllib.parse import urlsplit

import pymongo
from pymongo.errors import OperationFailure, PyMongoError

from holdfast.common.insecure import Risk, is_loopback
from holdfast.core.plugin.side_effects import Deadline, NothingDone, Threads
from holdfast.engines.database.driver import PASSWORD, Revocation, report_open_sessions
from holdfast.engines.database.driver_parameters import MONGODB, parse_settings
from holdfast.engines.database.mongodb_connections import Client, connect, parse_url, static_user_url
from holdfast.engines.database.mongodb_statements import ADMIN, parse_creation, parse_revocation, parse_write_concern
from holdfast.engines.database.records import Config
from holdfast.engines.database.users import NewUser, require_login_placeholders
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unavailable

_NO_EFFECT_ERRORS = {
    2: "a value is invalid: check the role's statements and write_concern",
    11: "the user does not exist in the database of connection_url: create it there",
    13: "the connection's user lacks a privilege: grant it userAdminAnyDatabase",
    31: "a role does not exist: check the roles in creation_statements",
    51003: "the user already exists: add {{random 20}} to username_template",
}
"""The error codes that guarantee that a command had no effect, with their explanations."""

_USER_NOT_FOUND = 11


class MongodbDriver:
    """Implements `UserDriver`, which documents the methods. Only creation and revocation take statements."""

    username_template = (
        '{{ printf "v-%s-%s-%s-%s" (.DisplayName | truncate 15) (.RoleName | truncate 15) (random 20) (unix_time)'
        ' | replace "." "-" | truncate 100 }}'
    )
    parameters = MONGODB

    def __init__(self) -> None:
        self._threads = Threads()

    def check(self, config: Config) -> None:
        _write_concern(config)
        parse_url(config.target)

    def check_root_rotation(self, config: Config) -> None:
        url = parse_url(config.target)
        if not config.username or url.user != config.username or url.password != PASSWORD:
            raise FailedPrecondition(
                "the connection does not log in with its username and password: write them to config/<name> without"
                " a client certificate, and use {{username}}:{{password}} in its connection_url"
            )

    def check_creation(self, statements: Sequence[str]) -> None:
        parse_creation(statements)

    def build_login_url(self, config: Config) -> str:
        require_login_placeholders(config.connection_url)
        if config.target.tls.certificate:
            raise FailedPrecondition("the connection logs in with a client certificate")
        return static_user_url(config.target)

    def lacks_tls_mode(self, config: Config) -> bool:
        url = parse_url(config.target)
        return not (url.names_tls_mode or all(is_loopback(urlsplit(f"//{host}").hostname or "") for host in url.hosts))

    def risks(self, config: Config) -> list[Risk]:
        if parse_url(config.target).verifies_server:
            return []
        problem = "the database server's certificate is not verified, so a man-in-the-middle could read passwords"
        return [Risk("tls_ca", problem, "set tls_ca, or use tls=true without tlsInsecure in connection_url")]

    def sets_expiration(self, statements: Sequence[str]) -> bool:  # noqa: ARG002
        return False

    async def verify(self, config: Config, until: Deadline) -> None:
        await self._threads(_verify, config, until)

    async def create(self, config: Config, user: NewUser, until: Deadline) -> None:
        await self._threads(_create, config, user, until)

    async def set_password(
        self,
        config: Config,
        username: str,
        password: str,
        statements: Sequence[str],  # noqa: ARG002
        until: Deadline,
    ) -> None:
        await self._threads(_set_password, config, username, password, until)

    async def set_expiration(
        self, config: Config, username: str, expires: datetime, statements: Sequence[str], until: Deadline
    ) -> None:
        """MongoDB users do not expire."""

    async def delete(
        self, config: Config, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        return await self._threads(_delete, config, users, until)


DRIVER = MongodbDriver()


class _UserNotFound(NothingDone):
    """The command's user does not exist in the command's database."""


def _write_concern(config: Config) -> dict[str, Any]:
    """Return the field that adds the connection's write concern to a command, if it has one."""
    text = parse_settings(MONGODB, config.settings).get("write_concern")
    return {"writeConcern": parse_write_concern(text)} if text else {}


def _verify(config: Config, until: Deadline) -> None:
    with connect(config.target, until):
        pass


def _create(config: Config, user: NewUser, until: Deadline) -> None:
    database, roles = parse_creation(user.statements)
    command = {"createUser": user.name, "pwd": user.password, "roles": roles, **_write_concern(config)}
    with connect(config.target, until) as connection:
        _run(connection.client, database, command, until)


def _set_password(config: Config, username: str, password: str, until: Deadline) -> None:
    with connect(config.target, until) as connection:
        database = connection.auth_database if username == config.username else connection.database
        _run(connection.client, database, {"updateUser": username, "pwd": password, **_write_concern(config)}, until)


def _delete(config: Config, users: Mapping[str, Revocation], until: Deadline) -> dict[str, HoldfastError | None]:
    outcomes: dict[str, HoldfastError | None] = {}
    with connect(config.target, until) as connection:
        for name, revocation in users.items():
            try:
                _revoke(connection.client, config, name, revocation, until)
                outcomes[name] = None
            except NothingDone as nothing:
                outcomes[name] = nothing.error
            except HoldfastError as error:
                outcomes[name] = error
                if isinstance(error, Unavailable):
                    break
    return outcomes


def _revoke(client: Client, config: Config, name: str, revocation: Revocation, until: Deadline) -> None:
    """Drop a user from the database in which it was created, or else from that of the revocation statement."""
    if not revocation.hosts:
        _drop(client, config, name, parse_revocation(revocation.statements), until)
    elif not _drop(client, config, name, revocation.hosts[0], until):
        # An imported lease has its role's database at the time of the import, which may have changed before.
        with contextlib.suppress(InvalidArgument, NothingDone):
            _drop(client, config, name, parse_revocation(revocation.statements), until)


def _drop(client: Client, config: Config, name: str, database: str, until: Deadline) -> bool:
    """Drop a user, and end its running operations, cursors and transactions. Return whether it existed."""
    existed = True
    try:
        _run(client, database, {"dropUser": name, "writeConcern": {"w": "majority"}, **_write_concern(config)}, until)
    except _UserNotFound:
        existed = False
    owner = hashlib.sha256(f"{name}@{database}".encode()).digest()  # identifies sessions after their user is gone
    try:
        _run(client, ADMIN, {"killAllSessionsByPattern": [{"uid": owner}]}, until)
    except NothingDone, FailedPrecondition:
        report_open_sessions("killAnySession")  # not a failure: the sessions cannot start another command
    return existed


def _run(client: Client, database: str, command: dict[str, Any], until: Deadline) -> None:
    """Run a command, which the server aborts at the deadline. Raises NothingDone or HoldfastError."""
    name = next(iter(command))
    try:
        with pymongo.timeout(until.remaining_s()):
            reply = client[database].command(command, allowable_errors=list(_NO_EFFECT_ERRORS))
    except PyMongoError as error:
        if isinstance(error, OperationFailure) and not error.timeout:
            raise FailedPrecondition(f"the database rejected {name} (error {error.code}): see its log") from None
        raise Unavailable(f"{name} was interrupted ({type(error).__name__}): check the database's health") from None
    rejection = None
    if not reply["ok"]:
        problem = f"the database rejected {name} (error {reply['code']}): {_NO_EFFECT_ERRORS[reply['code']]}"
        if reply["code"] != _USER_NOT_FOUND:
            raise NothingDone(FailedPrecondition(problem))
        rejection = _UserNotFound(FailedPrecondition(problem))
    if "writeConcernError" in reply:  # a failover could also undo an earlier attempt's removal of the user
        raise Unavailable(f"too few servers acknowledged {name}: check the replica set's health and write_concern")
    if rejection:
        raise rejection
