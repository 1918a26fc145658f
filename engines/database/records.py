"""The database engine's stored records. The layout of the mount's view:

config/<name>        a connection (`Config`)
roles/<name>         a dynamic role (`Role`)
static-roles/<name>  a static role (`StaticRole`)
deleted-roles/<name> a deleted role whose revocation statements are too long to be stored with its leases (`Role`)
due/<slot>/<what>    see `core/plugin/helpers/due_index.py`
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Any

import msgspec

from holdfast.common.durations import parse_seconds
from holdfast.common.network.connect import AGE_MAX_S
from holdfast.core.namespaces import cloud_identity
from holdfast.core.plugin import HandlerContext, StorageView, Texts, records
from holdfast.core.plugin.fields import INTEGER_MAX
from holdfast.core.plugin.helpers.credentials.root_settings import DisableRotation
from holdfast.core.plugin.helpers.credentials.rotation import Rotated
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.presentation import Format
from holdfast.engines.database.driver import Target, Tls
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

CONFIG, ROLES, STATIC, DELETED_ROLES = "config", "roles", "static-roles", "deleted-roles"

SCRAM = "scram-sha-256"

STATEMENTS_BYTES_MAX = 128 * 1024
"""The maximum total size of one statements parameter."""

_LEASE_STATEMENTS_BYTES_MAX = 8 * 1024


class Binary(msgspec.Struct, frozen=True):
    """Identifies the process of a connection that uses a binary plugin."""

    mount_uuid: str
    connection: str
    version: str = ""


class Config(msgspec.Struct, frozen=True, kw_only=True):
    """A connection, with Vault's fields. `next_password` is the pending password during a rotation, otherwise empty."""

    format: int = 1
    plugin_name: str
    connection_url: str = ""
    username: str = ""
    password: str = ""
    allowed_roles: tuple[str, ...] = ()
    verify_connection: bool = True
    root_rotation_statements: tuple[str, ...] = ()
    username_template: str = ""
    password_policy: str = ""
    max_open_connections: int = 0
    max_idle_connections: int = 0
    max_connection_lifetime: str = ""
    password_authentication: str = ""
    next_password: str = ""
    tls_ca: str = ""
    tls_certificate_key: str = ""
    tls_certificate: str = ""
    private_key: str = ""
    tls_server_name: str = ""
    tls_skip_verify: bool = False
    skip_static_role_import_rotation: bool = False
    disable_automated_rotation: DisableRotation = False
    details: dict[str, Any] = {}
    """The connection details that a read returns although they are empty or have no effect."""
    settings: dict[str, Any] = {}
    """The driver's own parameters (`UserDriver.parameters`), or all details of a binary plugin. Some are secret."""
    binary: Binary | None = None

    @property
    def target(self) -> Target:
        """The address and credentials to connect with."""
        passwords = (self.password, self.next_password) if self.next_password else (self.password,)
        certificate, key = (
            self.tls_certificate_key or self.tls_certificate,
            self.tls_certificate_key or self.private_key,
        )
        tls = Tls(self.tls_ca, certificate, key, self.tls_server_name, self.tls_skip_verify)
        lifetime_s = float(parse_seconds(self.max_connection_lifetime) or 0)
        age_max_s = lifetime_s if 0 < lifetime_s < AGE_MAX_S else AGE_MAX_S
        return Target(self.connection_url, self.username, passwords, tls, age_max_s)

    @property
    def address(self) -> str:
        """Identifies the database server. It may contain a password."""
        return self.connection_url or f"{self.settings.get('host')}:{self.settings.get('port')}"

    def __repr__(self) -> str:
        return "<Config>"


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """A role for dynamic users. TTLs are in seconds; 0 selects the mount's value."""

    format: int = 1
    db_name: str
    creation_statements: tuple[str, ...] = ()
    revocation_statements: tuple[str, ...] = ()
    rollback_statements: tuple[str, ...] = ()
    renew_statements: tuple[str, ...] = ()
    default_ttl: int = 0
    max_ttl: int = 0
    credential_type: str = "password"
    password_policy: str = ""
    key_config: dict[str, Any] = {}
    """The `credential_config` of a type other than password."""
    ca_private_key: str = ""

    def __repr__(self) -> str:
        return "<Role>"


