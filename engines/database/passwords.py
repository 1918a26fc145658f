"""New passwords: by the connection's password policy, or as Vault makes them."""

from __future__ import annotations

from holdfast.core.plugin import HandlerContext
from holdfast.core.plugin.helpers.credentials.usernames import random_text
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.engines.database.driver import QUOTED
from holdfast.engines.database.records import Config

_LENGTH = 20
_GROUPS = ("abcdefghijklmnopqrstuvwxyz", "ABCDEFGHIJKLMNOPQRSTUVWXYZ", "0123456789", "-")


async def new_password(context: HandlerContext | PeriodicContext, config: Config) -> str:
    """One that stands in SQL as it is. Raises FailedPrecondition for a policy that would make others."""
    if config.password_policy:
        return await context.make_password(config.password_policy, without=QUOTED)
    while True:  # one in four passes
        password = random_text(_LENGTH, context.random_bytes, "".join(_GROUPS))
        if password[0] != "-" and all(set(group).intersection(password) for group in _GROUPS):
            return password
