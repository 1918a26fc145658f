"""The operations on database users, as calls to a binary plugin.

The plugin chooses a user's name, so the lease that is stored beforehand has only a ticket. The name is added when the
lease is confirmed. If that fails, the leader still knows the ticket's name and deletes the user. Only a failure of the
leader or the plugin during the call leaves a user behind: nobody has its credential, and the revocation logs it.
"""

import asyncio
import re
from collections.abc import Mapping, Sequence
from datetime import datetime
from typing import Any

import structlog

from holdfast.common.insecure import Risk
from holdfast.common.tasks import BackgroundTasks, shield
from holdfast.core.plugin import Field
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.side_effects import LATE_S, Deadline, NothingDone
from holdfast.core.plugin_host import catalog
from holdfast.core.plugin_host.plugin_host import PluginHost
from holdfast.engines.database.binary import details
from holdfast.engines.database.binary.processes import KIND, Processes
from holdfast.engines.database.credential_types import RSA_KEY, TYPES
from holdfast.engines.database.driver import PASSWORD, Revocation
from holdfast.engines.database.records import Config
from holdfast.engines.database.users import NewUser
from holdfast.proto.errors import FailedPrecondition, HoldfastError, Unavailable
from holdfast.proto.v1 import plugin_database_pb2 as pb

_TICKET_S = 3 * LATE_S
"""How long a creation is remembered. An unconfirmed lease is revoked within LATE_S."""

_UNVERIFIED = re.compile("insecure|skip_?verif", re.IGNORECASE)

log = structlog.stdlib.get_logger(__name__)


