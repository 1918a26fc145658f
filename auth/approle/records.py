"""The storage layout of AppRole roles and secret IDs.

    salt                       32 random bytes, generated with the first role
    role/<name>                a role
    role-id/<hash>             the name of the role with this role ID
    owner/<uuid>               the name of the role with this UUID, which owns secret/<uuid>
    secret/<uuid>/id/<hash>    a secret ID of that role
    secret/<uuid>/by/<hash>    the <hash> of the secret ID with this accessor
    tidied                     <uuid>/<hash>: the position of the current tidy run

The secret IDs of roles with `local_secret_ids` have the same paths in the mount's local storage, which has its own
`tidied`.

<hash> is HMAC-SHA-256 keyed with the salt, so storage keys reveal no role ID or secret ID.
"""

from collections.abc import Callable, Iterator
from datetime import datetime, timedelta
from typing import Annotated, Any

import msgspec

from holdfast.core.plugin import Boolean, Duration, HandlerContext, Integer, Redacted, StorageView
from holdfast.core.plugin.bad_records import UndecodableRecord
from holdfast.core.plugin.declared import NULL_UNTIL_WRITTEN, Stored, Written
from holdfast.core.plugin.forms import Networks
from holdfast.core.plugin.helpers.crypto.keyed_hash import KeyedHash, hmac_sha256
from holdfast.core.plugin.helpers.token_params import TokenParams
from holdfast.core.plugin.internal.accounts import AccountId, CreationTime
from holdfast.core.plugin.internal.endings import Ending, note_ending
from holdfast.core.plugin.local_storage import local_storage
from holdfast.core.plugin.presentation import LOGIN_ROLE, Capture
from holdfast.core.plugin.records import decoded, find
from holdfast.proto.errors import NotFound

SALT_BYTES = 32


class Role(Redacted, frozen=True, kw_only=True):
    """A role. Durations are in seconds, with 0 for no limit.

    uuid: links the role to its secret IDs; a role that is re-created under the same name gets a new UUID.
    hmac_key: for a role imported from Vault, the key under which Vault hashed its secret IDs.
    """

    uuid: str
    role_id: str
    bind_secret_id: Annotated[bool, Boolean("Require a secret ID to log in. Defaults to true.")] = True
    secret_id_bound_cidrs: Annotated[
        tuple[str, ...],
        Networks("CIDR blocks from which the role's secret IDs can be used.", as_written=True),
        Stored(alias="bound_cidr_list"),
        NULL_UNTIL_WRITTEN,
    ] = ()
    secret_id_num_uses: Annotated[
        int, Integer("Number of times that each secret ID can be used. 0 means unlimited.", maximum=2**31 - 1)
    ] = 0
    secret_id_ttl: Annotated[int, Duration("TTL of each secret ID. 0 means that secret IDs do not expire.")] = 0
    local_secret_ids: Annotated[
        bool,
        Boolean(
            "Keep each secret ID in the cluster that generated it and its DR secondaries. Only for a new role.",
            null_value=False,
        ),
    ] = False
    written: Written = ()
    params: TokenParams = TokenParams()
    hmac_key: str = ""
    format: int = 1
    account_created: CreationTime = msgspec.UNSET
    account_id: AccountId = msgspec.UNSET


class SecretId(Redacted, frozen=True, kw_only=True):
    """The properties of a secret ID, without its value. uses_left and ttl (in seconds) are 0 for no limit."""

    accessor: str
    created: datetime
    updated: datetime
    ttl: int = 0
    uses_left: int = 0
    metadata: dict[str, str] = msgspec.field(default_factory=dict)
    cidrs: tuple[str, ...] = ()
    token_cidrs: tuple[str, ...] = ()
    format: int = 1
    vault_hmac: str = ""
    """The hash under which Vault would store it, for a rollback. Empty if release 0.4.0 or earlier wrote it."""
    creators: tuple[str, ...] | msgspec.UnsetType = msgspec.UNSET
    """Who generated it (`core/plugin/internal/creations.py`). Old records lack it."""

    @property
    def expires(self) -> datetime | None:
        """The expiration time, or None if the secret ID does not expire."""
        return self.created + timedelta(seconds=self.ttl) if self.ttl else None

    def ended(self, now: datetime) -> bool:
        """Return whether the secret ID has expired."""
        return self.expires is not None and self.expires <= now


class Hashes:
    """The keyed hashes of one mount. salt: None if the mount has none yet, in which case no hash matches any record."""

    def __init__(self, salt: bytes | None) -> None:
        if salt is not None and len(salt) != SALT_BYTES:
            raise UndecodableRecord("the salt of an AppRole mount has the wrong length", salt)
        self._keyed = KeyedHash(salt or b"")

    def role_id(self, role_id: str) -> str:
        """Return the storage path that maps a role ID to its role's name."""
        return f"role-id/{self._hash('role-id', role_id)}"

    def secret_id(self, role: Role, secret_id: str) -> str:
        """Hash a secret ID. An imported role applies Vault's HMAC first, to old and new secret IDs alike."""
        if role.hmac_key:
            return self.imported_secret_id(self.vault_hmac(role, secret_id))
        return self._hash("secret-id", secret_id)

    def vault_key(self, role: Role) -> str:
        """Return the key under which Vault hashes a role's secret IDs, or will after a rollback."""
        return role.hmac_key or self._hash("vault-key", role.uuid)

    def vault_hmac(self, role: Role, secret_id: str) -> str:
        """Hash a secret ID as Vault does."""
        return hmac_sha256(self.vault_key(role).encode(), secret_id.encode(errors="surrogatepass")).hex()

    def imported_secret_id(self, vault_hmac: str) -> str:
        """Hash a secret ID of which only Vault's HMAC is known."""
        return self._hash("imported-secret-id", vault_hmac)

    def accessor(self, accessor: str) -> str:
        """Hash an accessor."""
        return self._hash("accessor", accessor)

    def _hash(self, purpose: str, text: str) -> str:
        return self._keyed.hex(f"{purpose}:{text}".encode(errors="surrogatepass"))


