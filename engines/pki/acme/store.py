"""The ACME records in a mount's storage.

acme/config                    the configuration (`Config`)
acme/secret                    the 32-byte HMAC key for nonces
acme/used/<slot>/<nonce>       a used nonce
acme/accounts/<id>             an account (`Account`)
acme/keys/<thumbprint>/<hash>  the id of the account with this key in a directory; `directory_hash` computes <hash>
acme/eab/<id>                  an unused EAB key (`EabKey`)
acme/orders/<day>/<id>         an order (`Order`)
acme/authz/<day>/<id>          an authorization (`Authorization`)
acme/of/<account>/<day>-<id>   the index of an account's orders
acme/checks/<day>-<id>         a marker that exists while an authorization is being validated

The ids of orders and authorizations start with their creation day, so that cleanup can delete whole days.
"""

import hashlib
import re
from typing import Any

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.engines.pki import records
from holdfast.engines.pki.acme.problems import malformed
from holdfast.engines.pki.records import Record

DAY_S = 86_400
ANY = ("*",)

PENDING, PROCESSING, READY, VALID, INVALID, DEACTIVATED = (
    "pending",
    "processing",
    "ready",
    "valid",
    "invalid",
    "deactivated",
)
REVOKED = "revoked"


_ID = re.compile(r"[0-9]{1,6}-[0-9a-f]{32}")


class Config(Record, frozen=True, kw_only=True):
    """The ACME configuration. The fields are Vault's, except for allowed_addresses.

    allowed_addresses: the networks that validation may connect to; see `validation.is_address_allowed` for the default.
    """

    enabled: bool = False
    allowed_issuers: tuple[str, ...] = ANY
    allowed_roles: tuple[str, ...] = ANY
    allow_role_ext_key_usage: bool = False
    default_directory_policy: str = "sign-verbatim"
    dns_resolver: str = ""
    eab_policy: str = "not-required"
    max_ttl: int = 90 * DAY_S
    allowed_addresses: tuple[str, ...] = ()


class Account(Record, frozen=True, kw_only=True):
    """An ACME account.

    key: the account key as a canonical JWK.
    directory: the directory in which the account was created.
    binding: the id of the account's EAB key, if any.
    used: the Unix time of the account's creation or latest order, accurate to a day. 0 if unknown.
    created, revoked: the Unix times of the account's creation and of its revocation by an operator, or 0.
    """

    key: str
    directory: str
    contact: tuple[str, ...] = ()
    agreed: bool = False
    status: str = VALID
    binding: str = ""
    used: int = 0
    created: int = 0
    revoked: int = 0


class EabKey(Record, frozen=True, kw_only=True):
    """An EAB key, which authorizes the creation of one account in one directory. `created` is in RFC 3339."""

    secret: bytes
    directory: str
    created: str

    def __repr__(self) -> str:
        return "<EabKey>"


class Authorization(Record, frozen=True, kw_only=True):
    """An ACME authorization for one identifier. Times are Unix times.

    kind: the identifier type, "dns" or "ip".
    tokens: the token of each challenge type.
    challenge: the challenge type that the client chose.
    since: when validation started.
    problem: the problem document of a failed validation.
    """

    account: str
    kind: str
    value: str
    directory: str
    wildcard: bool = False
    expires: int
    tokens: dict[str, str]
    status: str = PENDING
    challenge: str = ""
    since: int = 0
    problem: dict[str, Any] | None = None


class Order(Record, frozen=True, kw_only=True):
    """An ACME order. `identifiers` holds (type, value) pairs. `certificate` is the PEM chain, once issued."""

    account: str
    identifiers: tuple[tuple[str, str], ...]
    authorizations: tuple[str, ...]
    expires: int
    not_after: str = ""
    certificate: str = ""


async def config(view: StorageView) -> Config:
    """Return the ACME configuration."""
    return await view.parsed("acme/config", _config)


def _config(record: bytes | None) -> Config:
    return records.decoded(Config, record) or Config()


def new_id(ctx: HandlerContext) -> str:
    """Return a new id for an order or an authorization."""
    return f"{int(ctx.now.timestamp()) // DAY_S}-{ctx.random_bytes(16).hex()}"


def storage_path(folder: str, name: str) -> str:
    """Return the storage path of an order or an authorization. Raise Problem if the id is malformed."""
    if not _ID.fullmatch(name):
        raise malformed("no resource with this id exists")
    return f"acme/{folder}/{name.replace('-', '/')}"


async def load[T: Record](view: StorageView, folder: str, name: str, kind: type[T]) -> T:
    """Load an order or an authorization. Raise Problem if it does not exist."""
    record = await records.find(view, storage_path(folder, name), kind)
    if record is None:
        raise malformed("no resource with this id exists: it may have expired")
    return record


def directory_hash(directory: str) -> str:
    """Return a hash of a directory's name, for use in storage paths."""
    return hashlib.sha256(directory.encode()).hexdigest()[:32]
