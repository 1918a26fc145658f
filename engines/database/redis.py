"""The Redis and Valkey driver. It manages ACL users with redis-py in threads, on one connection for each operation."""

import contextlib
import hashlib
import socket
import ssl
from collections import deque
from collections.abc import Iterator, Mapping, Sequence
from datetime import datetime
from typing import Any, NamedTuple

import msgspec
import redis
import structlog

from holdfast.common.insecure import Risk, is_loopback
from holdfast.common.network.connect import tls_handshake, verifies_name
from holdfast.common.tls import client_context, describe_failure, tls_reason
from holdfast.core.outbound.destinations import join_address
from holdfast.core.outbound.sockets import open_for_caller
from holdfast.core.plugin.internal.error_kinds import EXPLAINED
from holdfast.core.plugin.side_effects import SIDE_EFFECT_S, Deadline, LoginRejected, NothingDone, Threads
from holdfast.engines.database.attempts import login_attempt
from holdfast.engines.database.driver import Revocation
from holdfast.engines.database.driver_parameters import REDIS, parse_settings
from holdfast.engines.database.records import Config
from holdfast.engines.database.redis_nodes import NODES_MAX, Address, Node, includes_issuer, may_be_elsewhere
from holdfast.engines.database.tls import load_client_certificate
from holdfast.engines.database.users import NewUser
from holdfast.proto.errors import FailedPrecondition, HoldfastError, InvalidArgument, Unavailable, Unreachable

_FAILURES = (redis.RedisError, OSError, ValueError)
"""ValueError is raised for a malformed host name or response."""

_NO_ACL_FILE = "not configured to use an ACL file"
"""The servers have no error code for this."""

SAVED_MARKER = "holdfast-acl-saved"
"""A disabled user without permissions, which records that Holdfast has saved this server's ACL file.

A server reports a read-only file like a full disk. Each save writes all users, whichever mount, leader or cluster
requests it, so only the server can remember whether its file may contain one of them.
"""

_CONNECTION_LOST = "the connection to the database was lost: check that the server is healthy"

_Deleted = deque[tuple[str, str]]
"""The address and name of recently deleted users. It explains why a repeated revocation finds no user."""

_DELETED_MAX = 10_000

log = structlog.stdlib.get_logger(__name__)