async def hashes(view: StorageView, random_bytes: Callable[[int], bytes] | None = None) -> Hashes:
    """Return the mount's salted hasher for role IDs, secret IDs and accessors.

    Generates the salt if it is missing and random_bytes is given.
    """
    if random_bytes is not None and await view.get("salt") is None:
        view.put("salt", random_bytes(SALT_BYTES))
    return await view.parsed("salt", Hashes)


ROLE_NAME = {"role_name": Capture("Name of the role (case-insensitive).", LOGIN_ROLE)}
"""The path parameter of role paths."""


def role_name(ctx: HandlerContext) -> str:
    """Return the role name in the request path, in lower case as in Vault."""
    return ctx.fields["role_name"].lower()


def id_variants(text: str) -> Iterator[str]:
    """Yield a submitted ID as it is and then, if that differs, without surrounding whitespace.

    An ID that the client read from a file often ends with a newline.
    """
    yield text
    if (stripped := text.strip()) != text:
        yield stripped


async def load_role(view: StorageView, name: str) -> Role | None:
    """Load a role by name. Raises BadRecord."""
    return await view.parsed(f"role/{name}", _role)


def _role(record: bytes | None) -> Role | None:
    return decoded(Role, record)


async def role_with(view: StorageView, hashed: str) -> tuple[str, Role] | None:
    """Return the name and the role for a hashed role ID."""
    try:
        name = await view.parsed(hashed, _name)
    except _NotKept:
        return None
    role = await load_role(view, name)
    return None if role is None else (name, role)


async def secret_id_with(view: StorageView, role: Role, hashed: str) -> SecretId | None:
    """Load a secret ID for a login, from the cache if its uses are unlimited.

    A limited-use secret ID is always read from storage, which makes it a precondition of the login's write.
    """
    try:
        return await secret_ids_of(view, role).parsed(secret_path(role.uuid, hashed), _unlimited)
    except _NotKept:
        return await load_secret_id(view, role, hashed)


class _NotKept(Exception):
    """Raised to keep a lookup's result out of the cache.

    Used for a missing record, so that unauthenticated clients cannot fill the cache, and for a record that changes with
    every use.
    """


def _name(record: bytes | None) -> str:
    if record is None:
        raise _NotKept
    return record.decode()


def _unlimited(record: bytes | None) -> SecretId:
    secret_id = decoded(SecretId, record)
    if secret_id is None or secret_id.uses_left:
        raise _NotKept
    return secret_id


async def require_role(ctx: HandlerContext, view: StorageView) -> Role:
    """Load the role that the request path names. Raises NotFound."""
    role = await load_role(view, role_name(ctx))
    if role is None:
        raise NotFound("no role with this name exists")
    return role


async def load_secret_id(view: StorageView, role: Role, hashed: str) -> SecretId | None:
    """Load a secret ID by its hash. Raises BadRecord."""
    return await find(secret_ids_of(view, role), secret_path(role.uuid, hashed), SecretId)


def secret_ids_of(view: StorageView, role: Role) -> StorageView:
    """Return the storage that has a role's secret IDs."""
    return local_storage(view) if role.local_secret_ids else view


async def store(view: StorageView, role: Role, hashed: str, secret: SecretId) -> None:
    """Store a new secret ID and its accessor."""
    storage = secret_ids_of(view, role)
    storage.put(secret_path(role.uuid, hashed), encode(secret))
    storage.put(accessor_path(role.uuid, (await hashes(view)).accessor(secret.accessor)), hashed.encode())


async def remove(
    view: StorageView, role: Role, hashed: str, secret: SecretId, ending: Ending = Ending.REVOCATION
) -> None:
    """Delete a secret ID and its accessor."""
    storage = secret_ids_of(view, role)
    storage.delete(secret_path(role.uuid, hashed))
    note_ending(storage, secret_path(role.uuid, hashed), ending)
    storage.delete(accessor_path(role.uuid, (await hashes(view)).accessor(secret.accessor)))


def secret_path(uuid: str, hashed: str) -> str:
    """Return the storage path of a secret ID."""
    return f"secret/{uuid}/id/{hashed}"


def accessor_path(uuid: str, hashed: str) -> str:
    """Return the storage path that maps an accessor to its secret ID's hash."""
    return f"secret/{uuid}/by/{hashed}"


def encode(record: Any) -> bytes:
    """Encode a record for storage."""
    return msgspec.msgpack.encode(record)
