"""Connection settings, and the interface of SQL drivers, on which `sql_users.py` implements `users.UserDriver`."""

import re
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field
from typing import NamedTuple, Protocol

import structlog

from holdfast.common.network.connect import AGE_MAX_S
from holdfast.core.plugin.side_effects import Deadline
from holdfast.proto.errors import FailedPrecondition, HoldfastError

USERNAME, PASSWORD = "{{username}}", "{{password}}"

log = structlog.stdlib.get_logger(__name__)


@dataclass(frozen=True)
class Tls:
    """A connection's TLS settings, other than those in its URL. Certificates and keys are in PEM.

    ca: the CAs that the server's certificate must chain to.
    certificate, private_key: the client certificate and its key. Each string may also contain the other's PEM block.
    server_name: the name that the server's certificate must have, if it differs from the URL's host.
    """

    ca: str = field(default="", repr=False)
    certificate: str = field(default="", repr=False)
    private_key: str = field(default="", repr=False)
    server_name: str = ""
    skip_verify: bool = False


@dataclass(frozen=True)
class Target:
    """A database address and the credentials to connect with.

    url: the configured URL, with placeholders for the username and password.
    passwords: the passwords to try; there is more than one during a rotation.
    """

    url: str = field(repr=False)
    username: str = field(repr=False)
    passwords: Sequence[str] = field(repr=False)
    tls: Tls = Tls()
    age_max_s: float = AGE_MAX_S
    """How long a connection may be reused."""


UNSEEN_SESSIONS = (
    "an open database session, which the connection's administrator lacks the privilege to see",
    "end their sessions in the database, and grant PROCESS and CONNECTION_ADMIN to the administrator",
)
"""What `Revocation.report_unseen_sessions` reports, and the remedy."""


class Revocation(NamedTuple):
    """How to revoke one dynamic user.

    statements: the role's revocation statements; empty for the driver's default.
    hosts: the hosts of the user's MySQL accounts, as far as the creation statements reveal them, or the
        authentication database of a MongoDB user.
    issuer: the result of `UserDriver.create`, if the lease has recorded one.
    age_s: the time since the user was issued.
    report_unseen_sessions: to be called if the user may have sessions that the driver cannot find.
    """

    statements: Sequence[str] = ()
    hosts: Sequence[str] = ()
    issuer: str = ""
    age_s: float = 0
    report_unseen_sessions: Callable[[], None] = lambda: None


class Driver(Protocol):
    """An SQL driver. Its statements are the defaults for roles that do not define their own.

    username_template: see `core/plugin/helpers/credentials/usernames.py`.
    renewal, rotation: SQL statements with placeholders.
    """

    username_template: str
    renewal: str
    rotation: str

    def check(self, target: Target) -> None:
        """Raise InvalidArgument if the URL is malformed, has no host or uses a forbidden option."""
        ...

    def lacks_tls_mode(self, target: Target) -> bool:
        """Return whether a server is on another machine, and nothing says how to use TLS. Raises as `check` does."""
        ...

    def verifies_server(self, target: Target) -> bool:
        """Return whether connections require TLS and verify the server's certificate. Raises as `check` does."""
        ...

    def hash_password(self, password: str) -> str:
        """Return a SCRAM-SHA-256 verifier to use in place of a password. Raises InvalidArgument if unsupported."""
        ...

    async def run(self, target: Target, texts: Sequence[str], until: Deadline) -> None:
        """Execute SQL strings of one or more statements each, atomically if the database supports it.

        No statement takes effect later than SIDE_EFFECT_S after `until`. Raises NothingDone if it is certain that
        nothing took effect, and HoldfastError otherwise. Errors omit the database's and the library's messages, which
        may contain a password.
        """
        ...

    async def drop(
        self, target: Target, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """Disable the logins of `users` and terminate their sessions, then run each user's revocation statements.

        A user's statements run even if the database has no account with that name. In that case, an error that only
        reports the missing account does not count as a failure. A failure for one user does not affect the others.
        Returns None (dropped) or the error for each user, omitting users that were not reached before the deadline. An
        error that affects all users is raised as in `run`.
        """
        ...


def report_open_sessions(privilege: str) -> HoldfastError:
    """Log and return the error for a revoked user whose sessions are still open.

    privilege: the database privilege that the engine's own user needs to terminate them, such as pg_signal_backend.
    """
    log.warning("database_sessions_not_terminated", needed_privilege=privilege)
    return FailedPrecondition(
        f"the user's open sessions cannot be terminated: grant {privilege} to the administrator. If it has that"
        " privilege, the database is slow to end them: revoke the lease again"
    )


def redact_url(url: str) -> str:
    """Return a connection URL with its password masked."""
    url = re.sub(r"(?i)(password\s*=\s*)('(?:[^'\\]|\\.)*'|[^\s&]+)", _mask_password, url)
    start = "//" if "//" in url else "^"
    return re.sub(rf"({start}[^:/@]*:)(.*)(?=@)", _mask_password, url, count=1, flags=re.DOTALL)


def name_servers(url: str) -> str:
    """Return the hosts and ports of a connection URL, without its credentials, database and options."""
    options = re.findall(r"(?:^|[\s?&;])(\w+)\s*=\s*('(?:[^'\\]|\\.)*'|[^\s&;]*)", url)
    parts = sorted(f"{name}={value}" for name, value in options if name in ("host", "hostaddr", "port", "server"))
    if not re.match(r"\s*\w+\s*=", url):
        options_with_at_sign = r"(?<=[?&])(user|\w*password|app\w*name|options|authMechanismProperties)=[^&]*"
        location = re.sub(rf"(?i)^[\w+]+://|{options_with_at_sign}", "", url).rpartition("@")[2]
        socket = re.match(r"unix\([^)]*\)", location)
        parts.insert(0, socket[0] if socket else re.split("[/?]", location)[0])
    return " ".join(parts).strip()


def _mask_password(found: re.Match[str]) -> str:
    return found[0] if found[2].strip("'") == PASSWORD else f"{found[1]}*****"
