"""The operations on database users that the engine needs, whatever language the database speaks."""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from datetime import datetime
from typing import Protocol

from holdfast.common.insecure import Risk
from holdfast.core.plugin import Field
from holdfast.core.plugin.side_effects import Deadline
from holdfast.engines.database.driver import PASSWORD, USERNAME, Revocation
from holdfast.engines.database.records import Config
from holdfast.proto.errors import FailedPrecondition, HoldfastError


@dataclass(frozen=True, kw_only=True)
class NewUser:
    """A dynamic user to create. Its lease, which records the name, is stored first.

    statements, rollback_statements: the role's creation and rollback statements.
    """

    name: str
    password: str = field(repr=False)
    expires: datetime
    statements: Sequence[str]
    rollback_statements: Sequence[str] = ()
    display_name: str = ""
    """This and the remaining fields are for binary plugins, which choose the name and may accept other credentials."""
    role_name: str = ""
    credential_type: str = "password"
    public_key: str = ""
    subject: str = ""


class UserDriver(Protocol):
    """Manages the users of one kind of database. To add one, declare it in `common/database_drivers.py`.

    Statements arrive as the operator wrote them; an empty sequence selects the driver's default. No operation takes
    effect later than SIDE_EFFECT_S after `until`. An operation raises NothingDone if it is certain that nothing took
    effect, and HoldfastError otherwise. Errors never contain a password. During a root rotation, either of
    `config.target.passwords` may be the valid one.
    """

    @property
    def username_template(self) -> str:
        """The default template: see `core/plugin/helpers/credentials/usernames.py`."""
        ...

    @property
    def parameters(self) -> Mapping[str, Field]:
        """The driver's own connection parameters, which are stored in `Config.settings`. Reads omit secret ones."""
        ...

    def check(self, config: Config) -> None:
        """Raise InvalidArgument if the connection details are invalid. Does not connect."""
        ...

    def check_root_rotation(self, config: Config) -> None:
        """Raise FailedPrecondition if the connection would not use a rotated `Config.password`."""
        ...

    def check_creation(self, statements: Sequence[str]) -> None:
        """Raise a HoldfastError if these creation statements cannot create a user."""
        ...

    def build_login_url(self, config: Config) -> str:
        """Return the `connection_url` with which to test another user's password.

        Raises FailedPrecondition if the outcome of that login would not depend on the password.
        """
        ...

    def lacks_tls_mode(self, config: Config) -> bool:
        """Return whether the URL names another machine, and nothing says how to use TLS. Raises as `check` does."""
        ...

    def risks(self, config: Config) -> list[Risk]:
        """Return the insecure settings, such as an unverified server certificate. Raises as `check` does."""
        ...

    def sets_expiration(self, statements: Sequence[str]) -> bool:
        """Return whether a renewal with these statements has anything to change in the database."""
        ...

    async def verify(self, config: Config, until: Deadline) -> None:
        """Connect and log in."""
        ...

    async def create(self, config: Config, user: NewUser, until: Deadline) -> str | None:
        """Create a user. If that fails partway, run its rollback statements.

        Return a description of the server, if `delete` needs it as `Revocation.issuer`.
        """
        ...

    async def set_password(
        self, config: Config, username: str, password: str, statements: Sequence[str], until: Deadline
    ) -> None:
        """Change a user's password. An interrupted rotation repeats the call with the same password."""
        ...

    async def set_expiration(
        self, config: Config, username: str, expires: datetime, statements: Sequence[str], until: Deadline
    ) -> None:
        """Change the time at which the database stops accepting a user."""
        ...

    async def delete(
        self, config: Config, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        """Delete users and end their sessions. A user that does not exist counts as deleted.

        Returns None (deleted) or the error for each user, omitting users that were not reached before the deadline.
        An error that affects all users is raised.
        """
        ...


def require_login_placeholders(url: str) -> None:
    """Raise FailedPrecondition unless the URL takes both the username and the password from the connection."""
    if USERNAME not in url or PASSWORD not in url:
        raise FailedPrecondition(f"connection_url lacks {USERNAME} or {PASSWORD}")