class RedisDriver:
    """Implements `UserDriver`, which documents the methods. As in Vault, only creation statements are used."""

    username_template = (
        '{{ printf "v_%s_%s_%s_%s" (.DisplayName | truncate 64) (.RoleName | truncate 64) (random 20) (unix_time)'
        " | truncate_sha256 100 | uppercase }}"
    )
    """Vault cuts a long name off, which can remove its random part. Here the name then ends with a hash."""

    parameters = REDIS

    def __init__(self) -> None:
        self._threads = Threads()
        self._deleted: _Deleted = deque(maxlen=_DELETED_MAX)

    def check(self, config: Config) -> None:
        _tls_context(_parse_server(config), config)

    def check_root_rotation(self, config: Config) -> None:
        """Every connection logs in with its username and password."""

    def check_creation(self, statements: Sequence[str]) -> None:
        _parse_rules(statements)

    def build_login_url(self, config: Config) -> str:
        return config.connection_url  # unused: the login comes from `username` and `password`

    def lacks_tls_mode(self, config: Config) -> bool:
        server = _parse_server(config)
        # Terraform's provider omits tls=false, so insecure_tls=true also accepts an unverified server.
        return not (config.settings.get("tls", "") != "" or server.insecure_tls or is_loopback(server.host))

    def risks(self, config: Config) -> list[Risk]:
        server = _parse_server(config)
        if server.tls and not server.insecure_tls:
            return []
        problem = "the database server's certificate is not verified, so a man-in-the-middle could read passwords"
        return [Risk("insecure_tls" if server.tls else "tls", problem, "set tls=true, insecure_tls=false and ca_cert")]

    def sets_expiration(self, statements: Sequence[str]) -> bool:  # noqa: ARG002
        return False

    async def verify(self, config: Config, until: Deadline) -> None:
        await self._threads(_verify, config, until)

    async def create(self, config: Config, user: NewUser, until: Deadline) -> str:
        return await self._threads(_create, self._deleted, config, user, until)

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
        """ACL users do not expire."""

    async def delete(
        self, config: Config, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        return await self._threads(_delete, self._deleted, config, users, until)


DRIVER = RedisDriver()


class _Server(NamedTuple):
    host: str
    port: int
    tls: bool = False
    insecure_tls: bool = False
    ca_cert: str = ""


class _Connection(redis.Connection):
    """A connection with Holdfast's TLS context. redis-py's own would trust the system's CAs in addition to ca_cert."""

    context: ssl.SSLContext | None = None
    configured_host = ""
    """A replica's certificate may name this host instead, because INFO usually lists only a numeric address."""
    peer: Address = ("", 0)
    """The server's numeric address."""

    def _connect(self) -> socket.socket:
        if self.host != self.configured_host:
            with contextlib.suppress(ssl.SSLCertVerificationError):
                return self._open(self.host)
        return self._open(self.configured_host)

    def _open(self, certified_name: str) -> socket.socket:
        timeout_s = self.socket_timeout or SIDE_EFFECT_S
        stream = open_for_caller(self.host, self.port, verified=verifies_name(self.context), timeout_s=timeout_s)
        self.peer = stream.getpeername()[:2]
        with tls_handshake():
            return self.context.wrap_socket(stream, server_hostname=certified_name) if self.context else stream


def _parse_server(config: Config) -> _Server:
    settings = parse_settings(REDIS, config.settings)
    values = {**settings, "username": config.username, "password": config.password}
    for name in ("host", "port", "username", "password", *(["ca_cert"] if settings.get("tls") else [])):
        if not values.get(name):
            raise InvalidArgument(f"{name} cannot be empty: send it to config/<name>", field=name)
    return _Server(**settings)


def _tls_context(server: _Server, config: Config) -> ssl.SSLContext | None:
    if not server.tls:
        return None
    try:
        context = client_context(cadata=server.ca_cert)
    except ssl.SSLError, ValueError:
        raise InvalidArgument("ca_cert contains no PEM-encoded certificate", field="ca_cert") from None
    if server.insecure_tls:
        context.check_hostname, context.verify_mode = False, ssl.CERT_NONE
    load_client_certificate(context, config.target.tls)
    return context


def _parse_rules(statements: Sequence[str]) -> Sequence[str]:
    if not statements:  # Vault would let the user read every key
        raise FailedPrecondition(
            'the role has no creation_statements: write its ACL rules to roles/<name>, such as ["~shop:*", "+@read"]'
        )
    try:
        rules: list[str] | None = msgspec.json.decode(statements[0], type=list[str] | None)
    except msgspec.MsgspecError:
        raise InvalidArgument(
            'creation_statements must be the text of a JSON array of ACL rules, such as ["~*", "+@read"]',
            field="creation_statements",
        ) from None
    return rules or ()


def _verify(config: Config, until: Deadline) -> None:
    with _connect(config, until) as connection, contextlib.suppress(Unavailable):
        if _describe(connection).has_other_nodes:
            message = "users are created and revoked on this server only, not on its replicas, primary or cluster peers"
            log.warning("database_has_other_nodes", server=_address(connection), message=message)


def _create(deleted: _Deleted, config: Config, user: NewUser, until: Deadline) -> str:
    with _connect(config, until) as connection:
        # SETUSER would add to an existing user, whom the revocation would then delete.
        if config.username_template and _exists(connection, user.name, until):
            raise NothingDone(FailedPrecondition("the user already exists: add {{random 20}} to username_template"))
        try:
            server = _describe(connection)
        except Unavailable as error:
            raise NothingDone(error) from None
        with contextlib.suppress(ValueError):  # a template may reuse a name
            deleted.remove((_address(connection), user.name))
        _acl(connection, until, "SETUSER", user.name, "ON", _hash_rule(user.password), *_parse_rules(user.statements))
        _save(connection)
    return server.as_issuer()


def _set_password(config: Config, username: str, password: str, until: Deadline) -> None:
    with _connect(config, until) as connection:
        if not _exists(connection, username, until):
            raise NothingDone(FailedPrecondition("the database has no user with this name: create the user first"))
        _acl(connection, until, "SETUSER", username, "RESETPASS", _hash_rule(password))
        _save(connection)


def _delete(
    deleted: _Deleted, config: Config, users: Mapping[str, Revocation], until: Deadline
) -> dict[str, HoldfastError | None]:
    outcomes: dict[str, HoldfastError | None] = {}
    missing = {}
    with _connect(config, until) as connection:
        server = _describe(connection)
        for name, revocation in users.items():
            try:
                if not _delete_user(deleted, connection, name, until) and may_be_elsewhere(server, revocation):
                    missing[name] = revocation
                outcomes[name] = None
            except NothingDone as nothing:
                outcomes[name] = nothing.error
            except Unavailable as error:
                outcomes[name] = error
                return {name: outcome or error for name, outcome in outcomes.items()}  # nothing was saved
        unsaved = _save(connection)
    for name, doubt in _find_doubts(config, server, missing, until).items():
        problem = (
            f"the user is not on this server, but {doubt}: point the connection at the node that has it, or delete it"
            " on every node and force the revocation"
        )
        log.warning("database_user_not_found", server=_address(connection), message=problem)
        outcomes[name] = FailedPrecondition(problem, details=EXPLAINED)
    return {name: outcome or unsaved for name, outcome in outcomes.items()}


def _delete_user(deleted: _Deleted, connection: _Connection, name: str, until: Deadline) -> bool:
    """Return whether the user was deleted from this server, now or by an earlier attempt."""
    user = _address(connection), name
    existed = _acl(connection, until, "DELUSER", name)  # the server also closes the user's connections
    if user in deleted:
        return True
    if existed:
        deleted.append(user)
    return bool(existed)


def _find_doubts(config: Config, server: Node, missing: Mapping[str, Revocation], until: Deadline) -> dict[str, str]:
    """Ask the nodes that a server replicates with. Return, for each user that may still exist, the reason."""
    doubts: dict[str, str] = {}
    others: dict[Address, Node] = {}
    addresses = list(server.neighbors) if missing else []
    for number, address in enumerate(addresses):
        if number == NODES_MAX or not all(address):
            return dict.fromkeys(missing, "not all of its replicas can be asked") | doubts
        try:
            with _connect(config, until, address) as connection:
                node = _describe(connection)
                found = [name for name in missing if _exists(connection, name, until)]
        except NothingDone, Unavailable:
            doubt = f"may be on {join_address(*address)}, which cannot be asked with the connection's settings"
            return dict.fromkeys(missing, doubt) | doubts
        doubts |= dict.fromkeys(found, f"exists on {join_address(*address)}")
        if node.run_id != server.run_id:
            others[address] = node
        addresses += [other for other in node.neighbors if other not in addresses and other != server.address]
    for name, revocation in missing.items():
        if not includes_issuer(server, others, revocation):
            doubts.setdefault(name, "may be on a former primary, a disconnected replica or a cluster peer")
    return doubts


def _describe(connection: _Connection) -> Node:
    try:
        info = _run(connection, "INFO")
        return Node.parse(connection.peer, info if isinstance(info, bytes) else b"")
    except redis.ResponseError:  # INFO is not a required permission
        return Node.parse(connection.peer, b"")
    except _FAILURES:
        raise Unreachable(_CONNECTION_LOST) from None


def _save(connection: _Connection) -> HoldfastError | None:
    """Save the ACL file. Log a failure, and return it if a restart could bring back a deleted user."""
    failure: HoldfastError | None = None
    try:
        _run(connection, "ACL", "SAVE")
        if not _has_marker(connection):
            _run(connection, "ACL", "SETUSER", SAVED_MARKER, "OFF")
            _run(connection, "ACL", "SAVE")
    except redis.exceptions.NoPermissionError:
        pass
    except redis.ResponseError as error:
        if _NO_ACL_FILE in str(error):
            return None
        if _has_marker(connection) is not False:
            failure = FailedPrecondition(
                "the database cannot write its ACL file, which may contain the user: see its log. If the file is meant"
                " to be read-only and contains no dynamic user, add -acl|save to the connection's user",
                details=EXPLAINED,
            )
    except _FAILURES:
        failure = Unreachable(_CONNECTION_LOST)
    else:
        return None
    remedy = "to keep changes across a restart, make the ACL file writable and grant +acl|save to the engine's user"
    log.warning("database_acl_not_saved", server=_address(connection), message=failure.message if failure else remedy)
    return failure


def _has_marker(connection: _Connection) -> bool | None:
    """Return whether SAVED_MARKER exists, or None if the server does not say."""
    try:
        return _run(connection, "ACL", "GETUSER", SAVED_MARKER) is not None
    except _FAILURES:
        return None


def _run(connection: Any, *command: str) -> Any:
    connection.send_command(*command)
    return connection.read_response()


def _address(connection: _Connection) -> str:
    return join_address(connection.host, connection.port)


def _exists(connection: _Connection, name: str, until: Deadline) -> bool:
    try:
        return _acl(connection, until, "GETUSER", name) is not None
    except Unavailable as error:
        raise NothingDone(error) from None


def _hash_rule(password: str) -> str:
    """Return the ACL rule that adds a password without sending it."""
    return f"#{hashlib.sha256(password.encode()).hexdigest()}"


def _acl(connection: Any, until: Deadline, subcommand: str, *arguments: str) -> Any:
    """Run an ACL command, which is atomic. Raises NothingDone if it is rejected, or Unavailable."""
    until.remaining_s()
    try:
        return _run(connection, "ACL", subcommand, *arguments)
    except redis.exceptions.NoPermissionError:
        remedy = f"grant +acl|{subcommand.lower()} to the connection's user"
    except redis.ResponseError:
        remedy = "check the role's ACL rules, and that the server offers the ACL command"
    except _FAILURES:
        raise Unreachable(_CONNECTION_LOST) from None
    raise NothingDone(FailedPrecondition(f"the database rejected ACL {subcommand}: {remedy}"))


@contextlib.contextmanager
def _connect(config: Config, until: Deadline, address: Address | None = None) -> Iterator[_Connection]:
    """Log in, trying each password. address: of another node than the connection's. Raises NothingDone."""
    server = _parse_server(config)
    host, port = address or (server.host, server.port)
    for password in config.target.passwords:
        login = {"username": config.username, "password": password, "socket_timeout": until.remaining_s() / 2}
        connection: Any = _Connection(host, port, protocol=2, driver_info=None, **login)  # type: ignore[no-untyped-call]
        connection.context = _tls_context(server, config)
        connection.configured_host = server.host
        try:
            with login_attempt(join_address(host, port)):
                is_accepted = _log_in(connection)
            if is_accepted:
                yield connection
                return
        finally:
            connection.disconnect()
    raise LoginRejected(FailedPrecondition("the database rejected the username or password"))


def _log_in(connection: Any) -> bool:
    try:
        connection.connect()
    except redis.AuthenticationError:
        return False
    except _FAILURES as error:
        if reason := tls_reason(error):
            problem = f"the TLS handshake with the database failed ({reason}): check ca_cert and tls_certificate_key"
            raise NothingDone(FailedPrecondition(problem)) from None
        problem = f"the database cannot be reached ({describe_failure(error)}): check host, port and tls"
        raise NothingDone(Unreachable(problem)) from None
    return True
