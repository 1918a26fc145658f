"""What is stored in a mount's view:

config/root          the directory, and whom the engine logs in there as (`Config`)
role/<name>          how accounts are made (`Role`)
static-role/<name>   an account whose password is changed by time (`StaticRole`)
library/<name>       accounts that are lent (`Library`)
lent/<account>       who has one of them (`Lent`); the account's name is hashed, since it may hold anything
managed/<account>    what changes the password of an account: see `core/plugin/helpers/credentials/managed_accounts.py`
due/<slot>/<what>    see `core/plugin/helpers/due_index.py`
"""

from __future__ import annotations

import hashlib
from typing import Self

import msgspec

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.credentials.rotation import Rotated
from holdfast.core.plugin.helpers.credentials.usernames import random_text
from holdfast.core.plugin.helpers.ldap import LdapEndpoint
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.records import find
from holdfast.proto.errors import FailedPrecondition

CONFIG, ROOT, ROLES, STATIC, LIBRARY, LENT = (
    "config", "root", "role", "static-role", "library", "lent",
)  # fmt: skip

PASSWORD_LENGTH = 64


class Config(LdapEndpoint, frozen=True, kw_only=True):
    """Members as Vault's. password: that of binddn. next_password: what it is being changed to, or empty."""

    format: int = 1
    binddn: str
    password: str = ""
    userdn: str = ""
    userattr: str = ""
    upndomain: str = ""
    schema: str = "openldap"
    password_policy: str = ""
    length: int = 0
    skip_static_role_import_rotation: bool = False
    next_password: str = ""

    def __repr__(self) -> str:
        return "<Config>"

    @property
    def passwords(self) -> tuple[str, ...]:
        """One of them is right."""
        return (self.password, self.next_password) if self.next_password else (self.password,)

    @property
    def attribute(self) -> str:
        """The one that is an account's name."""
        return self.userattr or ("userPrincipalName" if self.schema == "ad" else "cn")


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """How accounts are made. Members as Vault's; durations in seconds."""

    format: int = 1
    creation_ldif: str
    deletion_ldif: str
    rollback_ldif: str = ""
    username_template: str = ""
    default_ttl: int = 0
    max_ttl: int = 0


class StaticRole(Rotated, frozen=True, kw_only=True):
    """An account whose password is changed by time. last_password: the one before."""

    username: str
    dn: str = ""
    last_password: str = ""

    def __repr__(self) -> str:
        return "<StaticRole>"

    def holding(self, password: str, now: float) -> Self:
        """See Rotated."""
        return msgspec.structs.replace(super().holding(password, now), last_password=self.password)


class Library(msgspec.Struct, frozen=True, kw_only=True):
    """Accounts that are lent. Members as Vault's; durations in seconds."""

    format: int = 1
    service_account_names: tuple[str, ...]
    ttl: int = 24 * 3600
    max_ttl: int = 24 * 3600
    disable_check_in_enforcement: bool = False


class Lent(msgspec.Struct, frozen=True, kw_only=True):
    """id: of this loan. entity, token: who has it, by the id of their entity or the accessor of their token. since: a
    Unix time. given: whether they were told the password."""

    format: int = 1
    id: str
    library: str
    entity: str = ""
    token: str = ""
    since: float
    given: bool = False


def of_account(folder: str, username: str) -> str:
    """The path of a record about an account. Directories know names in any case."""
    return f"{folder}/{hashlib.sha256(username.casefold().encode()).hexdigest()}"


async def load_config(view: StorageView) -> Config:
    """The directory. Raises FailedPrecondition."""
    config = await find(view, f"{CONFIG}/{ROOT}", Config)
    if config is None:
        raise FailedPrecondition("no directory is configured: write url, binddn and bindpass to config")
    return config


async def new_password(context: HandlerContext | PeriodicContext, config: Config) -> str:
    """One by the password policy, or as Vault makes them."""
    if config.password_policy:
        return await context.make_password(config.password_policy)
    return random_text(config.length or PASSWORD_LENGTH, context.random_bytes)
