"""The stored records of a PKI mount, and functions that load them.

index                  names and defaults of keys and issuers (`Index`)
settings               the mount's configuration (`Settings`)
keys/<id>              a private key (`Key`)
issuers/<id>           a CA certificate and its settings (`Issuer`)
roles/<name>           a role (`role.Role`)
certs/<serial>         an issued certificate (`Certificate`)
revoked/<shard>        the summary of a shard of a CA's revocations (`ledger.Revocations`)
taken/<shard>/<n>      page n of its entries (`ledger.RevocationPage`)
same-serial/<serial>   revoked certificates of other CAs than that of certs/<serial> (`ledger.SameSerial`)
upkeep/                derived times and progress (`freshness.py`, `reconciliation.py`, `ledger.Backdated`),
                       and CRLs that a managed key signed (`crl_copies.py`)
cluster-urls           in local storage: a secondary's own config/cluster (`cluster_urls.ClusterUrls`)
tidy                   the latest tidy operation (`TidyOperation`)
"""

from dataclasses import dataclass
from typing import Annotated, Any

import msgspec

from holdfast.core.plugin import Boolean, Duration, HandlerContext, StorageView
from holdfast.core.plugin.bad_records import MissingRecord
from holdfast.core.plugin.declared import Stored, no_effect
from holdfast.core.plugin.fields import Retention
from holdfast.core.plugin.helpers.crypto.managed_keys import ManagedKey
from holdfast.core.plugin.helpers.times import go_duration
from holdfast.core.plugin.internal.error_kinds import MISSING_PREREQUISITE
from holdfast.core.plugin.names import paced
from holdfast.core.plugin.records import decoded as decoded
from holdfast.core.plugin.records import find as find
from holdfast.core.plugin.records import save as save
from holdfast.engines.pki import keys
from holdfast.proto.errors import FailedPrecondition, InvalidArgument

USAGES = ("crl-signing", "issuing-certificates", "ocsp-signing", "read-only")
ALWAYS_ERR = "always_enforce_err"
"""The leaf_not_after_behavior that applies "err" to intermediate CAs and ACME certificates too."""

ISSUERS_MAX = 1000
"""The maximum number of issuers, and of keys, in a mount."""


class Record(msgspec.Struct, frozen=True, kw_only=True):
    """Base class of stored records. Each record carries its format version."""

    format: int = 1


class Urls(msgspec.Struct, frozen=True, kw_only=True):
    """The AIA, CRL and OCSP URLs to embed in certificates.

    templating: whether to expand {{issuer_id}}, {{cluster_path}} and {{cluster_aia_path}} in the URLs.
    """

    issuing_certificates: tuple[str, ...] = ()
    crl_distribution_points: tuple[str, ...] = ()
    delta_crl_distribution_points: tuple[str, ...] = ()
    ocsp_servers: tuple[str, ...] = ()
    templating: bool = False


class CrlSettings(msgspec.Struct, frozen=True, kw_only=True):
    """The CRL and OCSP configuration.

    expiry_s, ocsp_expiry_s: the validity periods of a CRL and of an OCSP response (0 for no nextUpdate).
    spellings: the duration parameters as they were written, as (name, text) pairs.
    delta, delta_s, max_entries: enable_delta, delta_rebuild_interval and max_crl_entries, stored for compatibility.
    since: when the configuration was written (Unix time). Later CRLs have higher CRL numbers than earlier ones.
    """

    expiry_s: int = 72 * 3600
    disabled: bool = False
    ocsp_disabled: bool = False
    ocsp_expiry_s: int = 12 * 3600
    auto_rebuild: bool = False
    grace_s: int = 12 * 3600
    delta: bool = False
    delta_s: int = 15 * 60
    max_entries: int = 100_000
    spellings: tuple[tuple[str, str], ...] = ()
    since: int = 0
    max_staleness_s: int = 0
    """How far a secondary may be behind its primary and still vouch for certificates; 0 if unset."""
    has_unlimited_staleness: bool | msgspec.UnsetType = msgspec.UNSET
    """Set if a client wrote max_staleness=0, which lifts the default limit."""


