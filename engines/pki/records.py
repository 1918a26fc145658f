"""What a PKI mount stores, and finding it again.

index              the names and defaults of keys and issuers (`Index`)
settings           the mount's settings (`Settings`)
keys/<id>          a private key (`Key`)
issuers/<id>       a certificate that may sign (`Issuer`)
roles/<name>       a role (`role.Role`)
certs/<serial>     a certificate that was signed (`Certificate`)
revoked/<mark>     of an authority (`authority_of`): how often it took something back (`Revocations`)
taken/<mark>/<n>   what it took back, a page of it (`Page`)
tidy               the latest tidying (`tidying.Tidying`)
"""

from __future__ import annotations

import hashlib
from typing import Any, TypeVar

import msgspec
from cryptography import x509
from cryptography.hazmat.primitives.serialization import Encoding, PublicFormat

from holdfast.core.plugin import HandlerContext, StorageView
from holdfast.core.plugin.records import decoded as decoded
from holdfast.core.plugin.records import find as find
from holdfast.core.plugin.records import save as save
from holdfast.proto.errors import InvalidArgument

USAGES = ("crl-signing", "issuing-certificates", "ocsp-signing", "read-only")
ISSUERS_MAX = 1000
"""How many issuers, and how many keys, a mount may have."""

T = TypeVar("T", bound="Record")


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """All that is stored says its format."""

    format: int = 1


class Urls(msgspec.Struct, frozen=True, kw_only=True):
    """Where those who check a certificate look. templating: whether {{issuer_id}}, {{cluster_path}} and
    {{cluster_aia_path}} stand for something in them."""

    issuing_certificates: tuple[str, ...] = ()
    crl_distribution_points: tuple[str, ...] = ()
    delta_crl_distribution_points: tuple[str, ...] = ()
    ocsp_servers: tuple[str, ...] = ()
    templating: bool = False


class CrlSettings(msgspec.Struct, frozen=True, kw_only=True):
    """expiry_s: how long a list is valid. ocsp_expiry_s: how long an answer is. delta_s: how often a delta is made.
    since: when these were written (Unix time): lists made then have higher numbers than those before."""

    expiry_s: int = 72 * 3600
    disabled: bool = False
    ocsp_disabled: bool = False
    ocsp_expiry_s: int = 12 * 3600
    auto_rebuild: bool = False
    grace_s: int = 12 * 3600
    delta: bool = False
    delta_s: int = 15 * 60
    since: int = 0


class AutoTidy(msgspec.Struct, frozen=True, kw_only=True):
    """Whether, how often and what is tidied without being asked."""

    enabled: bool = False
    interval_s: int = 12 * 3600
    certificates: bool = False
    revoked: bool = False
    safety_s: int = 72 * 3600
    accounts: bool = False
    account_safety_s: int = 30 * 86_400


class Settings(Record, frozen=True, kw_only=True):
    """path, aia_path: the mount's address, for templates."""

    urls: Urls = Urls()
    crl: CrlSettings = CrlSettings()
    tidy: AutoTidy = AutoTidy()
    path: str = ""
    aia_path: str = ""


class Known(msgspec.Struct, frozen=True, kw_only=True):
    """An issuer or a key in the index. key_id, serial: of an issuer; key_id is "" for one whose key is elsewhere.
    fingerprint: equal for equal certificates of issuers and for equal public halves of keys."""

    name: str = ""
    key_id: str = ""
    serial: str = ""
    fingerprint: bytes = b""


class Index(Record, frozen=True, kw_only=True):
    """What there is, by id. follows: whether the newest issuer becomes the default one."""

    issuers: dict[str, Known] = {}
    keys: dict[str, Known] = {}
    issuer: str = ""
    key: str = ""
    follows: bool = False


class Key(Record, frozen=True, kw_only=True):
    """private: PKCS #8."""

    private: bytes
    type: str

    def __repr__(self) -> str:
        return "<Key>"