class PluginUsers:
    """Implements `UserDriver`, which documents the methods. `NewUser.name` is a ticket."""

    username_template = "{{uuid}}"
    parameters: Mapping[str, Field] = {}

    def __init__(self, host: PluginHost | None = None) -> None:
        self.processes = Processes(host)
        self._creations: dict[str, asyncio.Task[bytes] | None] = {}
        """The call for each ticket; None once there is no user to delete."""
        self._running = BackgroundTasks()

    def find(self, name: str, version: str) -> catalog.Entry | None:
        """Return the catalog's entry that would run. Raises InvalidArgument for a malformed version."""
        return None if self.processes.host is None else self.processes.host.lookup(KIND, name, version)

    def check(self, config: Config) -> None:
        details.to_struct(config.settings)

    def check_root_rotation(self, config: Config) -> None:
        url = config.connection_url
        if not (config.username and config.password) or (PASSWORD not in url and details.redact_url(url) != url):
            raise FailedPrecondition(
                "only a connection with a username and a password can be rotated: write both to config/<name>, and"
                " use {{username}} and {{password}} in its connection_url"
            )

    def check_creation(self, statements: Sequence[str]) -> None:
        """Accept any statements. Some plugins need none."""

    def build_login_url(self, config: Config) -> str:  # noqa: ARG002
        raise FailedPrecondition("a binary plugin has no such test")

    def lacks_tls_mode(self, config: Config) -> bool:  # noqa: ARG002
        return False  # only the plugin knows the form of its address

    def risks(self, config: Config) -> list[Risk]:
        values = (str(value).lower() for name, value in config.settings.items() if _UNVERIFIED.search(name))
        if {"1", "t", "true"}.isdisjoint(values):
            return []
        problem = "a connection detail turns off the verification of the database server's certificate"
        return [Risk("other_details", problem, "set it to false, and give the plug-in a CA certificate")]

    def sets_expiration(self, statements: Sequence[str]) -> bool:  # noqa: ARG002
        return True

    async def verify(self, config: Config, until: Deadline) -> None:
        await self.processes.initialize(config, until, verify=True)

    async def create(self, config: Config, user: NewUser, until: Deadline) -> None:
        creation = pb.DatabaseCreation(
            name_parts=pb.DatabaseCreation.NameParts(caller=user.display_name, role=user.role_name),
            password=user.password,
            creation=pb.DatabaseStatements(texts=user.statements),
            rollback=pb.DatabaseStatements(texts=user.rollback_statements),
            credential_type=TYPES.index(user.credential_type),
            public_key_pem=user.public_key,
            certificate_subject=user.subject,
        )
        creation.expires.FromDatetime(user.expires)
        call = self._creations[user.name] = self._begin(config, "NewUser", creation, until, user.password)
        asyncio.get_running_loop().call_later(_TICKET_S, self._creations.pop, user.name, None)
        try:
            await shield(call)
        except FailedPrecondition as error:  # the plugin has run the rollback statements, and returned no name
            self.mark_deleted(user.name)
            raise NothingDone(error) from None
        if not self.created_name(user.name):
            raise FailedPrecondition("the plug-in returned no username: check the connection's username_template")

    def mark_deleted(self, ticket: str) -> None:
        """Note that a ticket has no user. Its lease may be revoked again, and a plugin may reject an unknown user."""
        if ticket in self._creations:
            self._creations[ticket] = None

    def created_name(self, ticket: str) -> str:
        """Return the name that the plugin chose, or "" if it is unknown. Raises Unavailable during the call."""
        if (call := self._creations.get(ticket)) is not None and not call.done():
            raise Unavailable("the user is still being created, and is deleted afterwards")
        if call is None or call.cancelled() or call.exception():
            return ""
        return pb.DatabaseUser.FromString(call.result()).name

    def name_to_revoke(self, context: LeaseContext) -> str:
        """Return the user of a lease, or log that it is unknown and return "". Raises as `created_name` does."""
        private = context.private
        name: str = private["username"] or self.created_name(private["ticket"])
        if not name and self._creations.get(private["ticket"], True):
            issued = context.issued.isoformat()
            log.warning("database_user_unknown", connection=private["db_name"], role=private["role"], issued=issued)
        return name

    async def set_password(
        self, config: Config, username: str, password: str, statements: Sequence[str], until: Deadline
    ) -> None:
        update = pb.DatabaseUpdate(name=username, password=_credential(password, statements))
        await shield(self._begin(config, "UpdateUser", update, until, password))

    async def set_public_key(
        self, config: Config, username: str, key: str, statements: Sequence[str], until: Deadline
    ) -> None:
        """Like `set_password`, for a public key in PEM."""
        update = pb.DatabaseUpdate(
            name=username, public_key=_credential(key, statements), credential_type=TYPES.index(RSA_KEY)
        )
        await shield(self._begin(config, "UpdateUser", update, until))

    async def set_expiration(
        self, config: Config, username: str, expires: datetime, statements: Sequence[str], until: Deadline
    ) -> None:
        update = pb.DatabaseUpdate(name=username)
        update.validity.expires.FromDatetime(expires)
        update.validity.statements.texts.extend(statements)
        await shield(self._begin(config, "UpdateUser", update, until))

    async def delete(
        self, config: Config, users: Mapping[str, Revocation], until: Deadline
    ) -> Mapping[str, HoldfastError | None]:
        outcomes: dict[str, HoldfastError | None] = {}
        for name, revocation in users.items():
            user = pb.DatabaseUser(name=name, revocation=pb.DatabaseStatements(texts=revocation.statements))
            try:
                await shield(self._begin(config, "DeleteUser", user, until))
                outcomes[name] = None
            except (FailedPrecondition, Unavailable) as error:
                outcomes[name] = error
            except NothingDone:
                if not outcomes:
                    raise
                break
        return outcomes

    def _begin(
        self, config: Config, method: str, argument: Any, until: Deadline, secret: str = ""
    ) -> asyncio.Task[bytes]:
        """Begin a call that outlives its request, so that a late reply is received and a hung plugin is killed."""
        call = self._running.spawn(self.processes.call(config, method, argument, until, secret))
        call.add_done_callback(lambda done: done.cancelled() or done.exception())
        return call


def _credential(value: str, statements: Sequence[str]) -> pb.DatabaseUpdate.Credential:
    return pb.DatabaseUpdate.Credential(value=value, statements=pb.DatabaseStatements(texts=statements))
