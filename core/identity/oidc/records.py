"""The stored records of identity tokens and the OIDC provider, in a namespace's identity store.

oidc/config                 the issuer
oidc/key/<name>             a named key: the current, next and retired signing keys
oidc/role/<name>            the claims, key and TTL of an identity token
oidc/scope/<name>           claims that a client may request
oidc/assignment/<name>      the entities and groups that may use a client
oidc/client/<name>          a client application
oidc/client-id/<id>         the client's name
oidc/provider/<name>        the clients and scopes of one issuer URL
"""

from datetime import datetime

import msgspec

from holdfast.core.identity.context import IDENTITY_NAME, store_of
from holdfast.core.plugin import StorageView
from holdfast.core.plugin.attention import read_briefly
from holdfast.storage.decoding import decode_record

DAY_S = 86_400

EVERY = "*"

DEFAULT = "default"
"""The name of the built-in key and provider."""

ALLOW_ALL = "allow_all"
"""The built-in assignment that matches everyone."""


class Config(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A namespace's OIDC configuration. issuer: the cluster's scheme, host and port as clients reach it."""

    issuer: str = ""
    imported_address: str = ""
    """The `api_addr` of the imported Vault. It replaces the default issuer (`issuer.py`)."""


class SigningKey(msgspec.Struct, frozen=True, kw_only=True):
    """A private key in PKCS #8 DER. id: its `kid`.

    until: when a retired key stops being published. For the current key, the earliest such time (`retention.py`).
    algorithm: set for a retired key whose named key now has another algorithm.
    public: in DER, instead of `private`, for a retired key imported from Vault, which discards the private key.
    """

    id: str
    private: bytes
    until: datetime | None = None
    algorithm: str = ""
    public: bytes = b""

    def __repr__(self) -> str:
        return f"<SigningKey {self.id}>"


class Key(msgspec.Struct, frozen=True, kw_only=True):
    """A named key.

    present: the key that signs.
    next: published in advance, so that verifiers know it before it signs.
    past: retired keys, published for at least `verification_s` more seconds.
    allowed: the client IDs that may use the key.
    """

    algorithm: str
    rotation_s: int
    verification_s: int
    allowed: tuple[str, ...]
    present: SigningKey
    next: SigningKey
    past: tuple[SigningKey, ...] = ()
    rotated: datetime


class Role(msgspec.Struct, frozen=True, kw_only=True):
    """The settings of an identity token."""

    key: str
    client_id: str
    template: str = ""
    ttl_s: int = DAY_S


class ClaimScope(msgspec.Struct, frozen=True, kw_only=True):
    """A scope: a template of claims."""

    template: str = ""
    description: str = ""


class Assignment(msgspec.Struct, frozen=True, kw_only=True):
    """The entities and groups that may use a client. Matching any of them is sufficient."""

    entity_ids: tuple[str, ...] = ()
    group_ids: tuple[str, ...] = ()


class Client(msgspec.Struct, frozen=True, kw_only=True):
    """A client application. secret: empty for a public client."""

    id: str
    secret: str
    key: str = DEFAULT
    redirect_uris: tuple[str, ...] = ()
    assignments: tuple[str, ...] = ()
    id_token_s: int = DAY_S
    access_token_s: int = DAY_S

    def __repr__(self) -> str:
        return f"<Client {self.id}>"


class Provider(msgspec.Struct, frozen=True, kw_only=True):
    """An OIDC provider. issuer: overrides the configured issuer. allowed: client IDs. scopes: scope names."""

    issuer: str = ""
    allowed: tuple[str, ...] = ()
    scopes: tuple[str, ...] = ()
    keep_session: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether the browser keeps a login for other applications."""


class Code(msgspec.Struct, frozen=True, kw_only=True):
    """The grant behind a single-use authorization code."""

    provider: str
    client_id: str
    entity_id: str
    redirect_uri: str
    scopes: tuple[str, ...]
    nonce: str
    challenge: str
    method: str
    auth_time: datetime
    created: datetime

    def __repr__(self) -> str:
        return f"<Code for {self.client_id}>"  # a plain challenge equals its verifier


def decode[T: (Config, Key, Role, ClaimScope, Assignment, Client, Provider, Code)](record: bytes, kind: type[T]) -> T:
    """Decode a stored record. Raises BadRecord."""
    return decode_record(record, kind, "an OIDC provider record")


class Store:
    """Reads and writes OIDC records. view: the namespace's core prefix."""

    def __init__(self, view: StorageView) -> None:
        self.namespace_view = view
        self.view = store_of(view, "oidc")

    async def read_briefly(self, path: str) -> bytes | None:
        """Return an encoded record without making it a precondition."""
        return await read_briefly(self.namespace_view, f"{IDENTITY_NAME}/oidc/{path}")

    async def get[T: (Config, Key, Role, ClaimScope, Assignment, Client, Provider, Code)](
        self, path: str, kind: type[T]
    ) -> T | None:
        """Return the record at a path, or None."""
        record = await self.view.get(path)
        return None if record is None else decode(record, kind)

    def put[T: (Config, Key, Role, ClaimScope, Assignment, Client, Provider, Code)](self, path: str, record: T) -> None:
        self.view.put(path, msgspec.msgpack.encode(record))

    async def key(self, name: str) -> Key | None:
        """Return a named key, or None."""
        return await self.get(f"key/{name}", Key)

    async def client_of(self, client_id: str) -> Client | None:
        """Return the client with a client ID, or None."""
        if not client_id or "/" in client_id or client_id in (".", ".."):
            return None
        name = await self.view.get(f"client-id/{client_id}")
        return None if name is None else await self.get(f"client/{name.decode()}", Client)

    async def provider(self, name: str) -> Provider | None:
        """Return a provider, or None. The default provider exists without a record and allows every client."""
        stored = await self.get(f"provider/{name}", Provider)
        return stored or (Provider(allowed=(EVERY,)) if name == DEFAULT else None)

    async def assignment(self, name: str) -> Assignment | None:
        """Return an assignment, or None. `allow_all` always exists."""
        if name == ALLOW_ALL:
            return Assignment(entity_ids=(EVERY,), group_ids=(EVERY,))
        return await self.get(f"assignment/{name}", Assignment)

    async def config(self) -> Config:
        """Return the namespace's OIDC configuration."""
        return await self.get("config", Config) or Config()
