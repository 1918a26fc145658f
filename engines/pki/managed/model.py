"""The stored records of managed certificates. No I/O.

managed/<name>             a certificate and its latest version (`ManagedCertificate`)
managed-versions/<id>/<n>  an earlier version (`EarlierVersion`)
managed-keys/<id>/<n>      the private key of version n; 0 is the pending version
managed-withheld/<id>      the keys that were made non-exportable later (`withheld_keys.py`)
managed-moving/<name>      marks a certificate whose record may still hold earlier versions
managed-backfill           the progress of marking all existing certificates so
managed-purged/<id>        marks a purged certificate whose versions and keys are still being deleted
managed-due/<hour>/<name>  marks a certificate for renewal or purging in that hour since the Unix epoch
managed-issuers/<name>     an issuer name that policies can use (`NamedIssuer`)
managed-contacts           the contacts (`Contacts`)
"""

import calendar
from datetime import datetime, timedelta

import msgspec

from holdfast.common.certificates.x509_reader import parse_certificate
from holdfast.engines.pki import keys
from holdfast.engines.pki.records import Record

SELF, UNKNOWN = "self", "unknown"
"""Special issuer names: SELF for a self-signed certificate, and UNKNOWN for an external CA that receives a CSR."""

PEM, PKCS12 = "application/x-pem-file", "application/x-pkcs12"

IN_PROGRESS, COMPLETED, CANCELLED = "inProgress", "completed", "cancelled"

RENEWED_AT_PERCENT = 80
EARLIEST_PERCENT = 10
"""The part of its lifetime for which `renewed_days_before` leaves a version alone: Azure allows 27 days per month."""

RETRY_DELAY = timedelta(hours=1)
"""The delay before a failed renewal is retried."""

BITS_MAX = 4096
"""The largest key that the mount generates. A larger key would exceed the time limit of a periodic step."""


