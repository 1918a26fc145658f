"""The LDAP engine's stored records. The layout of the mount's view:

config/root          the directory and the engine's bind credentials (`Config`)
role/<name>          a dynamic role (`Role`)
static-role/<name>   a static role (`StaticRole`)
library/<name>       a set of accounts for check-out (`Library`)
lent/<account>       a current check-out (`CheckOut`); the account name is hashed because it may contain any character
managed/<account>    the owner of an account's password: see `core/plugin/helpers/credentials/managed_accounts.py`
due/<slot>/<what>    see `core/plugin/helpers/due_index.py`
"""

import hashlib
from typing import Annotated, Self

import msgspec

from holdfast.common.random_text import random_text
from holdfast.core.plugin import Boolean, Duration, HandlerContext, IfEmpty, Integer, StorageView, Text, Texts
from holdfast.core.plugin.declared import Stored, no_effect
from holdfast.core.plugin.forms import Defaulted, Password
from holdfast.core.plugin.helpers import deleted_connections
from holdfast.core.plugin.helpers.credentials.root_settings import DisableRotation
from holdfast.core.plugin.helpers.credentials.rotation import Rotated
from holdfast.core.plugin.helpers.ldap import LdapEndpoint
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.leasing import LeaseContext
from holdfast.core.plugin.periodic import PeriodicContext
from holdfast.core.plugin.presentation import PASSWORD_POLICY, Format
from holdfast.core.plugin.records import find
from holdfast.proto.errors import FailedPrecondition

CONFIG, ROOT, ROLES, STATIC, LIBRARY, LENT = (
    "config",
    "root",
    "role",
    "static-role",
    "library",
    "lent",
)

PASSWORD_LENGTH = 64

SCHEMAS = ("openldap", "ad", "racf")

_LOGINS_ONLY = no_effect("it applies only to the LDAP auth method")
_LoginFlag = Annotated[bool, Boolean(_LOGINS_ONLY)]
_LoginText = Annotated[str, Text(_LOGINS_ONLY, bytes_max=4096)]


class Config(LdapEndpoint, frozen=True, kw_only=True):
    """The configuration, with Vault's fields. `password` is bindpass; `next_password` is pending during a rotation."""

    format: int = 1
    binddn: Annotated[
        str,
        Text("The DN that the engine binds as, or with upndomain its account name.", required=True, label="Bind DN"),
    ]
    password: Annotated[
        str,
        Password("The password of binddn. It is never returned.", label="Bind password"),
        Stored(parameter="bindpass"),
    ] = ""
    userdn: Annotated[str, Text("The base DN for account searches.", label="User DN")] = ""
    userattr: Annotated[
        str,
        Text(
            "The attribute that holds an account's name: cn, or userPrincipalName in Active Directory.",
            pattern="[A-Za-z][A-Za-z0-9-]*",
            rule="an attribute",
            label="User attribute",
        ),
    ] = ""
    upndomain: Annotated[str, Text("The domain of user principal names, as in NAME@DOMAIN.", label="UPN domain")] = ""
    schema: Annotated[str, Defaulted("The LDAP schema of the directory.", choices=SCHEMAS, fallback="openldap")] = (
        "openldap"
    )
    password_policy: Annotated[str, Text("The password policy for generated passwords.", refers_to=PASSWORD_POLICY)] = (
        ""
    )
    length: Annotated[int, Integer("The length of generated passwords.", maximum=256, deprecated="password_policy")] = 0
    skip_static_role_import_rotation: Annotated[
        bool,
        Boolean("By default, do not rotate the password when a static role is created, but only when it is first due."),
    ] = False
    next_password: str = ""
    ttl: Annotated[int, Duration("The default TTL of dynamic accounts whose role has no default_ttl.")] = 0
    max_ttl: Annotated[int, Duration("The maximum TTL of all dynamic accounts and check-outs.")] = 0
    credential_type: Annotated[
        str,
        Defaulted(
            "For the racf schema: phrase always stores new passwords in racfPassPhrase; password does so only for"
            " passwords longer than 8 characters.",
            choices=("password", "phrase"),
            fallback="password",
        ),
    ] = "password"
    disable_automated_rotation: DisableRotation = False
    anonymous_group_search: _LoginFlag = False
    case_sensitive_names: _LoginFlag = False
    discoverdn: _LoginFlag = False
    enable_samaccountname_login: _LoginFlag = False
    use_pre111_group_cn_behavior: _LoginFlag = False
    use_token_groups: _LoginFlag = False
    username_as_alias: _LoginFlag = False
    groupattr: _LoginText = "cn"
    groupdn: _LoginText = ""
    groupfilter: _LoginText = ""
    userfilter: _LoginText = ""
    max_page_size: Annotated[int, Integer(_LOGINS_ONLY, minimum=-1)] = 0
    is_userattr_cleared: bool = False
    """Whether a read returns an empty userattr instead of the schema's default."""

    def __repr__(self) -> str:
        return "<Config>"

    @property
    def passwords(self) -> tuple[str, ...]:
        """The passwords to try when binding: the current one and, during a rotation, the pending one."""
        return (self.password, self.next_password) if self.next_password else (self.password,)

    def lease_ttls(self, ttl_s: int, max_ttl_s: int) -> tuple[int, int]:
        """Return a role's or library's TTL and maximum TTL under the configured default and limit; 0 means unset."""
        max_ttl_s = min(filter(None, (max_ttl_s, self.max_ttl)), default=0)
        ttl_s = ttl_s or self.ttl
        return min(ttl_s, max_ttl_s or ttl_s), max_ttl_s

    @property
    def bind_name(self) -> str:
        """The name to bind with. With `upndomain`, binddn may be a plain account name."""
        is_plain = self.upndomain and not any(separator in self.binddn for separator in "=@\\")
        return f"{self.binddn}@{self.upndomain}" if is_plain else self.binddn

    @property
    def attribute(self) -> str:
        """The attribute that holds an account's username."""
        return self.userattr or ("userPrincipalName" if self.schema == "ad" else "cn")


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """A role for dynamic accounts, with Vault's fields. Unlike elsewhere in Vault, null clears only the durations."""

    format: int = 1
    creation_ldif: Annotated[
        str,
        Text(
            "The LDIF template that creates the account {{.Username}} with {{.Password}}.",
            bytes_max=16 * 1024,
            required=True,
            value_format=Format.MULTILINE,
        ),
    ]
    deletion_ldif: Annotated[
        str,
        Text(
            "The LDIF template that deletes the account {{.Username}}.",
            bytes_max=4 * 1024,
            required=True,
            value_format=Format.MULTILINE,
        ),
    ]
    rollback_ldif: Annotated[
        str,
        Text(
            "The LDIF template that runs first to clean up if the creation of {{.Username}} fails partway.",
            bytes_max=4 * 1024,
            value_format=Format.MULTILINE,
        ),
    ] = ""
    username_template: Annotated[str, Text("The template for the names of dynamic accounts.", bytes_max=2048)] = ""
    default_ttl: Annotated[int, Duration("The default TTL of an account's lease.")] = 0
    max_ttl: Annotated[int, Duration("The maximum TTL of an account's lease, including renewals.")] = 0