class _GoDuration(Duration):
    """A duration, parsed to Go's spelling, such as "1m30s"."""

    def read(self, value: Any, name: str) -> Any:
        seconds = super().read(value, name)
        if seconds >= 1 or not seconds:
            whole, fraction = divmod(round(seconds * 1000), 1000)
            return go_duration(whole).removesuffix("s") + f".{fraction:03}".rstrip("0").rstrip(".") + "s"
        return f"{seconds * 1000:f}".rstrip("0").rstrip(".") + "ms"


@dataclass(frozen=True, kw_only=True)
class _SafetyBuffer(Retention):
    """A delay before a removal. "" is rejected, because reading it as 0 would remove everything at its expiry."""

    takes_integers: bool = True

    def read(self, value: Any, name: str) -> Any:
        if value == "":
            raise InvalidArgument(f"{name} is empty: send a duration such as 72h, or omit the parameter", field=name)
        return super().read(value, name)


_NO_SUCH_DATA = no_effect("no such data is stored")
_PACED = no_effect("tidy paces itself")
_NOT_COUNTED = no_effect("stored certificates are not counted")


class AutoTidy(msgspec.Struct, frozen=True, kw_only=True):
    """The auto-tidy configuration."""

    enabled: Annotated[bool, Boolean("Enable automatic tidying.")] = False
    interval_s: Annotated[
        int, Duration("The interval between automatic tidy operations."), Stored(parameter="interval_duration")
    ] = 12 * 3600
    certificates: Annotated[
        bool, Boolean("Remove expired certificates from storage."), Stored(parameter="tidy_cert_store")
    ] = False
    revoked: Annotated[
        bool, Boolean("Remove expired certificates from the CRLs."), Stored(parameter="tidy_revoked_certs")
    ] = False
    safety_s: Annotated[
        int, _SafetyBuffer("How long after its expiry a certificate is removed."), Stored(parameter="safety_buffer")
    ] = 72 * 3600
    accounts: Annotated[
        bool, Boolean("Remove ACME accounts whose certificates have all expired."), Stored(parameter="tidy_acme")
    ] = False
    account_safety_s: Annotated[
        int,
        _SafetyBuffer("How long after the expiry of its certificates an ACME account is removed."),
        Stored(parameter="acme_account_safety_buffer"),
    ] = 30 * 86_400
    tidy_expired_issuers: Annotated[
        bool, Boolean("In Vault mode: remove expired issuers, except the default. Their keys remain.")
    ] = False
    issuer_safety_buffer: Annotated[int, _SafetyBuffer("How long after its expiry an issuer is removed.")] = (
        365 * 86_400
    )
    tidy_cert_metadata: Annotated[bool, Boolean(_NO_SUCH_DATA)] = False
    tidy_cmpv2_nonce_store: Annotated[bool, Boolean(_NO_SUCH_DATA)] = False
    tidy_cross_cluster_revoked_certs: Annotated[bool, Boolean(_NO_SUCH_DATA)] = False
    tidy_move_legacy_ca_bundle: Annotated[bool, Boolean(_NO_SUCH_DATA)] = False
    tidy_revocation_queue: Annotated[bool, Boolean(_NO_SUCH_DATA)] = False
    tidy_revoked_cert_issuer_associations: Annotated[bool, Boolean(_NO_SUCH_DATA)] = False
    revocation_queue_safety_buffer: Annotated[int, Duration(_NO_SUCH_DATA)] = 48 * 3600
    pause_duration: Annotated[str, _GoDuration(_PACED, exact=True, null_value="")] = "0s"
    min_startup_backoff_duration: Annotated[int, Duration(_PACED)] = 300
    max_startup_backoff_duration: Annotated[int, Duration(_PACED)] = 900
    maintain_stored_certificate_counts: Annotated[bool, Boolean(_NOT_COUNTED)] = False
    publish_stored_certificate_count_metrics: Annotated[bool, Boolean(_NOT_COUNTED)] = False


