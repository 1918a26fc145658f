"""Password generation, using the connection's password policy or Vault's default rules."""

from holdfast.common.random_text import random_text
from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.database.records import Config
from holdfast.engines.database.statements import SQL_QUOTE_CHARACTERS

_LENGTH = 20
_GROUPS = ("abcdefghijklmnopqrstuvwxyz", "ABCDEFGHIJKLMNOPQRSTUVWXYZ", "0123456789", "-")


async def new_password(context: HandlerContext | PeriodicContext, config: Config) -> str:
    """Generate a password that needs no SQL escaping. Raises FailedPrecondition if the policy cannot guarantee that."""
    if config.password_policy:
        return await context.make_password(config.password_policy, without=SQL_QUOTE_CHARACTERS)
    while True:  # about one candidate in four is accepted
        password = random_text(_LENGTH, context.random_bytes, "".join(_GROUPS))
        if password[0] != "-" and all(set(group).intersection(password) for group in _GROUPS):
            return password