class StaticRole(Rotated, frozen=True, kw_only=True):
    """An existing account whose password is rotated on a schedule. `last_password` is the previous password."""

    username: str
    dn: str = ""
    last_password: str = ""

    def __repr__(self) -> str:
        return "<StaticRole>"

    def with_password(self, password: str, now: float) -> Self:
        """Return a copy with a new password, recording the previous one."""
        return msgspec.structs.replace(super().with_password(password, now), last_password=self.password)


class Library(msgspec.Struct, frozen=True, kw_only=True):
    """A set of accounts that can be checked out, with Vault's fields. Durations are in seconds."""

    format: int = 1
    service_account_names: Annotated[
        tuple[str, ...],
        Texts(
            "The existing service accounts that can be checked out.",
            count_max=100,
            required=True,
            if_empty=IfEmpty.NOTHING,
        ),
    ]
    ttl: Annotated[int, Duration("The TTL of a check-out. Defaults to one day.")] = 24 * 3600
    max_ttl: Annotated[int, Duration("The maximum TTL of a check-out, including renewals. Defaults to one day.")] = (
        24 * 3600
    )
    disable_check_in_enforcement: Annotated[
        bool, Boolean("Allow checking in an account that another client checked out.", null_value=False)
    ] = False


class CheckOut(msgspec.Struct, frozen=True, kw_only=True):
    """The check-out of an account.

    id: identifies this check-out.
    entity, token: the borrower's entity id and token accessor.
    since: the Unix time of the check-out.
    given: whether the password was set and handed to the borrower.
    """

    format: int = 1
    id: str
    library: str
    entity: str = ""
    token: str = ""
    since: float
    given: bool = False


def account_path(folder: str, username: str) -> str:
    """Return the storage path of an account's record. Account names are case-insensitive, as in LDAP."""
    return f"{folder}/{hashlib.sha256(username.casefold().encode()).hexdigest()}"


async def load_config(view: StorageView) -> Config:
    """Return the configuration. Raises FailedPrecondition if the engine is not configured."""
    config = await find(view, f"{CONFIG}/{ROOT}", Config)
    if config is None:
        raise FailedPrecondition(
            "no directory is configured: write url, binddn and bindpass to config", details=MISSING_PREREQUISITE
        )
    return config


async def config_for_revocation(context: LeaseContext, view: StorageView) -> Config:
    """Return the configuration with which to revoke a lease, even if it was deleted. Raises like `load_config`."""
    path = f"{CONFIG}/{ROOT}"
    config = await deleted_connections.find_for_revocation(context, view, path, Config, lambda config: config.url)
    return config or await load_config(view)


async def new_password(context: HandlerContext | LeaseContext | PeriodicContext, config: Config) -> str:
    """Generate a password using the configured password policy or Vault's default rules."""
    if config.password_policy:
        return await context.make_password(config.password_policy)
    return random_text(config.length or PASSWORD_LENGTH, context.random_bytes)