class Settings(Record, frozen=True, kw_only=True):
    """The mount's configuration. `path` and `aia_path` are the mount's URLs, used in URL templates."""

    urls: Urls = Urls()
    crl: CrlSettings = CrlSettings()
    tidy: AutoTidy = AutoTidy()
    path: str = ""
    aia_path: str = ""


class IndexEntry(msgspec.Struct, frozen=True, kw_only=True):
    """The index entry of an issuer or a key.

    key_id, serial: set for issuers only. key_id is "" if the issuer's private key is not in this mount.
    fingerprint: the hash of the issuer's certificate or of the public key, used to detect duplicates.
    """

    name: str = ""
    key_id: str = ""
    serial: str = ""
    fingerprint: bytes = b""


class Index(Record, frozen=True, kw_only=True):
    """The mount's issuers and keys by id, and the ids of the default issuer and key.

    follows: whether each new issuer becomes the default.
    """

    issuers: dict[str, IndexEntry] = {}
    keys: dict[str, IndexEntry] = {}
    issuer: str = ""
    key: str = ""
    follows: bool = False


class Key(Record, frozen=True, kw_only=True):
    """A private key: stored as PKCS #8, or in the HSM."""

    private: bytes
    """Empty for a managed key."""
    type: str
    enabled: bool | msgspec.UnsetType = msgspec.UNSET
    """False rejects new certificates, issuers and CSRs. Its issuers still sign CRLs and OCSP responses."""
    managed: ManagedKey | msgspec.UnsetType = msgspec.UNSET

    @classmethod
    def from_managed(cls, managed: ManagedKey) -> Key:
        """Return the record of a key in the HSM."""
        return cls(private=b"", type=keys.type_and_bits(keys.load_public(managed.public))[0], managed=managed)

    @classmethod
    def from_private(cls, private: bytes) -> Key:
        """Return the record of a PKCS #8 key."""
        return cls(private=private, type=keys.type_and_bits(keys.load(private).public_key())[0])

    @property
    def public(self) -> bytes:
        """The SubjectPublicKeyInfo."""
        return self.managed.public if self.managed else keys.public_of(self.private)

    def check_enabled(self, key_id: str) -> None:
        """Raise FailedPrecondition if the key is disabled."""
        if self.enabled is False:
            raise FailedPrecondition(f"the key is disabled: use a new one, or write enabled=true to key/{key_id}")

    def __repr__(self) -> str:
        return "<Key>"


class Issuer(Record, frozen=True, kw_only=True):
    """A CA certificate and its settings.

    certificate: the certificate in DER.
    authority: the CA's identifier, from `hierarchy.describe`.
    chain: the certificate, followed by its parent CAs in this mount or by the manual chain.
    manual: the issuer ids of the manual chain.
    usage: a subset of USAGES.
    beyond: what to do if a certificate would expire after the issuer: err, always_enforce_err, truncate or permit.
    urls: the issuer's own URLs, which override the mount's.
    cleared_urls: the lists of `urls` that were emptied while another had entries. Vault returns the others as null.
    revoked: the revocation time (Unix time), or 0.
    revocation_algorithm: the signature algorithm of CRLs and OCSP responses, or "" for the key's default.
    """

    certificate: bytes
    authority: str
    key_id: str = ""
    chain: tuple[bytes, ...] = ()
    manual: tuple[str, ...] = ()
    usage: tuple[str, ...] = USAGES
    beyond: str = "err"
    urls: Urls | None = None
    cleared_urls: tuple[str, ...] = ()
    revoked: int = 0
    revocation_algorithm: str = ""
    revocation_reason: int = 0
    """A key of `ledger.REASONS`."""


