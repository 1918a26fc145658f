"""The stored CA keys of a mount, which the API calls issuers.

ca             the default issuer
issuers/<id>   each other issuer

An issuer's ID derives from its public key, so a CA of an earlier release is an issuer without a migration.
"""

import hashlib
import uuid
from datetime import datetime

import msgspec

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.helpers.crypto.managed_keys import ManagedKey
from holdfast.core.plugin.helpers.crypto.signers import Signer, StoredSigner
from holdfast.core.plugin.helpers.crypto.signing_context import managed_signer
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.names import all_names
from holdfast.core.plugin.presentation import Reference
from holdfast.core.plugin.records import find, save
from holdfast.proto.errors import InvalidArgument

DEFAULT = "default"
ISSUER_REFERENCE = Reference("issuer", "issuers", name_field="issuer_name", accepts_name=True, built_in=(DEFAULT,))


class Authority(msgspec.Struct, frozen=True, kw_only=True):
    """A CA key pair. `private` is PKCS #8, and `public` is in authorized_keys format."""

    format: int = 1
    private: bytes
    public: str
    written: str = ""
    """The public key as the client sent it, with its comment. Terraform replaces a CA that reads back otherwise."""
    name: str | msgspec.UnsetType = msgspec.UNSET
    enabled: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether it signs. Its public key is served either way."""
    default_since: datetime | msgspec.UnsetType = msgspec.UNSET
    """Shows after a failover whether an unsent deletion of `ca` meant this key."""
    is_provisional: bool | msgspec.UnsetType = msgspec.UNSET
    """Whether it is the default only because it was the mount's first issuer."""
    managed: ManagedKey | msgspec.UnsetType = msgspec.UNSET
    """The key in the HSM, if `private` is empty."""

    @property
    def id(self) -> str:
        """The issuer's ID."""
        return str(uuid.UUID(bytes=hashlib.sha256(self.public.encode()).digest()[:16]))

    def __repr__(self) -> str:
        return "<Authority>"


def signer_of(ctx: HandlerContext, view: StorageView, authority: Authority) -> Signer:
    """Return an issuer's signer."""
    if authority.managed:
        return managed_signer(ctx, view, authority.managed)
    return StoredSigner(ctx.compute, authority.private)


async def find_default(view: StorageView) -> Authority | None:
    """Return the default issuer, or None."""
    return await find(view, "ca", Authority)


async def has_chosen_default(view: StorageView) -> bool:
    """Return whether a caller has chosen the default issuer. A provisional one gives way to the first choice."""
    default = await find_default(view)
    return default is not None and not default.is_provisional


async def load_all(view: StorageView) -> list[Authority]:
    """Return all issuers."""
    paths = ["ca", *(f"issuers/{name}" for name in await all_names(view, "issuers"))]
    return [authority for path in paths if (authority := await find(view, path, Authority))]


async def find_issuer(view: StorageView, reference: str) -> Authority | None:
    """Return the issuer with an ID or name, or None."""
    if reference == DEFAULT:
        return await find_default(view)
    return next((each for each in await load_all(view) if reference in (each.id, each.name)), None)


async def load_issuer(view: StorageView, reference: str = DEFAULT, *, field: str = "issuer_ref") -> Authority:
    """Return the issuer with an ID or name. Raise InvalidArgument if there is none."""
    if authority := await find_issuer(view, reference):
        return authority
    if reference != DEFAULT:
        raise InvalidArgument("no issuer has this ID or name: list them at issuers/", field=field)
    if await view.list("issuers", limit=1):
        raise InvalidArgument(
            "no default issuer is configured: choose one at config/issuers", details=MISSING_PREREQUISITE
        )
    raise InvalidArgument("keys haven't been configured yet: create a CA at config/ca", details=MISSING_PREREQUISITE)


async def is_default(view: StorageView, authority: Authority) -> bool:
    """Return whether an issuer is the default."""
    default = await find_default(view)
    return default is not None and default.public == authority.public


async def store(view: StorageView, authority: Authority) -> None:
    """Add or update an issuer, and leave the default as it is."""
    save(view, await _path(view, authority), authority)


async def store_as_default(view: StorageView, authority: Authority, now: datetime) -> None:
    """Make an issuer the default, and keep the previous one as another issuer."""
    previous = await find_default(view)
    if previous is not None and previous.public != authority.public:
        save(view, f"issuers/{previous.id}", msgspec.structs.replace(previous, is_provisional=msgspec.UNSET))
    if await view.get(f"issuers/{authority.id}") is not None:
        view.delete(f"issuers/{authority.id}")
    save(view, "ca", msgspec.structs.replace(authority, default_since=now, is_provisional=msgspec.UNSET))


async def store_as_provisional_default(view: StorageView, authority: Authority, now: datetime) -> None:
    """Add a mount's first issuer, which is the default until a caller chooses one."""
    save(view, "ca", msgspec.structs.replace(authority, default_since=now, is_provisional=True))


async def delete(view: StorageView, authority: Authority) -> None:
    """Delete an issuer with its key."""
    view.delete(await _path(view, authority))


async def _path(view: StorageView, authority: Authority) -> str:
    return "ca" if await is_default(view, authority) else f"issuers/{authority.id}"