class Policy(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The policy by which new versions of a certificate are created.

    issuer: SELF, UNKNOWN, an issuer name in `managed-issuers`, or else the name of a role.
    subject: a distinguished name (RFC 4514).
    hsm: whether the key is generated in the HSM.
    content_type: the format in which the certificate is returned with its key.
    months: the validity period of a version.
    renewed_days_before, renewed_at_percent: renewal triggers. 0 disables a trigger; if both are 0, there is no
        automatic renewal.
    """

    issuer: str = SELF
    subject: str = ""
    alt_names: tuple[str, ...] = ()
    ip_sans: tuple[str, ...] = ()
    uri_sans: tuple[str, ...] = ()
    other_sans: tuple[str, ...] = ()
    key_type: str = "rsa"
    key_bits: int = 0
    reuse_key: bool = False
    exportable: bool = True
    hsm: bool = False
    content_type: str = PKCS12
    months: int = 12
    key_usage: tuple[str, ...] = ()
    purposes: tuple[str, ...] = ()
    renewed_days_before: int = 0
    renewed_at_percent: int = 0


class Version(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A version of a managed certificate.

    certificate, chain: DER. The chain excludes the certificate itself.
    not_before, not_after: the certificate's notBefore and notAfter.
    content_type, exportable: fixed at creation, unless the key is withheld later. Without a content type, both still
        depend on the policy: see `pinned`.
    is_issued: whether this mount signed it at `created`, which `not_before` may precede by any amount.
    hsm: the id of the key in the HSM, or b"" if the key is in storage.
    """

    created: datetime
    certificate: bytes
    not_before: datetime = msgspec.field(name="begins")
    not_after: datetime = msgspec.field(name="ends")
    chain: tuple[bytes, ...] = ()
    enabled: bool = True
    exportable: bool = True
    hsm: bytes = b""
    updated: datetime | None = None
    tags: dict[str, str] = {}
    content_type: str = ""
    is_issued: bool = False
    is_adopted: bool = False
    """Whether the repair of a restore added it, so that its key only decrypts and verifies."""

    def pinned(self, policy: Policy) -> Version:
        """Return the version with the policy's format and export rule, unless it has its own."""
        if self.content_type:
            return self
        exportable = self.exportable and policy.exportable
        return msgspec.structs.replace(self, content_type=policy.content_type, exportable=exportable)

    def renews_at(self, policy: Policy) -> datetime | None:
        """Return when the policy replaces this version, which its issuer may have made shorter than requested."""
        start = self.created if self.is_issued else self.not_before
        lifetime = self.not_after - start
        lead = timedelta(days=policy.renewed_days_before)
        if not lead:
            return start + lifetime * policy.renewed_at_percent / 100 if policy.renewed_at_percent else None
        if lead >= lifetime:
            return start + lifetime * RENEWED_AT_PERCENT / 100
        return max(self.not_after - lead, start + lifetime * EARLIEST_PERCENT / 100)


class EarlierVersion(Record, frozen=True, kw_only=True):
    """A version in its own record."""

    version: Version


class Pending(msgspec.Struct, frozen=True, kw_only=True, omit_defaults=True):
    """The latest request to create a version. `request` is the CSR in DER, and `hsm` is as in `Version`."""

    status: str
    request: bytes
    issuer: str
    tags: dict[str, str] = {}
    enabled: bool = True
    exportable: bool = True
    hsm: bytes = b""
    created: datetime | None = None


class ManagedCertificate(Record, frozen=True, kw_only=True, omit_defaults=True):
    """A managed certificate with its policy and versions.

    id: identifies the certificate in the storage paths of its keys.
    role: the role that the policy's author was authorized for; no other role signs. Empty if no role signs, and in
        records written by 0.2.0 (see `policy_issuance.sign_with_role`).
    latest: the versions are numbered from 1 to this; 0 while the first is pending.
    versions: the latest version, and those that `store` has not moved to their own records. They override a copy there.
    moved_hsm_keys: the HSM keys of the versions that were moved.
    borrowed_hsm_keys: for a recovered certificate, the HSM keys that only the original may destroy.
    longest_s: the mount's maximum TTL when the policy was written.
    failed, again_at: the error of the last failed renewal, and the time of the retry.
    protected: whether the certificate was deleted under purge protection.
    """

    id: str
    policy: Policy
    role: str = ""
    latest: int = 0
    versions: dict[int, Version] = {}  # noqa: RUF012  (msgspec copies it)
    moved_hsm_keys: tuple[bytes, ...] = ()
    borrowed_hsm_keys: tuple[bytes, ...] = ()
    pending: Pending | None = None
    longest_s: int = 0
    failed: str = ""
    again_at: datetime | None = None
    deleted: datetime | None = None
    purged: datetime | None = None
    protected: bool = False

    @property
    def numbers(self) -> range:
        """The numbers of all versions."""
        return range(1, self.latest + 1)

    @property
    def current(self) -> Version:
        """The latest version, which must exist."""
        return self.versions[self.latest].pinned(self.policy)

    @property
    def hsm_keys(self) -> set[bytes]:
        """The ids of all versions' HSM keys."""
        return {*self.moved_hsm_keys, *(version.hsm for version in self.versions.values() if version.hsm)}

    @property
    def reuses_key(self) -> bool:
        """Whether the next version has the current key. A key that can be exported cannot become non-exportable."""
        return self.asks_for_current_key and (self.policy.exportable or not self.current.exportable)

    @property
    def asks_for_current_key(self) -> bool:
        """Whether the policy reuses keys, and the current key has the policy's type and size."""
        if not (self.latest and self.policy.reuse_key) or self.current.is_adopted:
            return False
        key_type, bits = keys.type_and_bits(parse_certificate(self.current.certificate).public_key())
        bits = min(bits, BITS_MAX)  # an imported key may be larger than any policy's
        return key_type == self.policy.key_type and bits == (self.policy.key_bits or keys.resolve_key_bits(key_type, 0))

    def with_version(self, version: Version) -> ManagedCertificate:
        """Return a copy with `version` added as the latest version."""
        number = self.latest + 1
        return msgspec.structs.replace(
            self,
            latest=number,
            versions={**self.versions, number: version.pinned(self.policy)},
            failed="",
            again_at=None,
        )

    def with_policy(self, policy: Policy) -> ManagedCertificate:
        """Return a copy with a new policy for future versions."""
        differs = (policy.content_type, policy.exportable) != (self.policy.content_type, self.policy.exportable)
        versions = {  # the record may have no room to pin them all without need
            number: version.pinned(self.policy) if differs or number == self.latest else version
            for number, version in self.versions.items()
        }
        pending = self.pending
        if pending is not None and not self.policy.exportable:
            pending = msgspec.structs.replace(pending, exportable=False)
        return msgspec.structs.replace(
            self, policy=policy, versions=versions, pending=pending, failed="", again_at=None
        )

    @property
    def due(self) -> datetime | None:
        """The time of the next automatic renewal or of the purge, or None if neither is scheduled."""
        if self.purged is not None:
            return self.purged
        current, policy = self.versions.get(self.latest), self.policy
        if current is None or policy.issuer == UNKNOWN or not current.enabled:
            return None
        return self.again_at or current.renews_at(policy)


class Person(msgspec.Struct, frozen=True, kw_only=True):
    """A contact for managed certificates."""

    email: str = ""
    name: str = ""
    phone: str = ""


class Contacts(Record, frozen=True, kw_only=True):
    """The contacts for the mount's managed certificates."""

    people: tuple[Person, ...] = ()


class NamedIssuer(Record, frozen=True, kw_only=True):
    """Maps an issuer name in certificate policies to the PKI `role` that signs.

    `provider` and `organization` are informational.
    """

    role: str
    provider: str = ""
    organization: str = ""
    enabled: bool = True
    created: datetime
    updated: datetime


def months_after(moment: datetime, months: int) -> datetime:
    """Add calendar months to a time, clamping the day to the end of the month."""
    year, month = divmod(moment.month - 1 + months, 12)
    year, month = moment.year + year, month + 1
    return moment.replace(year=year, month=month, day=min(moment.day, calendar.monthrange(year, month)[1]))