class Certificate(Record, frozen=True, kw_only=True):
    """An issued certificate.

    expires, revoked: Unix times. revoked is 0 if the certificate is not revoked.
    authority: the identifier of the issuing CA, from `hierarchy.describe`.
    issuer_id: "" if it was imported without its issuer. `authority` is then only the CRL that listed it in Vault.
    account: the ACME account that ordered the certificate, if any.
    """

    certificate: bytes
    issuer_id: str
    authority: str
    expires: int
    revoked: int = 0
    account: str = ""
    reason: int = 0
    """Why it was revoked: a key of `ledger.REASONS`."""


async def find_cached[T: "Record"](view: StorageView, path: str, kind: type[T]) -> T | None:
    """Load a record through the cache. Use this for small, frequently read records that contain no secret."""
    record: T | None = await view.parsed(path, _PARSERS[kind])
    return record


CACHED_BYTES_MAX = 64 * 1024
"""The largest record that is cached. Even a root CA's record exceeds the default of `StorageView.parsed`."""


class _Parser:
    """Decodes one kind of record for `StorageView.parsed`."""

    bytes_max = CACHED_BYTES_MAX

    def __init__(self, kind: type[Any]) -> None:
        self._kind = kind

    def __call__(self, record: bytes | None) -> Any:
        return decoded(self._kind, record)


_PARSERS: dict[type[Any], Any] = {kind: _Parser(kind) for kind in (Index, Settings, Issuer)}


async def load_index(view: StorageView) -> Index:
    """Return the index of issuers and keys."""
    return await find_cached(view, "index", Index) or Index()


async def load_settings(view: StorageView) -> Settings:
    """Return the mount's configuration."""
    return await find_cached(view, "settings", Settings) or Settings()


def resolve(known: dict[str, IndexEntry], reference: str, default: str) -> str:
    """Resolve an id, a name or "default" to an id. Return "" if nothing matches."""
    if reference == "default":
        return default
    return reference if reference in known else next((i for i, entry in known.items() if entry.name == reference), "")


async def resolve_issuer(view: StorageView, reference: str, usage: str = "") -> tuple[str, Issuer]:
    """Return the id and the record of the referenced issuer.

    Raise InvalidArgument if the issuer does not exist or cannot be used for `usage`.
    """
    mount_index = await load_index(view)
    issuer_id = resolve(mount_index.issuers, reference, mount_index.issuer)
    if not issuer_id:
        raise InvalidArgument(
            "no default issuer currently configured: generate a CA at root/generate/internal, or import a CA at"
            " config/ca"
            if reference == "default"
            else "unable to find PKI issuer for reference: the mount has no such issuer",
            field="issuer_ref",
            details=MISSING_PREREQUISITE,
        )
    issuer = await _load_issuer(view, issuer_id)
    if usage and usage not in issuer.usage:
        raise InvalidArgument(
            f"the issuer cannot be used for this operation: its usage lacks {usage}", field="issuer_ref"
        )
    if usage == "issuing-certificates" and issuer.revoked:
        raise InvalidArgument("the issuer was revoked", field="issuer_ref")
    if usage == "issuing-certificates" and issuer.key_id and (key := await find(view, f"keys/{issuer.key_id}", Key)):
        key.check_enabled(issuer.key_id)
    return issuer_id, issuer


async def load_issuers(view: StorageView) -> dict[str, Issuer]:
    """Return all issuers by id."""
    issuer_ids = (await load_index(view)).issuers
    return {issuer_id: await _load_issuer(view, issuer_id) async for issuer_id in paced(issuer_ids)}


async def _load_issuer(view: StorageView, issuer_id: str) -> Issuer:
    issuer = await find_cached(view, f"issuers/{issuer_id}", Issuer)
    if issuer is None:
        raise MissingRecord("the index of issuers points to a missing issuer")
    return issuer


def new_id(ctx: HandlerContext) -> str:
    """Return a random id in UUID format."""
    text = ctx.random_bytes(16).hex()
    return f"{text[:8]}-{text[8:12]}-{text[12:16]}-{text[16:20]}-{text[20:]}"


def new_serial(ctx: HandlerContext) -> int:
    """Return a random positive serial number of at most 20 bytes."""
    return int.from_bytes(ctx.random_bytes(20)) >> 1 | 1
