"""What ACME keeps in a mount's view.

acme/config                    how it is served (`Config`)
acme/secret                    the key of the nonces, 32 bytes
acme/used/<slot>/<nonce>       a nonce that was used
acme/accounts/<id>             an account (`Account`)
acme/keys/<thumbprint>/<mark>  the id of the account that has this key in a directory (`mark_of`)
acme/eab/<id>                  a key that binds one account (`Binding`)
acme/orders/<day>/<id>         an order (`Order`)
acme/authz/<day>/<id>          that somebody has a host, or has yet to show it (`Authorization`)
acme/of/<account>/<day>-<id>   an order of an account
acme/checks/<day>-<id>         there while an authorization is checked

Ids of orders and authorizations begin with the day that they were made on, so that whole days are removed.
"""

from __future__ import annotations

import hashlib
import re
from typing import Any, TypeVar

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.engines.pki import records
from holdfast.engines.pki.acme.problems import malformed
from holdfast.engines.pki.records import Record

DAY_S = 86_400
ANY = ("*",)

PENDING, PROCESSING, READY, VALID, INVALID, DEACTIVATED = (
    "pending", "processing", "ready", "valid", "invalid", "deactivated",
)  # fmt: skip

T = TypeVar("T", bound=Record)

_ID = re.compile(r"[0-9]{1,6}-[0-9a-f]{32}")


class Config(Record, frozen=True, kw_only=True):
    """Members as Vault's; allowed_addresses: the networks that hosts may be in, () for all but this machine's own."""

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
    """key: of `jws.public_key`. directory: the one that it was made in. binding: the id of its external account. used:
    the Unix time on whose day it was made, or began its latest order; 0 where that is not known."""

    key: str
    directory: str
    contact: tuple[str, ...] = ()
    agreed: bool = False
    status: str = VALID
    binding: str = ""
    used: int = 0


class Binding(Record, frozen=True, kw_only=True):
    """A key that somebody with a token had made, for one account in one directory. created: RFC 3339."""

    secret: bytes
    directory: str
    created: str

    def __repr__(self) -> str:
        return "<Binding>"


class Authorization(Record, frozen=True, kw_only=True):
    """kind: "dns" or "ip". tokens: by the type of the challenge. challenge: the type that was tried. since: when that
    began, and when it ended. problem: as clients are shown it. Times are Unix times."""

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
    """identifiers: pairs of kind and value. certificate: with its chain, in PEM, once there is one."""

    account: str
    identifiers: tuple[tuple[str, str], ...]
    authorizations: tuple[str, ...]
    expires: int
    not_after: str = ""
    certificate: str = ""


async def config(view: StorageView) -> Config:
    """How it is served."""
    return await view.parsed("acme/config", _config)


def _config(record: bytes | None) -> Config:
    return records.decoded(Config, record) or Config()


def new_id(ctx: HandlerContext) -> str:
    """Of an order or an authorization."""
    return f"{int(ctx.now.timestamp()) // DAY_S}-{ctx.random_bytes(16).hex()}"


def place(folder: str, name: str) -> str:
    """Where an order or an authorization is. Raises Problem for what is no id."""
    if not _ID.fullmatch(name):
        raise malformed("no resource with this id exists")
    return f"acme/{folder}/{name.replace('-', '/')}"


async def load(view: StorageView, folder: str, name: str, kind: type[T]) -> T:
    """An order or an authorization. Raises Problem."""
    found = await records.find(view, place(folder, name), kind)
    if found is None:
        raise malformed("no resource with this id exists: it may have expired")
    return found


def mark_of(directory: str) -> str:
    """A directory as the name of a record."""
    return hashlib.sha256(directory.encode()).hexdigest()[:32]