class StaticRole(Rotated, frozen=True, kw_only=True):
    """An existing database user whose password is rotated on a schedule."""

    username: str
    db_name: str
    rotation_statements: tuple[str, ...] = ()
    credential_type: str = "password"
    password_policy: str = ""
    skip_import_rotation: bool = False
    key_config: dict[str, Any] = msgspec.field(default_factory=dict)
    """The `credential_config` of an RSA key, which is stored in place of the password."""

    def __repr__(self) -> str:
        return "<StaticRole>"


@dataclass(frozen=True, kw_only=True)
class Statements(Texts):
    """A parameter that takes an SQL string or a list of SQL strings. Commas are not treated as separators."""

    default: Any = None
    count_max: int = INTEGER_MAX  # only their total size is limited
    value_format: Format | None = Format.SQL

    def read(self, value: Any, name: str) -> Any:
        """Validate the value and return a tuple of the non-blank strings."""
        texts = [value] if isinstance(value, str) else value
        if not isinstance(texts, list | tuple) or not all(isinstance(text, str) for text in texts):
            raise InvalidArgument(f"{name} must be an SQL string or a list of SQL strings", field=name)
        if sum(len(text.encode(errors="surrogatepass")) for text in texts) > STATEMENTS_BYTES_MAX:
            raise InvalidArgument(f"{name} is over {STATEMENTS_BYTES_MAX} bytes long", field=name)
        if any("\x00" in text or (not text.isascii() and _has_surrogate(text)) for text in texts):
            raise InvalidArgument(f"{name} contains a NUL character or invalid Unicode", field=name)
        self.check_blank(value, name)
        return tuple(text for text in texts if text.strip())


def with_credential_config(ctx: HandlerContext) -> HandlerContext:
    """Return the context of a role's write with `credential_config` replaced by the role's `password_policy`."""
    data = dict(ctx.data)
    data["password_policy"] = (data.pop("credential_config") or {}).get("password_policy")
    return msgspec.structs.replace(ctx, data=data)


def credential_config(role: Role | StaticRole) -> dict[str, Any]:
    """Return a role's `credential_config` as response fields. Vault omits an empty one."""
    if role.password_policy and role.credential_type in ("", "password"):
        return {"credential_config": {"password_policy": role.password_policy}}
    return {"credential_config": role.key_config} if role.key_config else {}


def fits_in_lease(statements: Sequence[str]) -> bool:
    """Return whether revocation statements are short enough to be stored with every lease."""
    return sum(len(text.encode()) for text in statements) <= _LEASE_STATEMENTS_BYTES_MAX


def for_role(config: Config, role: Role | StaticRole) -> Config:
    """Return a connection with the password policy that applies to a role."""
    return msgspec.structs.replace(config, password_policy=role.password_policy or config.password_policy)


async def find[Stored: (Config, Role, StaticRole)](
    view: StorageView, folder: str, name: str, kind: type[Stored]
) -> Stored | None:
    """Return the record with this name, or None."""
    return await records.find(view, f"{folder}/{name}", kind)


async def connection(view: StorageView, name: str) -> Config:
    """Return a connection. Raises InvalidArgument if it does not exist, as Vault clients expect.

    Also raises as `check_plugin_allowed` does, so a revocation must not use it.
    """
    config = await find(view, CONFIG, name, Config)
    if config is None:
        raise InvalidArgument(
            "the connection does not exist: create it at config/<name>", field="name", details=MISSING_PREREQUISITE
        )
    await check_plugin_allowed(view, config)
    return config


async def check_plugin_allowed(view: StorageView, config: Config) -> None:
    """Raise FailedPrecondition if a connection has a binary plugin that its namespace may use only to revoke."""
    if config.binary is not None and not await cloud_identity.is_allowed(view):
        raise FailedPrecondition(cloud_identity.NO_PLUGINS)


def save(view: StorageView, folder: str, name: str, record: Config | Role) -> None:
    """Store a connection or a role."""
    records.save(view, f"{folder}/{name}", record)


def _has_surrogate(text: str) -> bool:
    """Return whether the string contains a lone surrogate."""
    return any("\ud800" <= character <= "\udfff" for character in text)
