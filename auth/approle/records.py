"""What is stored of roles and secret ids.

    salt                       32 random bytes, made with the first role
    role/<name>                a role
    role-id/<hash>             the name of the role with this role id
    owner/<uuid>               the name of the role that this is the uuid of; what is below secret/<uuid> goes with it
    secret/<uuid>/id/<hash>    a secret id of that role
    secret/<uuid>/by/<hash>    the <hash> of the secret id with this accessor
    tidied                     <uuid>/<hash>: how far a round of tidying is

<hash> is HMAC-SHA-256 under the salt: nothing stored gives a role id or a secret id back.
"""

from __future__ import annotations

from collections.abc import Callable
from datetime import datetime, timedelta
from typing import Any

import msgspec

from holdfast.core.plugin import HandlerContext, Redacted, StorageView
from holdfast.core.plugin.helpers.crypto.keyed_hash import KeyedHash
from holdfast.core.plugin.helpers.token_params import TokenParams
from holdfast.core.plugin.records import decoded, find
from holdfast.proto.errors import Corruption, NotFound

SALT_BYTES = 32


class Role(Redacted, frozen=True, kw_only=True):
    """A role. Durations are in seconds, 0 for none. uuid: names its secret ids; another role under the same name has
    another one. secret_id_num_uses: of a new secret id; 0 for no limit."""

    uuid: str
    role_id: str
    bind_secret_id: bool = True
    secret_id_bound_cidrs: tuple[str, ...] = ()
    secret_id_num_uses: int = 0
    secret_id_ttl: int = 0
    params: TokenParams = TokenParams()
    format: int = 1


class SecretId(Redacted, frozen=True, kw_only=True):
    """A secret id, without itself. uses_left: 0 for no limit. ttl: in seconds, 0 for none."""

    accessor: str
    created: datetime
    updated: datetime
    ttl: int = 0
    uses_left: int = 0
    metadata: dict[str, str] = msgspec.field(default_factory=dict)
    cidrs: tuple[str, ...] = ()
    token_cidrs: tuple[str, ...] = ()
    format: int = 1

    @property
    def expires(self) -> datetime | None:
        """When it ends; None when it does not."""
        return self.created + timedelta(seconds=self.ttl) if self.ttl else None

    def ended(self, now: datetime) -> bool:
        """Whether its time is over."""
        return self.expires is not None and self.expires <= now


class Hashes:
    """Keyed hashes of one mount. salt: None where there is none; then nothing is stored that any hash could find."""

    def __init__(self, salt: bytes | None) -> None:
        if salt is not None and len(salt) != SALT_BYTES:
            raise Corruption("the salt of an approle mount is damaged: restore this node from its peers")
        self._keyed = KeyedHash(salt or b"")

    def role_id(self, role_id: str) -> str:
        """Where the name of the role with a role id is."""
        return f"role-id/{self._hash('role-id', role_id)}"

    def secret_id(self, secret_id: str) -> str:
        """The hash of a secret id."""
        return self._hash("secret-id", secret_id)

    def accessor(self, accessor: str) -> str:
        """The hash of an accessor."""
        return self._hash("accessor", accessor)

    def _hash(self, purpose: str, text: str) -> str:
        return self._keyed.hex(f"{purpose}:{text}".encode(errors="surrogatepass"))


async def hashes(view: StorageView, random_bytes: Callable[[int], bytes] | None = None) -> Hashes:
    """The mount's; the salt is made when random_bytes are given and there is none yet."""
    if random_bytes is not None and await view.get("salt") is None:
        view.put("salt", random_bytes(SALT_BYTES))
    return await view.parsed("salt", Hashes)


ROLE_NAME = {"role_name": "The role's name; upper case counts as lower case."}
"""What paths with a role in them capture."""


def role_name(ctx: HandlerContext) -> str:
    """The role that a path names: in lower case, as Vault has it."""
    return ctx.fields["role_name"].lower()


async def load_role(view: StorageView, name: str) -> Role | None:
    """The role of a name. Raises Corruption."""
    return await view.parsed(f"role/{name}", _role)


def _role(record: bytes | None) -> Role | None:
    return decoded(Role, record)


async def role_with(view: StorageView, hashed: str) -> tuple[str, Role] | None:
    """The role whose role id has a hash, and its name."""
    try:
        name = await view.parsed(hashed, _name)
    except _NotKept:
        return None
    role = await load_role(view, name)
    return None if role is None else (name, role)


async def secret_id_with(view: StorageView, role: Role, hashed: str) -> SecretId | None:
    """As `load_secret_id`, for logins. One whose uses are counted is read each time, and so is a precondition of the
    login whatever the leader knows."""
    try:
        return await view.parsed(secret_path(role.uuid, hashed), _unlimited)
    except _NotKept:
        return await load_secret_id(view, role, hashed)


class _NotKept(Exception):
    """Raised where nothing is stored, so that strangers have nothing kept in memory, and for what changes each time."""


def _name(record: bytes | None) -> str:
    if record is None:
        raise _NotKept
    return record.decode()


def _unlimited(record: bytes | None) -> SecretId:
    found = decoded(SecretId, record)
    if found is None or found.uses_left:
        raise _NotKept
    return found


async def known_role(ctx: HandlerContext, view: StorageView) -> Role:
    """The role that a path names. Raises NotFound."""
    role = await load_role(view, role_name(ctx))
    if role is None:
        raise NotFound("there is no role of this name")
    return role


async def load_secret_id(view: StorageView, role: Role, hashed: str) -> SecretId | None:
    """The secret id of a hash. Raises Corruption."""
    return await find(view, secret_path(role.uuid, hashed), SecretId)


async def remove(view: StorageView, uuid: str, hashed: str, secret: SecretId) -> None:
    """Remove a secret id of a role."""
    view.delete(secret_path(uuid, hashed))
    view.delete(accessor_path(uuid, (await hashes(view)).accessor(secret.accessor)))


def secret_path(uuid: str, hashed: str) -> str:
    """Where a secret id is."""
    return f"secret/{uuid}/id/{hashed}"


def accessor_path(uuid: str, hashed: str) -> str:
    """Where the hash of the secret id with an accessor is."""
    return f"secret/{uuid}/by/{hashed}"


def encode(record: Any) -> bytes:
    """The stored form."""
    return msgspec.msgpack.encode(record)