class Issuer(Record, frozen=True, kw_only=True):
    """certificate: DER.
    authority: see `authority_of`.
    chain: it and those above it that the mount has, or as somebody arranged them (manual: their ids).
    usage: of USAGES.
    beyond: what happens to a certificate that would outlive it: err, truncate or permit.
    urls: its own, in place of the mount's.
    revoked: a Unix time; 0 when it was not.
    """

    certificate: bytes
    authority: str
    key_id: str = ""
    chain: tuple[bytes, ...] = ()
    manual: tuple[str, ...] = ()
    usage: tuple[str, ...] = USAGES
    beyond: str = "err"
    urls: Urls | None = None
    revoked: int = 0


class Certificate(Record, frozen=True, kw_only=True):
    """expires, revoked: Unix times; revoked is 0 while it counts. authority: that of its issuer. account: that of ACME
    for which it was signed."""

    certificate: bytes
    issuer_id: str
    authority: str
    expires: int
    revoked: int = 0
    account: str = ""


async def kept(view: StorageView, path: str, kind: type[T]) -> T | None:
    """As `find`, for small records without a secret that are read often."""
    return await view.parsed(path, _PARSERS[kind])


def _parser(kind: type[Any]) -> Any:
    return lambda record: decoded(kind, record)


_PARSERS: dict[type[Any], Any] = {kind: _parser(kind) for kind in (Index, Settings, Issuer)}


async def index(view: StorageView) -> Index:
    """What there is."""
    return await kept(view, "index", Index) or Index()


async def settings(view: StorageView) -> Settings:
    """The mount's settings."""
    return await kept(view, "settings", Settings) or Settings()


def resolve(known: dict[str, Known], reference: str, default: str) -> str:
    """The id that an id, a name or "default" stands for; "" for nothing that is there."""
    if reference == "default":
        return default
    return reference if reference in known else next((i for i, one in known.items() if one.name == reference), "")


async def issuer_of(view: StorageView, reference: str, usage: str = "") -> tuple[str, Issuer]:
    """An issuer and its id. usage: what it must be allowed to do. Raises InvalidArgument."""
    there = await index(view)
    found = resolve(there.issuers, reference, there.issuer)
    if not found:
        raise InvalidArgument(
            "the mount has no default issuer: generate one at root/generate/internal, or import one at config/ca"
            if reference == "default"
            else "the mount has no such issuer",
            field="issuer_ref",
        )
    issuer = await kept(view, f"issuers/{found}", Issuer)
    assert issuer is not None, "the index names what is there"
    if usage and usage not in issuer.usage:
        raise InvalidArgument(
            f"the issuer cannot be used for this operation: its usage lacks {usage}", field="issuer_ref"
        )
    if usage == "issuing-certificates" and issuer.revoked:
        raise InvalidArgument("the issuer was revoked", field="issuer_ref")
    return found, issuer


async def private_of(view: StorageView, issuer: Issuer) -> bytes:
    """The key of an issuer. Raises InvalidArgument."""
    key = await find(view, f"keys/{issuer.key_id}", Key) if issuer.key_id else None
    if key is None:
        raise InvalidArgument(
            "the issuer cannot sign, because its private key is not in this mount", field="issuer_ref"
        )
    return key.private


def authority_of(certificate: x509.Certificate) -> str:
    """Equal for issuers of one name and key, such as one that was signed anew, or deleted and brought again: whoever
    checks a certificate takes the list of any of them."""
    key = certificate.public_key().public_bytes(Encoding.DER, PublicFormat.SubjectPublicKeyInfo)
    return hashlib.sha256(certificate.subject.public_bytes() + key).hexdigest()[:32]


def new_id(ctx: HandlerContext) -> str:
    """A random id in the form of a UUID."""
    text = ctx.random_bytes(16).hex()
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def new_serial(ctx: HandlerContext) -> int:
    """A random serial number of at most 20 bytes that is positive."""
    return int.from_bytes(ctx.random_bytes(20)) >> 1 | 1
